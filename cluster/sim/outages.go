package sim

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta/change"
	"petal/cluster/volume"
	"petal/journal/vfs"
	"petal/placement"
)

// outagesFrom is the first seed that may have outages.
const outagesFrom = 9_000_000

// oneCopyFaults are the faults of a run with outages whose disk has one copy.
const oneCopyFaults = writeBackFaults | SlowDisk | ClockJump | Refuse | Resize | Churn | MapError | Balance | Snapshots | Scrubs

// outages makes drives fail their reads, writes or syncs for 1 to 60 s, after which they work again and have lost
// nothing. Any number of drives may fail at once, also those of a disk with one copy. Hosts may get errors meanwhile, but
// no acknowledged byte may be lost, and no loss may be reported.
//
// In these runs some bricks have their journals on devices of their own, and the journals move when nodes restart.
type outages struct {
	s   *Sim
	rng *rand.Rand // nil in a run without outages

	pendingBytes, cacheBytes int64 // so small in some runs that the destager reads everything from the drives

	cold      []uint64 // blocks that are still to be written, once each, so that no later write hides their loss
	whole     []uint64 // chunks that are to be written next, each by one command
	resting   []uint64 // chunks that are written at the start and then only read, so that they stay sealed
	lastFresh uint64   // the last result of freshChunk
	coldAt    time.Duration
	coldPace  time.Duration
	over      bool // the cluster has recovered, so hosts must get no more errors
}

// outage is a failure of one drive.
type outage struct {
	name   string
	kinds  []vfs.Kind // of the operations that fail; nil for all
	prefix string     // of the files that are affected
	oneIn  int        // if not 0, only one operation in so many fails
	every  int64      // if not 0, only one block in so many fails
}

// fails reports whether the outage fails an operation.
func (x *outage) fails(op vfs.Op, rng *rand.Rand) bool {
	switch {
	case x.kinds != nil && !slices.Contains(x.kinds, op.Kind) || !strings.HasPrefix(op.Name, x.prefix):
		return false
	case x.every != 0:
		return op.Off/vfs.BlockSize%x.every+op.Len/vfs.BlockSize >= x.every
	}
	return x.oneIn == 0 || rng.IntN(x.oneIn) == 0
}

var (
	reads      = []vfs.Kind{vfs.OpRead}
	allOutages = []outage{
		{name: "reads of data", kinds: reads, prefix: "data"},
		{name: "reads of data", kinds: reads, prefix: "data"},
		{name: "reads of the journal", kinds: reads, prefix: "journal"},
		{name: "reads", kinds: reads},
		{name: "some reads", kinds: reads, oneIn: 2},
		{name: "reads of some sectors", kinds: reads, every: 7},
		{name: "writes", kinds: []vfs.Kind{vfs.OpWrite}},
		{name: "syncs", kinds: []vfs.Kind{vfs.OpSync, vfs.OpSyncDir}},
		{name: "everything"},
	}
)

// choose decides whether the run has outages, and adapts its scheme and its other faults.
func (o *outages) choose(s *Sim, given Config) {
	rng := s.e.rng("outages")
	bySeed := rng.IntN(3) == 0 && given.Seed >= outagesFrom && given.Faults == 0
	if o.s, o.cacheBytes = s, 256<<10; given.Bare || given.WriteBack || !bySeed && !given.Outages {
		return
	}
	o.rng = rng
	if rng.IntN(2) == 0 {
		o.pendingBytes, o.cacheBytes = 1, 16<<10
	}
	if rng.IntN(2) == 0 && given.Scheme == 0 && !given.Parity {
		s.scheme = placement.Stripe
	}
	if given.Faulty == 0 {
		s.cfg.Faulty = s.scaled(between(rng, 30*time.Second, 80*time.Second))
	}
	if given.Faults == 0 {
		s.cfg.Faults = s.cfg.Faults&^(harmful|Lost) | Faults(rng.Uint32())&(Drain|Snapshots)
		if s.scheme == placement.Stripe {
			s.cfg.Faults &= oneCopyFaults
		}
	}
}

func (o *outages) on() bool { return o.rng != nil }

