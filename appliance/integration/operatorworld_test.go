package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/operator"
	"petal/target/initiator"
	"petal/target/scsi"
)

// processWorld is an operator.World of real processes. A machine is a directory for its system disk, and one for each
// drive. The world stands in for systemd and mkfs; everything else is done by bin/petal.
type processWorld struct {
	*nodeClock
	t      *testing.T
	plan   operator.Plan
	dir    string
	logs   string // the directory with the logs of the nodes, which go test -artifacts keeps
	port   int
	toFill []int // the offsets of the chunks that remain to be written to fill a drive
	serial int   // makes addresses and paths unique
	ctx    context.Context
	busy   sync.WaitGroup
	cpu    atomic.Int64 // a time.Duration: the processor time of the processes that have ended

	mu       sync.Mutex // guards the fields below, which hosts use
	names    []string
	machines map[string]*processMachine
	sessions map[initiator.URL]*initiator.Disk
	turn     int
}

type processMachine struct {
	name, system    string // system is empty if the machine is destroyed
	address, portal string
	drives          []string
	process         *os.Process
	ended           chan struct{}
}

// newProcessWorld returns a world that uses only the given port, on loopback addresses.
func newProcessWorld(t *testing.T, p operator.Plan, port int) *processWorld {
	w := &processWorld{nodeClock: newNodeClock(), t: t, plan: p, dir: scratchDir(t), logs: t.ArtifactDir(), port: port, ctx: t.Context(),
		machines: map[string]*processMachine{}, sessions: map[initiator.URL]*initiator.Disk{}}
	w.busy.Go(func() {
		if err := w.run(w.ctx, filepath.Join(w.dir, "beat")); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		for _, name := range w.names {
			w.machines[name].signal(syscall.SIGKILL)
			if log, _ := os.ReadFile(filepath.Join(w.logs, name+".log")); t.Failed() {
				t.Logf("the log of %s:\n%s", name, ends(string(log)))
			}
		}
		w.busy.Wait()
		for _, d := range w.sessions {
			d.Session.Close()
		}
		t.Logf("petal has used %v of processor time", time.Duration(w.cpu.Load()).Round(time.Second/10))
	})
	return w
}

func (w *processWorld) Nodes() []string            { return w.names }
func (w *processWorld) Address(node string) string { return w.machines[node].address }

// Every implements operator.World. The calls of f may overlap, because the commands of hosts block. They come ten
// times as often as requested, because real nodes have time for more commands than simulated ones.
func (w *processWorld) Every(d time.Duration, f func()) {
	w.busy.Go(func() {
		for ticks := time.Tick(d / 10); w.ctx.Err() == nil; <-ticks {
			w.busy.Go(f)
		}
	})
}

// wait runs the given method of a command, which waits for its end, and accounts for the command's processor time.
func (w *processWorld) wait(cmd *exec.Cmd, wait func() error) {
	if wait(); cmd.ProcessState != nil {
		w.cpu.Add(int64(cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()))
	}
}

func (w *processWorld) newAddress() string {
	w.serial++
	return fmt.Sprintf("127.1.0.%d:%d", w.serial, w.port)
}

func (w *processWorld) newDir(kind string) string {
	w.serial++
	dir := filepath.Join(w.dir, fmt.Sprint(kind, w.serial))
	if err := os.Mkdir(dir, 0o700); err != nil {
		w.t.Fatal(err)
	}
	return dir
}

func (m *processMachine) file() string   { return filepath.Join(m.system, "petal.toml") }
func (m *processMachine) socket() string { return filepath.Join(m.system, "admin.sock") }

func (m *processMachine) running() bool {
	select {
	case <-m.ended:
		return false
	default:
		return m.process != nil
	}
}

// signal sends a signal that ends the process, if there is one, and waits for that.
func (m *processMachine) signal(s os.Signal) {
	if m.running() {
		m.process.Signal(s)
		<-m.ended
	}
}

