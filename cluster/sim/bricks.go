package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster"
	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// store is a machine's brick: a drive, and the file system of its map.
type store struct {
	*disk
	path     string
	class    placement.Class // in the node's configuration
	maps     *pebblefs.MemFS
	mapFault *mapFault // fault injected into the map of the current process
	blank    bool      // it is an empty replacement, so the next process starts with AcceptLoss
	away     *store    // if set, the brick is missing, and the process finds this empty store in its place
	removed  bool      // its removal has been requested

	// These are used in a run with outages.
	device     *disk // for the journal
	usesDevice bool
	troubled   bool // an outage has failed an operation of the current process

	busyUntil time.Duration    // it does no work until then
	speed     [2]time.Duration // range of extra time that each piece of work takes
}

func newStore(m *machine, path string, rng *rand.Rand) *store {
	b := &store{disk: newDisk(path, m.s.cfg.BrickBytes, rng), path: path, maps: pebblefs.NewCrashableMem(), mapFault: &mapFault{}}
	b.class = m.s.classes.anyClass()
	m.s.outages.equip(b)
	b.onCrash = func() { m.powerOff("in the middle of a write") }
	return b
}

func (b *store) ailing() bool { return b.dead || b.hurt || b.troubled || b.mapFault.hurt() }

// bricks returns all bricks of a machine, starting with the first.
func (m *machine) bricks() []*store { return append([]*store{m.brick}, m.more...) }

func (m *machine) disks() []*disk {
	out := []*disk{m.node}
	for _, b := range m.bricks() {
		if out = append(out, b.disk); b.device != nil {
			out = append(out, b.device)
		}
	}
	return out
}

func (m *machine) anyBrick() *store {
	if len(m.more) == 0 {
		return m.brick
	}
	return m.bricks()[m.s.faults.bricks.IntN(1+len(m.more))]
}

// addBrick adds a brick to a machine, which uses it from its next start.
func (m *machine) addBrick() *store {
	m.added++
	m.more = append(m.more, newStore(m, fmt.Sprint("brick", m.added), m.s.e.rng(fmt.Sprint("brick disk ", m.id, ".", m.added))))
	b := m.more[len(m.more)-1]
	_ = brick.Request(b.mem) // as `petal drive add` does; it cannot fail on a new drive
	return b
}

// env returns the brick as a process sees it.
func (b *store) env(m *machine, l *life) cluster.BrickEnv {
	s, at := m.s, b
	if b.away != nil {
		at = b.away
	}
	works := func() bool {
		if s.e.now < b.busyUntil {
			return false
		}
		if b.speed[1] > 0 {
			b.rest(m, between(s.faults.bricks, b.speed[0], b.speed[1]))
		}
		return true
	}
	return cluster.BrickEnv{FS: s.outages.attach(m, b, at.disk, l), MapFS: mapFS{at.maps, b.mapFault}, Path: "brick", Works: works,
		OpenPath: s.outages.openPath(m, b, l), PendingBytes: s.outages.pendingBytes, JournalFirst: s.outages.on()}
}

// rest stalls the brick for d.
func (b *store) rest(m *machine, d time.Duration) {
	b.busyUntil = m.s.e.now + d
	m.s.e.after(d, m, m.life, m.kick)
}

// number returns the brick's number in the cluster state, if it has one.
func (b *store) number(m *machine, st *meta.State) (uint32, bool) {
	if b == m.brick {
		return 0, true
	}
	if srv := st.Node(m.id); srv != nil {
		for _, x := range srv.AllBricks() {
			if x.Number == 0 {
				continue
			}
			if x.Path == b.path {
				return x.Number, true
			}
		}
	}
	return 0, false
}

// serves reports whether the machine's process, which has started, has opened the brick.
func (b *store) serves(m *machine) bool {
	st := m.proc.state()
	number, ok := b.number(m, st)
	node := st.Node(m.id) // nil if the node has been removed, or has not yet learned that it joined
	return ok && node != nil && !node.Absent(number)
}

func (m *machine) servesAll() bool {
	return !slices.ContainsFunc(m.bricks(), func(b *store) bool { return !b.serves(m) })
}

// atBegin chooses how many bricks a machine starts with.
func (n *nemesis) atBegin(m *machine) {
	if n.has(Bricks) || n.has(LoseBrick) {
		for range n.bricks.IntN(3) {
			m.addBrick()
		}
	}
}