// equip gives a new brick a device for its journal, which the brick may or may not use.
func (o *outages) equip(b *store) {
	if o.on() {
		b.device, b.usesDevice = newDisk(b.path+"-journal", 4*o.s.cfg.JournalBytes, b.rng), o.rng.IntN(2) == 0
	}
}

// journalPath returns the setting for a brick's journal in the next process, and sometimes changes it.
func (o *outages) journalPath(b *store) string {
	if o.on() && !o.s.faults.over && o.rng.IntN(8) == 0 {
		b.usesDevice = !b.usesDevice
	}
	if !b.usesDevice {
		return ""
	}
	return "/" + b.device.name
}

// attach returns the file system of a brick's drive for a process of a machine. Only the machine's own process sees the
// outages, and the checks of the simulator do not.
func (o *outages) attach(m *machine, b *store, d *disk, l *life) vfs.FS {
	if !o.on() || l != m.life {
		return d.attach(l)
	}
	f := vfs.NewFault(d.attach(l), nil, 0)
	f.OnOp = func(op vfs.Op) error {
		if d.outage == nil || l.over || !d.outage.fails(op, o.rng) {
			return nil
		}
		if b.troubled = true; op.Kind == vfs.OpWrite || op.Kind == vfs.OpSync {
			d.hurt, d.lost = true, op.Name
		}
		o.s.report.Counts.DriveErrors++
		return &fs.PathError{Op: op.Kind.String(), Path: op.Name, Err: syscall.EIO}
	}
	return f
}

// openPath returns the function with which a brick opens the device of its journal.
func (o *outages) openPath(m *machine, b *store, l *life) func(string) (vfs.FS, error) {
	return func(string) (vfs.FS, error) { return o.attach(m, b, b.device, l), nil }
}

// begin chooses the cold blocks, and starts outages until the faults end.
func (o *outages) begin() {
	s := o.s
	for o.lastFresh = diskChunks / 2; len(o.cold) < 240; {
		c := o.freshChunk()
		for _, i := range o.rng.Perm(placement.BlocksPerChunk)[:6] { // a chunk leaves its slots at the fifth block
			o.cold = append(o.cold, c*placement.BlocksPerChunk+uint64(i))
		}
	}
	for range 12 {
		o.resting = append(o.resting, o.freshChunk())
	}
	o.whole = slices.Clone(o.resting)
	o.rng.Shuffle(len(o.cold), func(i, j int) { o.cold[i], o.cold[j] = o.cold[j], o.cold[i] })
	o.coldPace = s.cfg.Faulty / time.Duration(2*len(o.cold))
	pace := s.scaled([]time.Duration{3 * time.Second, 8 * time.Second, 20 * time.Second}[o.rng.IntN(3)])
	var next func()
	next = func() {
		o.strike()
		s.faults.later(between(o.rng, 0, 2*pace), next)
	}
	s.faults.later(between(o.rng, 0, s.cfg.Faulty/2), next)
}

// freshChunk returns a chunk that no host has used.
func (o *outages) freshChunk() uint64 {
	for {
		if o.lastFresh++; !slices.Contains(o.s.work.hot, o.lastFresh) && o.lastFresh != o.s.work.hosts {
			return o.lastFresh
		}
	}
}

// draw turns a command into a write or read of cold data if one is due, and reports whether it did.
func (o *outages) draw(op *command) bool {
	if len(o.whole) > 0 {
		op.kind, op.off, op.n, o.whole = opWrite, o.whole[0]*placement.ChunkSize, placement.ChunkSize, o.whole[1:]
		return true
	}
	if len(o.cold) == 0 || o.s.e.now < o.coldAt {
		return false
	}
	if op.n, o.coldAt = placement.BlockSize, o.s.e.now+o.coldPace; o.rng.IntN(2) == 0 {
		op.kind, op.off, o.cold = opWrite, o.cold[0]*placement.BlockSize, o.cold[1:]
	} else {
		op.off = o.resting[o.rng.IntN(len(o.resting))]*placement.ChunkSize + uint64(o.rng.IntN(placement.BlocksPerChunk))*placement.BlockSize
	}
	return true
}