func (w *processWorld) start(m *processMachine) error {
	if m.running() {
		return nil
	}
	log, err := os.OpenFile(filepath.Join(w.logs, m.name+".log"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd, ended := command(w.t, binary, "serve", "--config", m.file()), make(chan struct{})
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		return err
	}
	m.process, m.ended = cmd.Process, ended
	go func() { w.wait(cmd, cmd.Wait); close(ended) }()
	client := w.watch(m.socket())
	eventually(w.t, healLimit, m.name+" answers or exits", func() bool {
		_, err := client.Status(w.ctx)
		return err == nil || !m.running()
	})
	if !m.running() {
		return errors.New("petal has exited")
	}
	return nil
}

// processTimes are the default times, except that raft ticks and leases are renewed half as often. These are most of the
// work of an idle node. A time scale would also double the minutes for which a cluster waits before it moves data.
const processTimes = `[time]
tick = "100ms"
heartbeat = "200ms"
election = "900ms"
renewal = "500ms"
`

func (w *processWorld) writeConfig(m *processMachine) error {
	text := fmt.Sprintf("[node]\nname = %q\ndir = %q\n[cluster]\ninitial_trash = \"0s\"\nlisten = %q\n"+ // as in the simulator, a plan turns the trash on
		"[[portal]]\nlisten = %q\n[admin]\nsocket = %q\n[cache]\nsize = \"64MiB\"\n",
		m.name, filepath.Join(m.system, "node"), m.address, m.portal, m.socket())
	text += processTimes
	for _, drive := range m.drives {
		text += strings.Join(config.BrickLines(config.Brick{Path: drive, Journal: config.MinJournal, Capacity: brickBytes}), "\n") + "\n"
	}
	return os.WriteFile(m.file(), []byte(text), 0o600)
}

// edit replaces a text in the petal.toml of a machine.
func (m *processMachine) edit(old, new string) error {
	text, err := os.ReadFile(m.file())
	if err != nil {
		return err
	}
	return os.WriteFile(m.file(), bytes.Replace(text, []byte(old), []byte(new), 1), 0o600)
}

func (w *processWorld) Found() error {
	m := w.machines[w.SupplyMachine("")]
	if err := w.writeConfig(m); err != nil {
		return err
	}
	must(w.t, runLimit, binary, "cluster", "init", "--config", m.file())
	return w.start(m)
}

// SupplyMachine implements operator.Site. A new machine has the address of the one that it replaces for even seeds.
func (w *processWorld) SupplyMachine(replaces string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.machines[replaces]
	if m == nil {
		m = &processMachine{name: operator.NodeName(len(w.names)), address: w.newAddress(), portal: w.newAddress()}
		w.machines[m.name], w.names = m, append(w.names, m.name)
	} else if m.system == "" && w.plan.Seed%2 == 1 {
		m.address, m.portal = w.newAddress(), w.newAddress()
	}
	m.signal(syscall.SIGKILL)
	m.system = w.newDir("system")
	for i := len(m.drives); i < w.plan.Bricks; i++ {
		if replaces == "" && w.plan.Fills(m.name, i) {
			m.drives = append(m.drives, mountTmpfs(w.t, w.newDir("small"), fmt.Sprint(smallDriveBytes)))
		} else {
			m.drives = append(m.drives, w.newDir("drive"))
		}
	}
	return m.name
}

func (w *processWorld) SupplyDrive(node string) string {
	m := w.machines[node]
	m.drives = append(m.drives, w.newDir("drive"))
	return m.drives[len(m.drives)-1]
}

func (w *processWorld) Run(node string, words ...string) operator.Result {
	m := w.machines[node]
	if m == nil || m.system == "" {
		return operator.Result{Status: operator.NoMachine, Err: "no route to host"}
	}
	var err error
	switch line := operator.Line(words); {
	case line.Is("systemctl start petal"):
		err = w.start(m)
	case line.Is("systemctl stop petal"):
		m.signal(syscall.SIGTERM)
	case line.Is("systemctl restart petal"):
		m.signal(syscall.SIGTERM)
		err = w.start(m)
	case line.Is("systemctl reload petal"):
		err = api.NewClient(m.socket()).Reload(w.ctx)
	case line.Is("petal setup"):
		flags, ok := line.JoinFlags()
		if !ok {
			return operator.Result{Status: operator.Misuse, Err: "--token takes a file or -"}
		}
		if err = w.writeConfig(m); err != nil {
			break
		}
		if r := w.petal(m, slices.Concat([]string{"node", "join", "--config", m.file()}, flags)); r.Status != 0 {
			os.Remove(m.file())
			return r
		}
		err = w.start(m)
	case line.Is("petal cluster recover"), line.Is("petal node config"):
		return w.petal(m, append(words[1:], "--config", m.file()))
	case line.Is("petal drive add --drive"):
		return w.petal(m, slices.Concat([]string{"brick", "add", line.Flag("--drive")}, newBrickFlags))
	case line.Is("petal drive replace"):
		words[slices.Index(words, "--drive")] = "--with"
		r := w.petal(m, slices.Concat(words[1:], newBrickFlags))
		if r.Status == 0 {
			m.drives = slices.DeleteFunc(m.drives, func(path string) bool { return path == words[3] })
		}
		return r
	case line.Is("petal") && !line.Is("petal node serve") && !line.Is("petal node witness") && !line.Is("petal drive add"):
		return w.petal(m, words[1:])
	default:
		return operator.Result{Status: operator.Misuse, Err: "command not found"}
	}
	if err != nil {
		return operator.Result{Status: 1, Err: err.Error()}
	}
	return operator.Result{}
}

// commandPatience is how long the operator waits for a command before interrupting it.
const commandPatience = 2 * time.Minute

// petal runs bin/petal on a machine.
func (w *processWorld) petal(m *processMachine, args []string) operator.Result {
	ctx, cancel := context.WithTimeout(w.ctx, commandPatience)
	defer cancel()
	var out, errs strings.Builder
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "PETAL_ADMIN="+m.socket()), &out, &errs
	if operator.Line(args).Is("drive replace") {
		cmd.Stderr = io.MultiWriter(&errs, drainWatch{time.AfterFunc(commandPatience, cancel)})
	}
	w.wait(cmd, cmd.Run)
	return operator.Result{Status: cmd.ProcessState.ExitCode(), Out: out.String(), Err: errs.String()}
}

