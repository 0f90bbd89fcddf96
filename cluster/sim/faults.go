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

// These are the kinds of faults. Some are really normal operations that run concurrently with the faults:
// Revoke, Resize, Churn, Members, Drain, Balance, Snapshots, Scrubs, Hosts, References and Schedules.
const (
	PowerOff   Faults = 1 << iota // a machine loses power, between or in the middle of writes
	Kill                          // kill -9 of a process
	PowerCut                      // all machines lose power simultaneously
	Pause                         // SIGSTOP and SIGCONT; the longest pauses outlast a lease
	Reset                         // a connection is lost, with all messages in flight
	Cut                           // a partition between two machines
	CutOneWay                     // a partition in one direction only
	CutData                       // a partition that lets raft messages pass
	Isolate                       // a machine is partitioned from all others
	SlowEdge                      // messages take tens of milliseconds or more
	SlowDisk                      // drive operations take up to 100 ms
	LossyRaft                     // some raft messages are lost, or all of one machine's
	ClockJump                     // CLOCK_REALTIME jumps
	Refuse                        // a write or sync fails with EIO, in a brick or in the node's directory
	Revoke                        // PREEMPT and LOGICAL UNIT RESET while commands are in flight
	Resize                        // the disk grows and shrinks, but never below the part in use
	Churn                         // other disks are created and deleted
	Rot                           // the victim (see nemesis) suffers bit flips, lost and misdirected writes, and unreadable sectors
	DeadDisk                      // the victim's brick dies, and is replaced by an empty one
	MapError                      // Pebble can't write or read the files of a brick's map
	Members                       // machines join and are removed
	RotJournal                    // like Rot, but in the victim's journal, and also in its superblock while the machine is down
	Drain                         // a machine is drained, and perhaps accepts data again
	Balance                       // automatic rebalancing is turned off and on
	Lost                          // a machine is down for so long that its data is rebuilt elsewhere
	Bricks                        // machines have several bricks, which are individually slow, full, stalled, failing, missing or new
	LoseBrick                     // a brick of the victim other than its first is removed, or replaced by an empty one
	Snapshots                     // snapshots of the disk are taken
	Scrubs                        // all data is scrubbed repeatedly
	Hosts                         // clustered hosts preempt each other's reservation, and write heartbeats
	References                    // hosts copy by map, which creates references to a snapshot instead of copying data
	Schedules                     // a schedule takes snapshots, while all wall clocks skip minutes

	// Benign faults damage no durable data, so no number or combination of them may lose anything.
	Benign = PowerOff | Kill | PowerCut | Pause | Reset | Cut | CutOneWay | CutData | Isolate | SlowEdge | SlowDisk |
		LossyRaft | ClockJump | Refuse | Revoke | Resize | Churn | MapError | Members | Drain | Balance | Lost | Bricks |
		Snapshots | Scrubs | Hosts | References
)

