package operator

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"petal/appliance/admin"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/cli"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/appliance/keypair"
	"petal/appliance/telemetry"
	"petal/cluster"
	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/sim"
	"petal/cluster/times"
	"petal/cluster/volume"
)

// simWorld is a World of simulated machines. It must be used within one synctest bubble, whose clock it keeps equal to
// the simulated time.
//
// The nodes have no goroutines, but the CLI and the API block. They run in other goroutines, and take turns with the
// simulation: it advances only while they all wait, and wakes them only between its events (see job.WithScheduler).
type simWorld struct {
	lab      *sim.Lab
	began    time.Time
	rng      *rand.Rand
	log      func(format string, args ...any)
	verbose  bool // the nodes log too
	plan     Plan
	names    []string
	machines map[string]*simMachine // by the name of the node; a destroyed machine has no sim.Machine
	classes  map[string]string      // that petal.toml names for the bricks, by their path
	serial   int                    // makes addresses and paths unique

	// Building the routes of the API takes long, so all nodes share them. service is a copy of the admin.Service of the
	// node at which a command runs.
	service *admin.Service
	routes  http.Handler
	used    map[string]bool // the methods and paths of the requests so far

	mu    sync.Mutex
	steps []step // that blocked goroutines have scheduled
}

// step is a step of job.Wait. Its call stack orders it among the steps of other goroutines.
type step struct {
	run   func()
	stack [16]uintptr
}

// simMachine is a machine with its petal.toml and its running process.
type simMachine struct {
	*sim.Machine
	name    string
	address string   // it outlives the machine
	paths   []string // of the bricks; nil if the machine has not been set up
	peers   []string

	service *admin.Service
	exports *export.Exporter
}

// Sizes of a simulated brick. A brick keeps 64 MiB free for writes in flight.
const driveBytes, smallDriveBytes, journalBytes = 512 << 20, 96 << 20, 4 << 20

func (w *simWorld) FillLimit() int { return 96 << 20 }

func newSimWorld(p Plan, log func(string, ...any), verbose bool) *simWorld {
	time.Sleep(time.Until(time.Date(2026, 11, 21, 0, 0, 0, 0, time.UTC)))
	w := &simWorld{lab: sim.NewLab(p.Seed, time.Now()), began: time.Now(), rng: rand.New(rand.NewPCG(p.Seed, 2)), log: log, verbose: verbose,
		plan: p, machines: map[string]*simMachine{}, classes: map[string]string{}, service: new(admin.Service), used: map[string]bool{}}
	w.routes = server.Handler(w.service, "sim", http.NotFoundHandler())
	return w
}

func (w *simWorld) close() {
	for _, name := range w.names {
		w.machines[name].stopped()
	}
	w.lab.Close()
}

func (w *simWorld) Nodes() []string            { return w.names }
func (w *simWorld) Now() time.Duration         { return w.lab.Now() }
func (w *simWorld) Address(node string) string { return w.machines[node].address }

func (w *simWorld) Sleep(d time.Duration) {
	w.lab.Kick()
	w.lab.Advance(d)
	time.Sleep(time.Until(w.began.Add(w.lab.Now())))
}

func (w *simWorld) Every(d time.Duration, f func()) {
	w.lab.After(d, func() {
		f()
		w.lab.Kick()
		w.Every(d, f)
	})
}

func (w *simWorld) schedule(run func()) {
	s := step{run: run}
	runtime.Callers(2, s.stack[:])
	w.mu.Lock()
	defer w.mu.Unlock()
	w.steps = append(w.steps, s)
}

// commandLimit is how long a command may run before the operator interrupts it.
const commandLimit = 2 * time.Minute

