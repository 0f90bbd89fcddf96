package sim

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"petal/placement"
)

// Faults is a set of kinds of faults.
type Faults uint32

// The kinds.
const (
	PowerOff   Faults = 1 << iota // a machine loses power, between or in the middle of writes
	Kill                          // kill -9 of a process
	PowerCut                      // all machines lose power at once
	Pause                         // SIGSTOP, SIGCONT; the longest outlast a lease
	Reset                         // a connection is lost with all that is under way
	Cut                           // two machines can't reach each other
	CutOneWay                     // one can't reach another, but the other can
	CutData                       // the same, but the raft class passes
	Isolate                       // a machine can't reach anybody
	SlowEdge                      // messages take tens of milliseconds and more
	SlowDisk                      // so do disks
	LossyRaft                     // part of the raft class vanishes, or all of a machine's
	ClockJump                     // CLOCK_REALTIME jumps
	Refuse                        // a write or sync fails with EIO, of the brick or of the node's own directory
	Revoke                        // not a fault: PREEMPT and LOGICAL UNIT RESET, while commands are in flight
	Resize                        // nor this: the disk grows and shrinks, but for what is in use
	Churn                         // nor this: other disks come and go
	Rot                           // bits of the victim's brick flip, writes to it are lost or go elsewhere, sectors can't be read
	DeadDisk                      // the victim's brick dies, and an empty one takes its place
	MapError                      // Pebble can't write or read the files of a brick's map
	Members                       // not a fault: machines join and are removed
	RotJournal                    // as Rot, of the victim's journal; and bits flip there and in the superblock while it is off
	Drain                         // not a fault: a machine's data moves to the others, perhaps back again
	Balance                       // nor this: it is switched off and on that all have their share
	Lost                          // a machine is off for so long that its data lies elsewhere when it comes back
	Bricks                        // machines have several bricks; each by itself is slow, full, stands still, fails, is missing at a start, comes new
	LoseBrick                     // one of the victim's further bricks is taken away, or an empty one takes its place
	Snapshots                     // not a fault: snapshots of the disk are made
	Scrubs                        // nor this: everything is scrubbed, again and again
	Hosts                         // nor this: clustered hosts take a reservation from each other, and write heartbeats
	References                    // nor this: hosts copy by map
	Schedules                     // nor this: a schedule takes snapshots, while all wall clocks skip minutes

	// Benign faults harm no durable byte: any number of them, anywhere, at any
	// time must not lose anything.
	Benign = PowerOff | Kill | PowerCut | Pause | Reset | Cut | CutOneWay | CutData | Isolate | SlowEdge | SlowDisk | LossyRaft | ClockJump | Refuse | Revoke | Resize | Churn | MapError | Members | Drain | Balance | Lost | Bricks | Snapshots | Scrubs | Hosts | References
)

var faultNames = [...]string{
	"power-off", "kill", "power-cut", "pause", "reset", "cut", "cut-one-way", "cut-data", "isolate", "slow-edge", "slow-disk", "lossy-raft", "clock-jump", "refuse", "revoke", "resize", "churn", "rot", "dead-disk", "map-error", "members", "rot-journal", "drain", "balance", "lost", "bricks", "lose-brick", "snapshots", "scrubs", "hosts", "references", "schedules",
}

