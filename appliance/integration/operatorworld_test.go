package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/operator"
	"petal/cluster/brick"
	"petal/journal/vfs"
	"petal/target/initiator"
	"petal/target/scsi"
)

// processWorld is an operator.World of real processes. A machine is a directory for its system disk, and one for each
// drive. The world stands in for systemd and mkfs; everything else is done by bin/petal.
type processWorld struct {
	t      *testing.T
	plan   operator.Plan
	dir    string
	port   int
	began  time.Time
	serial int // makes addresses and paths unique
	ctx    context.Context
	busy   sync.WaitGroup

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
	dir, err := os.MkdirTemp("", "operator") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	w := &processWorld{t: t, plan: p, dir: dir, port: port, began: time.Now(), ctx: t.Context(),
		machines: map[string]*processMachine{}, sessions: map[initiator.URL]*initiator.Disk{}}
	t.Cleanup(func() {
		for _, name := range w.names {
			w.machines[name].signal(syscall.SIGKILL)
			if log, _ := os.ReadFile(filepath.Join(dir, name+".log")); t.Failed() {
				t.Logf("the log of %s:\n%s", name, ends(string(log)))
			}
		}
		w.busy.Wait()
		for _, d := range w.sessions {
			d.Session.Close()
		}
		os.RemoveAll(dir)
	})
	return w
}

func (w *processWorld) Nodes() []string            { return w.names }
func (w *processWorld) Now() time.Duration         { return time.Since(w.began) }
func (w *processWorld) Sleep(d time.Duration)      { time.Sleep(d) }
func (w *processWorld) Address(node string) string { return w.machines[node].address }

func (w *processWorld) FillLimit() int { return 512 << 20 }