// block calls f, which may block, and advances the simulation until f returns.
func (w *simWorld) block(f func(context.Context)) {
	ctx, cancel := context.WithTimeout(job.WithScheduler(context.Background(), w.schedule), commandLimit)
	defer cancel()
	returned := false
	go func() {
		f(ctx)
		returned = true
	}()
	for idle := time.Duration(0); ; {
		synctest.Wait()
		steps := w.steps
		if w.steps = nil; len(steps) == 0 && returned {
			return
		}
		slices.SortStableFunc(steps, func(a, b step) int { return slices.Compare(a.stack[:], b.stack[:]) })
		for _, s := range steps {
			s.run()
			synctest.Wait()
			idle = 0
		}
		if len(steps) == 0 {
			idle = min(2*idle+500*time.Microsecond, 50*time.Millisecond)
			w.Sleep(idle)
		}
	}
}

// petal runs the shipped CLI against the shipped API of a machine's node.
func (w *simWorld) petal(m *simMachine, words []string) (r Result) {
	var out, errs bytes.Buffer
	w.block(func(ctx context.Context) {
		client := api.Unusable(&api.Error{Kind: api.Unreachable, Message: "petal does not run"})
		if m.running() {
			*w.service = *m.service
			client = api.NewHandlerClient(http.HandlerFunc(func(answer http.ResponseWriter, request *http.Request) {
				if ctx.Err() != nil { // there are no signals, and a command that waits would ignore most other errors
					answer.Header().Set("Content-Type", "application/json")
					answer.WriteHeader(http.StatusNotFound)
					json.NewEncoder(answer).Encode(api.Error{Kind: api.NotFound, Message: "interrupted"})
					return
				}
				w.used[request.Method+" "+request.URL.Path] = true
				w.routes.ServeHTTP(answer, request.WithContext(ctx))
			}), "", "")
		}
		r.Status = cli.RunAt(client, words, strings.NewReader(""), &out, &errs)
		if ctx.Err() != nil {
			r.Status = 1
			errs.WriteString("the operator has interrupted the command")
		}
	})
	r.Out, r.Err = out.String(), errs.String()
	return r
}

func (m *simMachine) running() bool { return m.Machine != nil && m.Node() != nil }