func (f Faults) String() string {
	var names []string
	for i, name := range faultNames {
		if f>>i&1 != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

// harmful ones destroy data, at the victim only.
const harmful = Rot | DeadDisk | RotJournal | LoseBrick

// moving ones have links change their members.
const moving = Members | Drain | Lost

// nemesis brings faults about. It keeps a budget: what destroys data happens at
// one victim only, and while that is possible nothing takes away the other
// copies of what the victim holds. So a block never suffers more than its
// scheme must survive.
type nemesis struct {
	s      *Sim
	rng    *rand.Rand
	kinds  []Faults
	pace   time.Duration // mean time between faults
	victim placement.NodeID
	spared map[placement.NodeID]bool // holds other copies of what the victim holds
	focus  *placement.LinkID         // faults prefer its members; nil: nobody
	next   *machine                  // the next fault prefers it to those
	latent map[sector]bool           // blocks of the victim's brick that can't be read
	decay  *rand.Rand                // of RotJournal
	looks  *rand.Rand                // which bricks are checked before a start
	bricks *rand.Rand                // of what happens to one of several
	over   bool
}

func newNemesis(s *Sim, faults Faults) *nemesis {
	n := &nemesis{s: s, rng: s.e.rng("faults"), decay: s.e.rng("decay"), looks: s.e.rng("looks"), bricks: s.e.rng("bricks"), spared: map[placement.NodeID]bool{}}
	for i := range faultNames {
		if k := Faults(1) << i; faults&k != 0 {
			n.kinds = append(n.kinds, k)
		}
	}
	n.pace = s.scaled([]time.Duration{400 * time.Millisecond, 1500 * time.Millisecond, 5 * time.Second}[n.rng.IntN(3)])
	if faults&^(Reset|SlowEdge|SlowDisk|LossyRaft|ClockJump|Revoke|Resize|Rot|Snapshots|Scrubs|Hosts|References) == 0 {
		n.pace /= 10 // nothing that it takes long to come back from
	} else if s.scheme.Seals() {
		n.pace *= 2 // nothing is sealed while a machine is away, and sealing brings faults of its own
	}
	return n
}

// choose names the victim, once it is known who holds what, and prefers the
// members of the link that all clients work on, if there is one.
func (n *nemesis) choose(l *placement.LinkID) {
	n.focus = l
	ring := n.s.gmap().Ring
	if n.has(Lost) {
		n.later(between(n.rng, 0, n.s.scaled(20*time.Second)), n.s.guests.lose)
	}
	for _, k := range n.kinds {
		if k&harmful == 0 {
			continue
		}
		if n.victim == 0 {
			n.victim = ring[n.rng.IntN(len(ring))]
			n.s.tracef("faults: the victim is %d", n.victim)
		}
		n.protect()
		switch k {
		case Rot, RotJournal:
			n.rot()
		case DeadDisk:
			n.later(between(n.rng, 0, n.s.cfg.Faulty), n.diskDies)
		case LoseBrick:
			n.later(between(n.bricks, 0, n.s.cfg.Faulty), n.loseBrick)
		}
	}
}

// protect names whom no fault may harm, so that each link of the victim has a member
// that is always there. Of three copies that is one; the third may be out, too.
// Where links move, anybody may come to be that member, so only the victim is harmed.
func (n *nemesis) protect() {
	ring := n.s.gmap().Ring
	v := slices.Index(ring, n.victim)
	n.spared[ring[(v+1)%len(ring)]] = true
	n.spared[ring[(v+len(ring)-1)%len(ring)]] = true
}

// moves reports whether links change their members in this run.
func (n *nemesis) moves() bool {
	return slices.ContainsFunc(n.kinds, func(k Faults) bool { return k&moving != 0 })
}

// run plans faults until the time has come.
func (n *nemesis) run(until time.Duration) {
	if n.s.e.now >= until || n.over || n.s.failed() {
		return
	}
	n.one()
	n.s.e.after(between(n.rng, n.pace/4, n.pace*2), nil, nil, func() { n.run(until) })
}

func (n *nemesis) has(k Faults) bool { return slices.Contains(n.kinds, k) }

// target draws a machine that may be harmed.
func (n *nemesis) target() *machine {
	for {
		m := n.s.machines[n.rng.IntN(len(n.s.machines))]
		if n.focus != nil && n.rng.IntN(4) > 0 {
			members := n.s.guests.newest.LinkNodes(*n.focus)
			if len(members) == 0 { // the disk has switched to another gmap
				continue
			}
			if id := members[n.rng.IntN(len(members))]; id != 0 {
				m = n.s.machine(id)
			}
		}
		if n.next != nil {
			m, n.next = n.next, nil
		}
		if !n.spared[m.id] && !m.gone && (m.id == n.victim || n.victim == 0 || !n.moves()) {
			return m
		}
	}
}

// long draws how long something lasts: mostly less than a lease, sometimes much
// more.
func (n *nemesis) long() time.Duration {
	return n.s.scaled(between(n.rng, 0, []time.Duration{200 * time.Millisecond, 2 * time.Second, 4 * time.Second, 15 * time.Second}[n.rng.IntN(4)]))
}

func (n *nemesis) one() {
	if len(n.kinds) == 0 {
		return
	}
	k := n.kinds[n.rng.IntN(len(n.kinds))]
	if k&(harmful|Revoke|Lost|Snapshots|Scrubs|Hosts|References) != 0 {
		return // of their own accord
	}
	c := &n.s.report.Counts
	switch k {
	case PowerOff, Kill:
		m := n.target()
		switch {
		case k == Kill:
			c.Kills++
			m.kill("by chance")
		case n.rng.IntN(2) == 0:
			c.Crashes++
			m.powerOffSoon()
		default:
			c.Crashes++
			m.powerOff("")
		}
		n.later(n.long(), m.start)
	case PowerCut:
		if len(n.spared) > 0 || n.rng.IntN(4) != 0 {
			return
		}
		c.PowerCuts++
		for _, m := range n.s.machines {
			m.powerOff("with all others")
			n.later(n.long()/4, m.start)
		}
	case Pause:
		c.Pauses++
		n.target().pause(n.long())
	case ClockJump:
		m := n.target()
		m.clock.wall = m.clock.wall.Add(between(n.rng, -time.Hour, time.Hour))
	case SlowDisk:
		n.slowDisk()
	case Refuse:
		n.refuse()
	case Resize:
		n.s.resize(n.rng)
	case Churn:
		n.s.churn(n.rng)
	case MapError:
		n.mapFails()
	case Members:
		n.s.guests.one(n.over)
	case Drain:
		n.s.guests.drainSome()
	case Balance:
		n.s.guests.balance()
	case Bricks:
		n.brickFault()
	default:
		n.network(k)
	}
}

func (n *nemesis) slowDisk() {
	m := n.target()
	d := between(n.rng, time.Millisecond, 100*time.Millisecond)
	n.s.tracef("faults: disk of %d needs %v for %v", m.id, d, d)
	m.speed = [2]time.Duration{d / 2, d}
	n.later(n.long(), func() { m.speed = [2]time.Duration{diskFast, diskSlow} })
}

// network harms a way between two machines, or all of one.
func (n *nemesis) network(k Faults) {
	a := n.target()
	b := n.target()
	if a == b {
		return
	}
	net := n.s.net
	heal := func() { net.heal(a.id, b.id); net.heal(b.id, a.id) }
	n.s.tracef("faults: %v of %d and %d", k, a.id, b.id)
	n.s.report.Counts.Cuts++
	switch k {
	case Reset:
		n.s.report.Counts.Resets++
		net.reset(a.id, b.id)
		return
	case Cut, CutData:
		net.cut(a.id, b.id, k == Cut)
		net.cut(b.id, a.id, k == Cut)
	case CutOneWay:
		net.cut(a.id, b.id, n.rng.IntN(2) == 0)
	case Isolate:
		for _, o := range n.s.machines {
			if o != a {
				net.cut(a.id, o.id, true)
				net.cut(o.id, a.id, true)
			}
		}
		heal = func() {
			for _, o := range n.s.machines {
				net.heal(a.id, o.id)
				net.heal(o.id, a.id)
			}
		}
	case SlowEdge:
		net.edge(a.id, b.id).slow = n.s.scaled(between(n.rng, time.Millisecond, 1500*time.Millisecond))
	case LossyRaft:
		net.edge(a.id, b.id).lossy = n.rng.Float64()
		if n.looks.IntN(2) == 0 { // all of one machine's: it serves on until its lease ends, and learns nothing
			heal = n.each(a, func(way *edge) { way.lossy = 1 })
		}
	}
	n.later(n.long(), heal)
}

// each does something to all ways from and to a machine, and returns what heals them.
func (n *nemesis) each(a *machine, do func(*edge)) (heal func()) {
	all := func(f func(from, to placement.NodeID)) {
		for _, o := range n.s.machines {
			if o != a {
				f(a.id, o.id)
				f(o.id, a.id)
			}
		}
	}
	all(func(from, to placement.NodeID) { do(n.s.net.edge(from, to)) })
	return func() { all(n.s.net.heal) }
}

// later plans the end of a fault.
func (n *nemesis) later(d time.Duration, heal func()) {
	n.s.e.after(d, nil, nil, func() {
		if !n.over {
			heal()
		}
	})
}

// heal ends all faults for good: everything runs and reaches everything.
func (n *nemesis) heal() {
	n.over = true
	s := n.s
	s.tracef("faults: all healed")
	for _, m := range s.machines {
		m.lostUntil = 0
		m.speed = [2]time.Duration{diskFast, diskSlow}
		for _, d := range m.disks() {
			d.crashIn, d.refuse, d.full, d.trouble = 0, false, false, nil
		}
		for _, b := range m.bricks() {
			b.speed, b.busyUntil = [2]time.Duration{}, 0
		}
		switch {
		case m.node.hurt || slices.ContainsFunc(m.bricks(), func(b *store) bool { return b.hurt || b.mapFault.hurt() }):
			m.kill("for its disk has failed it")
		case m.alive() && len(m.more) > 0 && (!m.up() || !m.servesAll()): // what can't be opened once waits for the next start
			m.kill("for all its bricks are well again")
		case m.id == n.victim && n.has(RotJournal): // what has rotted shows
			m.kill("to come back from its journal")
		}
		m.pausedUntil = min(m.pausedUntil, s.e.now)
		for _, o := range s.machines {
			if o != m {
				s.net.heal(m.id, o.id)
			}
		}
		m.start()
	}
}