func (w *processWorld) Every(d time.Duration, f func()) {
	w.busy.Go(func() {
		for ; w.ctx.Err() == nil; time.Sleep(d / 10) { // real nodes have time for more commands than simulated ones
			f()
		}
	})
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
	log, err := os.OpenFile(filepath.Join(w.dir, m.name+".log"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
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
	go func() { cmd.Wait(); close(ended) }()
	eventually(w.t, healLimit, m.name+" answers or exits", func() bool {
		_, err := api.NewClient(m.socket()).Status(w.ctx)
		return err == nil || !m.running()
	})
	if !m.running() {
		return errors.New("petal has exited")
	}
	return nil
}

func (w *processWorld) writeConfig(m *processMachine) error {
	text := fmt.Sprintf("[node]\nname = %q\ndir = %q\n[cluster]\nlisten = %q\n[[portal]]\nlisten = %q\n[admin]\nsocket = %q\n[cache]\nsize = \"64MiB\"\n",
		m.name, filepath.Join(m.system, "node"), m.address, m.portal, m.socket())
	for _, drive := range m.drives {
		text += strings.Join(config.BrickLines(config.Brick{Path: drive, Journal: config.MinJournal}), "\n") + "\n"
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
			m.drives = append(m.drives, tmpfs(w.t, "384m"))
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
		if err = w.writeConfig(m); err != nil {
			break
		}
		if r := w.petal(m, slices.Concat([]string{"node", "join", "--config", m.file()}, words[2:])); r.Status != 0 {
			os.Remove(m.file())
			return r
		}
		err = w.start(m)
	case line.Is("petal cluster recover"), line.Is("petal config"):
		return w.petal(m, append(words[1:], "--config", m.file()))
	case line.Is("petal brick add --drive"):
		return w.petal(m, []string{"brick", "add", line.Flag("--drive"), "--force", "--journal", "256MiB"})
	case line.Is("petal brick replace"):
		words[slices.Index(words, "--drive")] = "--with"
		r := w.petal(m, words[1:])
		if r.Status == 0 {
			m.drives = slices.DeleteFunc(m.drives, func(path string) bool { return path == words[3] })
		}
		return r
	case line.Is("petal") && !line.Is("petal serve") && !line.Is("petal witness") && !line.Is("petal brick add"):
		return w.petal(m, words[1:])
	default:
		return operator.Result{Status: operator.Misuse, Err: "command not found"}
	}
	if err != nil {
		return operator.Result{Status: 1, Err: err.Error()}
	}
	return operator.Result{}
}

// petal runs bin/petal on a machine. The operator interrupts a command that takes longer than a minute.
func (w *processWorld) petal(m *processMachine, args []string) operator.Result {
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	var out, errs strings.Builder
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "PETAL_ADMIN="+m.socket()), &out, &errs
	cmd.Run() // the exit status tells the outcome
	return operator.Result{Status: cmd.ProcessState.ExitCode(), Out: out.String(), Err: errs.String()}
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
		m.system, m.drives = "", nil
	case operator.SystemLost:
		m.signal(syscall.SIGKILL)
		m.system = w.newDir("system")
	case operator.DriveMissing:
		stop(m)
		files, _ := filepath.Glob(filepath.Join(drive, "*"))
		for _, file := range files {
			err = errors.Join(err, os.RemoveAll(file))
		}
	case operator.Rot:
		files, _ := filepath.Glob(filepath.Join(drive, "data", "*"))
		for _, file := range files {
			err = errors.Join(err, corruptFile(file, f.Seed))
		}
	case operator.Full:
		var fs syscall.Statfs_t
		if err = syscall.Statfs(drive, &fs); err == nil { // a little room remains, because the node may be writing
			err = syscall.Mount("", drive, "", syscall.MS_REMOUNT, fmt.Sprint("size=", (fs.Blocks-fs.Bfree)*uint64(fs.Bsize)+1<<20))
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

// corruptFile applies operator.Corrupt to the beginning of a data file.
func corruptFile(name string, seed uint64) error {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	block := make([]byte, operator.BlockSize)
	for off := int64(0); off < 32<<20 && err == nil; off += operator.BlockSize {
		if _, err = f.ReadAt(block, off); err == nil && operator.Corrupt(block, seed) {
			_, err = f.WriteAt(block, off)
		}
	}
	if err != nil && err != io.EOF {
		return err
	}
	return f.Sync()
}

// Bricks implements operator.World. It suspends each node while it copies the node's drives.
func (w *processWorld) Bricks() (all []brick.Options, err error) {
	for _, name := range slices.Sorted(maps.Keys(w.machines)) {
		m := w.machines[name]
		if m.running() {
			m.process.Signal(syscall.SIGSTOP)
		}
		for _, drive := range m.drives {
			dir := w.newDir("copy")
			must(w.t, runLimit, "cp", "-a", "--sparse=always", drive+"/.", dir)
			fsys, failed := vfs.NewOS(dir)
			all, err = append(all, brick.Options{FS: fsys, Path: dir, JournalBytes: config.MinJournal}), errors.Join(err, failed)
		}
		if m.running() {
			m.process.Signal(syscall.SIGCONT)
		}
	}
	return all, err
}

// command carries out a command of a host in the background, through each node in turn.
func (w *processWorld) command(disk string, do func(context.Context, *initiator.Disk) error, done func(error)) {
	w.mu.Lock()
	w.turn++
	url := initiator.URL{Host: w.machines[w.names[w.turn%len(w.names)]].portal, Target: "iqn.2026-11.petal:" + disk}
	d := w.sessions[url]
	delete(w.sessions, url) // a session has one user at a time
	w.mu.Unlock()
	w.busy.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, 15*time.Second)
		defer cancel()
		if d == nil {
			s, err := initiator.Dial(ctx, url, initiator.Options{})
			if err != nil {
				done(err)
				return
			}
			if d, err = initiator.OpenDisk(ctx, s); err != nil {
				s.Close()
				done(err)
				return
			}
		}
		err := do(ctx, d)
		status, answered := errors.AsType[*initiator.StatusError](err)
		w.mu.Lock()
		if (err == nil || answered) && w.sessions[url] == nil {
			w.sessions[url] = d
		} else {
			defer d.Session.Close()
		}
		w.mu.Unlock()
		if answered && status.Sense.Key == scsi.KeyMediumError {
			err = fmt.Errorf("%w: %v", operator.ErrMedium, err)
		}
		done(err)
	})
}

func (w *processWorld) Read(disk string, off, n int, done func([]byte, error)) {
	data := make([]byte, n)
	read := func(ctx context.Context, d *initiator.Disk) error {
		return d.Read(ctx, uint64(off/operator.BlockSize), data)
	}
	w.command(disk, read, func(err error) { done(data, err) })
}

func (w *processWorld) Write(disk string, off int, data []byte, done func(error)) {
	w.command(disk, func(ctx context.Context, d *initiator.Disk) error {
		return d.Write(ctx, uint64(off/operator.BlockSize), data)
	}, done)
}