// strike starts an outage on one machine or on several, and often one of the activities that could take it for a loss.
func (o *outages) strike() {
	s := o.s
	x, lasts := allOutages[o.rng.IntN(len(allOutages))], s.scaled(between(o.rng, time.Second, time.Minute))
	m := s.faults.target()
	o.fail(m, x, lasts)
	if o.rng.IntN(2) == 0 {
		for _, other := range s.members() {
			if o.rng.IntN(8) > 0 {
				o.fail(other, x, lasts)
			}
		}
	}
	switch via, what := s.reachAny(o.rng), o.rng.IntN(5); {
	case via == nil:
	case what == 0 && s.faults.has(Drain):
		s.guests.drain(via, m, true)
	case what == 1 && s.faults.has(Snapshots):
		s.switchDisk(via, o.rng)
	case what == 2 && o.lastFresh < diskChunks*3/4: // the last chunks are for copies by map
		o.interrupt()
	case what == 3:
		m.kill("during an outage")
		m.start()
	}
}

// interrupt has a whole chunk written. It cuts the power of the chunk's head just before the write to its extent, and restarts it.
func (o *outages) interrupt() {
	s, c := o.s, o.freshChunk()
	l := s.state().LinkInfo(s.linkOf(c * placement.BlocksPerChunk))
	m := s.machine(l.Nodes[l.Head])
	d := m.brick.disk
	o.whole, d.trouble = append(o.whole, c), func(op vfs.Op) (v verdict) {
		if op.Kind == vfs.OpWrite && op.Len == placement.ChunkSize && strings.HasPrefix(op.Name, "data") {
			d.trouble = nil
			m.powerOff("between a record and its extent")
			s.faults.later(s.scaled(between(o.rng, 200*time.Millisecond, 2*time.Second)), m.start)
		}
		return v
	}
}

// fail starts an outage of one drive of a machine, unless that drive has one.
func (o *outages) fail(m *machine, x outage, lasts time.Duration) {
	b := m.anyBrick()
	d := b.disk
	if b.usesDevice && (x.prefix == "journal" || x.prefix == "" && o.rng.IntN(2) == 0) {
		d = b.device
	}
	if d.outage != nil {
		return
	}
	o.s.report.Counts.Outages++
	o.s.tracef("faults: drive %s of %d fails %s for %v", d.name, m.id, x.name, lasts)
	d.outage = &x
	o.s.faults.later(lasts, func() {
		o.s.tracef("faults: drive %s of %d works again", d.name, m.id)
		d.outage = nil
		o.restart(m)
	})
}

// restart does what an administrator does after an outage: it restarts the node if a brick is out of service. That brick must
// not be called damaged, because the administrator would then erase it.
func (o *outages) restart(m *machine) {
	w, ok := m.proc.(*fullNode)
	if ok && slices.ContainsFunc(m.bricks(), func(b *store) bool { return b.troubled }) {
		failed := !m.up() || slices.ContainsFunc(m.disks(), func(d *disk) bool { return d.hurt })
		for _, b := range w.node.Status().Bricks {
			if failed = failed || b.Failed != nil; errors.Is(b.Failed, brick.ErrCorrupt) || errors.Is(b.Failed, change.ErrInvalid) {
				o.s.failf("machine %d takes an outage for damage: %v", m.id, b.Failed)
			}
		}
		if failed {
			m.kill("for its drive works again")
		}
	}
	m.start()
}

// heal ends all outages.
func (o *outages) heal() {
	for _, m := range o.s.machines {
		for _, d := range m.disks() {
			d.outage, d.crashIn, d.trouble = nil, 0, nil
		}
		o.restart(m)
	}
}

// explains reports whether an outage may have caused an error. Such an error says that the data may come back.
func (o *outages) explains(err *volume.MediumError) bool {
	return o.on() && !o.over && (err.Drive || err.Offline)
}

// end is called when the cluster has recovered from the faults.
func (o *outages) end() { o.over = true }

// audit checks that nothing was given up.
func (o *outages) audit() {
	for _, e := range o.s.state().Events() {
		if o.on() && (e.Kind == "loss" || e.Code == "brick.blocks-given-up") {
			o.s.failf("all errors have passed, but an event says: %s", e.Text)
		}
	}
}