func (w *simWorld) logger(m *simMachine) *slog.Logger {
	if !w.verbose {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(logWriter{w, m.name}, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
}

type logWriter struct {
	w    *simWorld
	node string
}

func (l logWriter) Write(p []byte) (int, error) {
	l.w.log("%7.2f   %s: %s", l.w.Now().Seconds(), l.node, bytes.TrimSpace(p))
	return len(p), nil
}

func (w *simWorld) brickOptions(paths []string) (list []cluster.BrickOptions) {
	for _, path := range paths {
		list = append(list, cluster.BrickOptions{Path: path, Class: w.classes[path], Journal: journalBytes, Segment: journalBytes / 8})
	}
	return list
}

// simTimes returns the default intervals, except that raft ticks as rarely as they allow. Ticks are most of the work of
// an idle simulation.
func simTimes() times.Times {
	t := times.Default()
	t.Tick, t.Heartbeat, t.Election, t.Renewal = 200*time.Millisecond, 200*time.Millisecond, 800*time.Millisecond, 500*time.Millisecond
	return t
}

func (w *simWorld) options(m *simMachine) cluster.Options {
	return cluster.Options{Name: m.name, ClusterName: "sim", CacheBytes: 256 << 10, MemoryBytes: 32 << 20, Advertise: m.address, Peers: m.peers,
		Portals: export.Announce([]config.Portal{{Listen: "192.0.2." + m.name[1:] + ":3260", Group: config.DefaultPortalGroup}}),
		Bricks:  w.brickOptions(m.paths), Times: simTimes(), Log: w.logger(m)}
}

// start does what appliance.Run does, without listeners.
func (w *simWorld) start(m *simMachine) error {
	if m.running() {
		return nil
	}
	if m.paths == nil {
		return errors.New("petal is not set up on this machine")
	}
	opt := w.options(m)
	m.Machine.Address = m.address
	// Flushing the maps after every destage would take a third of a run's time. It is necessary before a drive is
	// corrupted, because the oracle would otherwise find good copies in journal records that are already destaged.
	if !w.plan.rots(m.name) {
		m.MapFlushPause = 4 * time.Second
	}
	// The timer for markers is expensive too. Markers matter only to a brick that is corrupted and has to recover.
	m.Markers = w.plan.rots(m.name) && slices.ContainsFunc(w.plan.Failures, w.plan.crashesWithRot)
	m.OnExit = func(err error) {
		w.log("%7.2f %s exits: %v", w.Now().Seconds(), m.name, err)
		m.stopped()
	}
	if err := m.Start(opt); err != nil {
		return err
	}
	node, conf := m.Node(), config.Default("/")
	conf.Cluster.Listen, conf.Node.Name = m.address, m.name
	current := func() *config.Config { return conf }
	exports := export.New(export.Config{Node: node, Log: opt.Log})
	node.Sessions.Serve(exports.SessionCounts, func(string) []string { return nil })
	node.Watch(func(*meta.State) {
		w.lab.After(0, func() {
			if m.exports == exports {
				exports.Apply(node.State())
				synctest.Wait() // the exporter may report from a goroutine, which must not run concurrently with the nodes
			}
		})
	})
	m.exports, m.service = exports, admin.New(admin.Config{Node: node, Exports: exports, Log: opt.Log,
		Monitor: &telemetry.Monitor{Node: node, Server: exports.Server(), Config: current, Log: opt.Log},
		Process: admin.Process{Version: "sim", Started: node.Now(), Config: current,
			ConfigProblems: func() (string, string) { return "", "" }, Certificate: func() *keypair.Certificate { return &keypair.Certificate{} }}})
	node.Jobs().Add(m.service.NotifyJobs()[0]) // it records alerts; there is nobody to send them to
	node.WatchClocks()
	return nil
}

// stopped releases the parts of a process that are not simulated.
func (m *simMachine) stopped() {
	if m.exports != nil {
		m.exports.Server().Close()
	}
	m.exports, m.service = nil, nil
}

func (m *simMachine) kill() {
	m.stopped()
	m.Kill()
}

func (m *simMachine) powerOff() {
	m.stopped()
	m.PowerOff()
}

func (w *simWorld) newAddress() string {
	w.serial++
	return fmt.Sprintf("10.0.0.%d:3259", w.serial)
}

func (w *simWorld) newDrive(m *simMachine, bytes int64) string {
	w.serial++
	d := w.lab.NewDrive(fmt.Sprint("/srv/drive", w.serial), bytes)
	m.Drives = append(m.Drives, d)
	return d.Path()
}

func (w *simWorld) Found() error {
	m := w.machines[w.SupplyMachine("")]
	m.paths = m.mounted()
	return w.start(m)
}

// mounted returns the paths of the drives that work.
func (m *simMachine) mounted() (paths []string) {
	for _, d := range m.Drives {
		if !d.Dead() {
			paths = append(paths, d.Path())
		}
	}
	return paths
}

// SupplyMachine implements Site. A new machine has the address of the one that it replaces in half of the runs.
func (w *simWorld) SupplyMachine(replaces string) string {
	m := w.machines[replaces]
	if m == nil {
		m = &simMachine{name: NodeName(len(w.names))}
		w.machines[m.name], w.names = m, append(w.names, m.name)
	}
	if m.Machine == nil {
		if m.address == "" || w.rng.IntN(2) == 0 {
			m.address = w.newAddress()
		}
		m.Machine = w.lab.NewMachine(m.address)
	}
	w.reinstall(m)
	for len(m.mounted()) < w.plan.Bricks {
		if replaces == "" && w.plan.Fills(m.name, len(m.Drives)) {
			w.newDrive(m, smallDriveBytes)
		} else {
			w.newDrive(m, driveBytes)
		}
	}
	return m.name
}

func (w *simWorld) reinstall(m *simMachine) {
	m.powerOff()
	m.System, m.paths, m.peers = w.lab.NewDrive("/", 1<<30), nil, nil
}

func (w *simWorld) SupplyDrive(node string) string {
	if m := w.machines[node]; m.Machine != nil {
		return w.newDrive(m, driveBytes)
	}
	return "/dev/none"
}

func (w *simWorld) Inject(f Failure) error {
	m, rng := w.machines[f.Node], rand.New(rand.NewPCG(f.Seed, 0))
	drive, wasRunning := m.Drives[f.Brick], m.running()
	restart := func(m *simMachine, running bool) {
		if !running {
			return
		}
		if err := w.start(m); err != nil {
			w.log("%s does not start: %v", m.name, err)
		}
	}
	switch f.Kind {
	case PowerOff:
		m.powerOff()
	case NodeLost:
		m.powerOff()
		m.Machine = nil
	case SystemLost:
		w.reinstall(m)
	case DriveDies:
		drive.Die()
	case DriveMissing: // its mount point is an empty directory of the system disk
		m.powerOff()
		m.Drives[f.Brick] = w.lab.NewDrive(drive.Path(), driveBytes)
		restart(m, wasRunning)
	case Rot:
		return drive.Damage(16<<20, func(data []byte) { Corrupt(data, f.Seed) })
	case Full:
		return drive.Fill([]int64{0, smallDriveBytes}[f.Seed%2])
	case NewAddress:
		m.kill()
		m.address = w.newAddress()
		restart(m, wasRunning)
	case SwapAddresses:
		o := w.machines[f.Other]
		otherWasRunning := o.running()
		m.kill()
		o.kill()
		m.address, o.address = o.address, m.address
		restart(m, wasRunning)
		restart(o, otherWasRunning)
	case WrongClock:
		m.SetClock(pick(rng, time.Minute, 3*time.Hour, 400*24*time.Hour) * pick[time.Duration](rng, 1, -1))
	}
	return nil
}

func (w *simWorld) Bricks() (all []brick.Options, _ error) {
	for _, name := range w.names {
		if m := w.machines[name]; m.Machine != nil {
			for _, d := range m.Drives {
				if !d.Dead() {
					o := d.Copy()
					o.JournalBytes, o.SegmentBytes = journalBytes, journalBytes/8
					all = append(all, o)
				}
			}
		}
	}
	return all, nil
}

// hostTimeout is how long a host waits for a command.
const hostTimeout = 15 * time.Second

// command lets begin send a command to a disk, through a random node that serves it. It calls done once.
func (w *simWorld) command(disk string, done func([]byte, error), begin func(*volume.Volume, func([]byte, error))) {
	ended := false
	end := func(data []byte, err error) {
		if ended {
			return
		}
		ended = true
		if bad, ok := errors.AsType[*volume.MediumError](err); ok {
			err = fmt.Errorf("%w: %v", ErrMedium, bad)
		}
		w.lab.After(0, func() { done(data, err) })
	}
	first := w.rng.IntN(len(w.names))
	for i := range w.names {
		m := w.machines[w.names[(first+i)%len(w.names)]]
		if !m.running() || !m.Node().Leased() || m.Node().State().Disk(disk) == nil {
			continue
		}
		if v, err := m.Node().Volume(m.Node().State().Disk(disk).ID); err == nil {
			w.lab.After(hostTimeout, func() { end(nil, errors.New("no answer")) })
			begin(v, end)
			return
		}
	}
	end(nil, errors.New("no node serves the disk"))
}

func (w *simWorld) Read(disk string, off, n int, done func([]byte, error)) {
	w.command(disk, done, func(v *volume.Volume, end func([]byte, error)) {
		v.Read(uint64(off), n, func(vec [][]byte, loan any, err error) {
			data := slices.Concat(vec...)
			if loan != nil {
				v.Release(loan)
			}
			end(data, err)
		})
	})
}

func (w *simWorld) Write(disk string, off int, data []byte, done func(error)) {
	w.command(disk, func(_ []byte, err error) { done(err) }, func(v *volume.Volume, end func([]byte, error)) {
		vec, loan, err := v.Reserve(uint64(off), len(data))
		if err != nil {
			end(nil, err)
			return
		}
		for _, b := range vec {
			data = data[copy(b, data):]
		}
		v.Write(loan, false, func(err error) { end(nil, err) })
	})
}