// drainWatch interrupts a command whose drain has begun and makes no progress, because it may wait for a node that the
// operator has yet to repair. The drain continues without the command.
type drainWatch struct{ interrupt *time.Timer }

func (d drainWatch) Write(text []byte) (int, error) {
	if bytes.HasSuffix(text, []byte(" left\n")) {
		d.interrupt.Reset(15 * time.Second)
	}
	return len(text), nil
}

// processKinds are the failures that can happen to real processes. They all share the machine's clock, and a drive
// cannot be made to fail while its files are open.
var processKinds = slices.DeleteFunc(slices.Clone(operator.Kinds), func(k operator.Kind) bool {
	return k == operator.WrongClock || k == operator.DriveDies
})

func (w *processWorld) Inject(f operator.Failure) (err error) {
	m := w.machines[f.Node]
	drive, restart := m.drives[f.Brick], []*processMachine{}
	stop := func(m *processMachine) {
		if m.running() {
			restart = append(restart, m)
		}
		m.signal(syscall.SIGKILL)
	}
	move := func(m *processMachine, to string) {
		stop(m)
		err, m.address = errors.Join(err, m.edit(`"`+m.address+`"`, `"`+to+`"`)), to
	}
	switch f.Kind {
	case operator.PowerOff:
		m.signal(syscall.SIGKILL)
	case operator.NodeLost:
		m.signal(syscall.SIGKILL)
		for _, drive := range m.drives {
			err = errors.Join(err, erase(drive))
		}
		m.system, m.drives = "", nil
	case operator.SystemLost:
		m.signal(syscall.SIGKILL)
		m.system = w.newDir("system")
	case operator.DriveMissing:
		stop(m)
		err = erase(drive)
	case operator.Rot:
		files, _ := filepath.Glob(filepath.Join(drive, "data", "*"))
		for _, file := range files {
			err = errors.Join(err, corruptFile(file, f.Seed))
		}
	case operator.Full:
		if w.toFill, err = chunksOn(drive); err == nil {
			err = shrink(drive)
		}
	case operator.NewAddress:
		move(m, w.newAddress())
	case operator.SwapAddresses:
		other, address := w.machines[f.Other], m.address
		move(m, other.address)
		move(other, address)
	}
	for _, m := range restart {
		w.start(m) // if the node exits, that is for the operator to find
	}
	return err
}