var faultNames = [...]string{
	"power-off", "kill", "power-cut", "pause", "reset", "cut", "cut-one-way", "cut-data", "isolate", "slow-edge", "slow-disk",
	"lossy-raft", "clock-jump", "refuse", "revoke", "resize", "churn", "rot", "dead-disk", "map-error", "members", "rot-journal",
	"drain", "balance", "lost", "bricks", "lose-brick", "snapshots", "scrubs", "hosts", "references", "schedules",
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

// harmful faults destroy data, and affect only the victim.
const harmful = Rot | DeadDisk | RotJournal | LoseBrick

// moving faults change the members of links.
const moving = Members | Drain | Lost

// nemesis injects faults. The faults that destroy data hit a single machine, called the victim. In a run that
// has a victim, no fault makes the other copies of the victim's data unavailable. A block therefore never
// suffers more failures than its scheme must survive.
type nemesis struct {
	s      *Sim
	rng    *rand.Rand
	kinds  []Faults
	pace   time.Duration // mean time between faults
	victim placement.NodeID
	spared map[placement.NodeID]bool // machines with other copies of the victim's data
	focus  *placement.LinkID         // if set, faults prefer its members
	next   *machine                  // if set, the preferred target of the next fault
	latent map[sector]bool           // unreadable blocks of the victim's brick
	decay  *rand.Rand                // for RotJournal
	looks  *rand.Rand                // for minor choices, such as which bricks are checked before a start
	bricks *rand.Rand                // for faults of single bricks
	over   bool
}

func newNemesis(s *Sim, faults Faults) *nemesis {
	n := &nemesis{s: s, rng: s.e.rng("faults"), decay: s.e.rng("decay"), looks: s.e.rng("looks"), bricks: s.e.rng("bricks"),
		spared: map[placement.NodeID]bool{}}
	for i := range faultNames {
		if k := Faults(1) << i; faults&k != 0 {
			n.kinds = append(n.kinds, k)
		}
	}
	n.pace = s.scaled([]time.Duration{400 * time.Millisecond, 1500 * time.Millisecond, 5 * time.Second}[n.rng.IntN(3)])
	if faults&^(Reset|SlowEdge|SlowDisk|LossyRaft|ClockJump|Revoke|Resize|Rot|Snapshots|Scrubs|Hosts|References) == 0 {
		n.pace /= 10 // the cluster recovers quickly from all of these
	} else if s.scheme.Seals() {
		n.pace *= 2 // sealing needs all machines up, and triggers further faults
	}
	return n
}

// choose picks the victim, once the disk has been placed. l is the link that all clients use, or nil.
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

// protect exempts the victim's neighbours from faults, so that each of the victim's links always has an
// available member. If a link has three copies, its third member may still fail. In a run in which links
// move, any machine may become a member of the victim's links, so nemesis.target picks only the victim.
func (n *nemesis) protect() {
	ring := n.s.gmap().Ring
	v := slices.Index(ring, n.victim)
	n.spared[ring[(v+1)%len(ring)]] = true
	n.spared[ring[(v+len(ring)-1)%len(ring)]] = true
}

// moves reports whether links change their members in this run. They also do if a node gains or loses a brick, because
// that changes its share of the data, and if a brick changes its class.
func (n *nemesis) moves() bool {
	return n.s.classes.on() || slices.ContainsFunc(n.kinds, func(k Faults) bool { return k&(moving|Bricks) != 0 })
}

// run injects faults up to the time until.
func (n *nemesis) run(until time.Duration) {
	if n.s.e.now >= until || n.over || n.s.failed() {
		return
	}
	n.one()
	n.s.e.after(between(n.rng, n.pace/4, n.pace*2), nil, nil, func() { n.run(until) })
}

func (n *nemesis) has(k Faults) bool { return slices.Contains(n.kinds, k) }

// target picks a machine for a fault.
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

// long picks the duration of a fault: often less than a lease, sometimes much more.
func (n *nemesis) long() time.Duration {
	return n.s.scaled(between(n.rng, 0, []time.Duration{200 * time.Millisecond, 2 * time.Second, 4 * time.Second, 15 * time.Second}[n.rng.IntN(4)]))
}

func (n *nemesis) one() {
	if len(n.kinds) == 0 {
		return
	}
	k := n.kinds[n.rng.IntN(len(n.kinds))]
	if k&(harmful|Revoke|Lost|Snapshots|Scrubs|Hosts|References) != 0 {
		return // these schedule themselves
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

// network injects a fault between two machines, or between one and all others.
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
		if n.looks.IntN(2) == 0 { // drop all its raft messages, so that it serves until its lease expires without learning of any change
			heal = n.each(a, func(way *edge) { way.lossy = 1 })
		}
	}
	n.later(n.long(), heal)
}

// each applies do to all edges from and to a machine, and returns a function that heals them.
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

// later schedules the end of a fault.
func (n *nemesis) later(d time.Duration, heal func()) {
	n.s.e.after(d, nil, nil, func() {
		if !n.over {
			heal()
		}
	})
}

// heal ends all faults permanently, so that every machine runs and reaches all others.
func (n *nemesis) heal() {
	n.over = true
	s := n.s
	s.tracef("faults: all healed")
	if s.outages.on() {
		s.outages.heal()
	}
	for _, m := range s.machines {
		m.lostUntil = 0
		m.speed = [2]time.Duration{diskFast, diskSlow}
		for _, d := range m.disks() {
			d.crashIn, d.refuse, d.full, d.trouble = 0, false, false, nil
		}
		for _, b := range m.bricks() {
			b.speed, b.busyUntil = [2]time.Duration{}, 0
			if !m.alive() { // otherwise the brick would be missing at a start after the faults
				b.away = nil
			}
		}
		switch {
		case m.node.hurt || slices.ContainsFunc(m.bricks(), func(b *store) bool { return b.hurt || b.mapFault.hurt() }):
			m.kill("for its disk has failed it")
		case m.alive() && len(m.more) > 0 && (!m.up() || !m.servesAll()): // a brick that could not be opened needs a restart
			m.kill("for all its bricks are well again")
		case n.rots(m) && m.up() && !m.servesAll(): // a brick whose last writes were unreadable at the start asks for a restart
			m.kill("for its drive can be read again")
		case m.id == n.victim && n.has(RotJournal): // a restart exposes corruption in the journal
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