// mostBricks limits the bricks of a machine, not counting its first one.
const mostBricks = 4

// brickFault injects a fault into a single brick.
func (n *nemesis) brickFault() {
	m := n.target()
	if !m.alive() {
		return
	}
	b, rng := m.anyBrick(), n.bricks
	n.s.report.Counts.Bricks++
	what := [...]string{"is slow", "stalls", "is full", "fails", "can't flush its map", "is missing at a start",
		"is joined by a new brick", "is drained, or removed"}
	i := rng.IntN(len(what))
	n.s.tracef("faults: brick %s of %d %s", b.path, m.id, what[i])
	switch i {
	case 0:
		d := between(rng, time.Millisecond, 100*time.Millisecond)
		b.speed = [2]time.Duration{d / 2, d}
		n.later(n.long(), func() { b.speed = [2]time.Duration{} })
	case 1:
		b.rest(m, n.long())
	case 2:
		b.full = true
		n.later(n.long(), func() { b.full = false })
	case 3:
		n.refuseNext(m, b.disk)
	case 4:
		n.failMap(m, b)
	case 5:
		st := m.proc.state()
		number, _ := b.number(m, st)
		m.kill("for a brick to be missing")
		// The node will find an empty directory in place of the brick. Do this only to a brick that holds data,
		// because the node accepts the directory in place of a brick that has never served.
		if number != 0 && len(st.PartsOn(m.id, number)) > 0 && !slices.ContainsFunc(m.bricks(), func(b *store) bool { return b.blank }) {
			b.away = newStore(m, b.path, rng)
		}
		m.start()
	case 6:
		if m.kill("for one more brick"); m.added < mostBricks {
			m.addBrick()
		}
		m.start()
	case 7:
		n.s.guests.drainBrick(m, b)
	}
}

// drainBrick takes the next step in draining a brick. If the brick is not draining, it starts a drain, provided
// that the machine has another brick. If the brick is draining, is empty and is not the machine's first brick,
// drainBrick removes it. For any other draining brick, drainBrick stops the drain.
func (n *membership) drainBrick(m *machine, b *store) {
	s := n.s
	via := s.reachAny(s.faults.bricks)
	if via == nil {
		return
	}
	st := via.proc.state()
	number, known := b.number(m, st)
	if !known {
		return
	}
	srv := st.Node(m.id)
	on := !srv.Brick(number).Draining
	others := slices.ContainsFunc(srv.AllBricks(), func(o layout.Brick) bool { return o.Number != number && !o.Draining })
	switch {
	case !on && number != 0 && len(st.PartsOn(m.id, number)) == 0:
		b.removed = true
		s.command(via, meta.Command(&metapb.RemoveBrick{Node: srv.Name, Brick: number}))
	case !on || others:
		s.report.Counts.Drains++
		s.command(via, meta.Command(&metapb.DrainBrick{Node: srv.Name, Brick: number, Off: !on}))
	}
}

// unplug takes the drives of removed bricks out of a machine.
func (n *membership) unplug(m *machine, st *meta.State) {
	m.more = slices.DeleteFunc(slices.Clone(m.more), func(b *store) bool {
		_, known := b.number(m, st)
		return b.removed && !known
	})
}

// loseBrick removes one of the victim's bricks other than the first, or replaces it by an empty one. It waits
// until all of the victim's data exists elsewhere.
func (n *nemesis) loseBrick() {
	m, rng := n.s.machine(n.victim), n.bricks
	if !m.alive() || len(m.more) == 0 || !n.spare() {
		n.later(n.s.scaled(200*time.Millisecond), n.loseBrick)
		return
	}
	n.s.report.Counts.LostBricks++
	at := rng.IntN(len(m.more))
	b := m.more[at]
	m.kill("for a brick to be taken away")
	if rng.IntN(2) == 0 {
		n.s.tracef("faults: brick %s of %d is taken away", b.path, m.id)
		m.more = slices.Delete(slices.Clone(m.more), at, at+1)
	} else {
		n.s.tracef("faults: an empty brick takes the place of %s of %d", b.path, m.id)
		m.more[at] = newStore(m, b.path, b.rng)
		m.more[at].blank = true
	}
	m.start()
	n.later(between(rng, 0, n.s.cfg.Faulty), n.loseBrick)
}