// hostTimeout is how long a host waits for a command. It is longer than the time for which a node retries one.
const hostTimeout = 15 * time.Second

// command carries out a command of a host, and waits for its result. Like a host with multipath, it uses the nodes in
// turn, and repeats the command at the next node if one gives no answer.
func (w *processWorld) command(disk string, do func(context.Context, *initiator.Disk) error) (err error) {
	ctx, cancel := context.WithTimeout(w.ctx, hostTimeout)
	defer cancel()
	w.mu.Lock()
	w.turn++
	var paths []initiator.URL
	for i := range w.names {
		paths = append(paths, initiator.URL{Host: w.machines[w.names[(w.turn+i)%len(w.names)]].portal, Target: "iqn.2026-11.petal:" + disk})
	}
	w.mu.Unlock()
	for _, url := range paths {
		var d *initiator.Disk
		if d, err = w.takeSession(ctx, url); err != nil {
			continue
		}
		err = do(ctx, d)
		status, answered := errors.AsType[*initiator.StatusError](err)
		if err != nil && !answered {
			d.Session.Close()
			continue
		}
		w.returnSession(url, d)
		if answered && status.Sense.Key == scsi.KeyMediumError {
			return fmt.Errorf("%w: %v", operator.ErrMedium, err)
		}
		break
	}
	return err
}

// takeSession returns an idle session with a disk, or a new one. A session has one user at a time.
func (w *processWorld) takeSession(ctx context.Context, url initiator.URL) (*initiator.Disk, error) {
	w.mu.Lock()
	d := w.sessions[url]
	delete(w.sessions, url)
	w.mu.Unlock()
	if d != nil {
		return d, nil
	}
	s, err := initiator.Dial(ctx, url, initiator.Options{})
	if err != nil {
		return nil, err
	}
	if d, err = initiator.OpenDisk(ctx, s); err != nil {
		s.Close()
	}
	return d, err
}

func (w *processWorld) returnSession(url initiator.URL, d *initiator.Disk) {
	w.mu.Lock()
	other := w.sessions[url]
	w.sessions[url] = d
	w.mu.Unlock()
	if other != nil {
		other.Session.Close()
	}
}

// Read implements operator.Hosts. It calls done before it returns.
func (w *processWorld) Read(disk string, off, n int, done func([]byte, error)) {
	data := make([]byte, n)
	done(data, w.command(disk, func(ctx context.Context, d *initiator.Disk) error {
		return d.Read(ctx, uint64(off/operator.BlockSize), data)
	}))
}

// Write implements operator.Hosts. It calls done before it returns.
func (w *processWorld) Write(disk string, off int, data []byte, done func(error)) {
	if disk == fillerDisk {
		done(w.fill(data))
	} else {
		done(w.write(disk, off, data))
	}
}

func (w *processWorld) write(disk string, off int, data []byte) error {
	return w.command(disk, func(ctx context.Context, d *initiator.Disk) error {
		return d.Write(ctx, uint64(off/operator.BlockSize), data)
	})
}
