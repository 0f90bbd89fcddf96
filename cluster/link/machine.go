package link

import (
	"fmt"
	"time"

	"petal/placement"
)

// State is where a member stands in its link.
//
//	        in sync                               out of sync
//	Idle ------------> Settling <---------.  ,-----------------> Leaving <---.
//	                      |  ^            |  |                      |        |
//	 all taken is durable,|  | a new ver  | rejoined       all taken|        | a new ver, or the
//	 the witness written  v  |            |               is durable v        | head asks again
//	                    Opening           '------------------------ Out -----'
//	 the union is durable |
//	 everywhere (R10)     v
//	                     Open      lease ended, fenced or brick failed: from Settling,
//	                               Opening and Open to Closed, from there only by a new ver
type State uint8

const (
	Idle     State = iota // no configuration yet
	Settling              // in sync under a new ver: waits until its own brick has finished the work of the old one
	Opening               // exchanges records with the other members (R10)
	Open                  // admits writes and serves reads, under a lease
	Closed                // waits for a new ver
	Leaving               // out of sync: waits until its own brick has finished
	Out                   // out of sync: requests to rejoin
)

var stateNames = [...]string{Idle: "idle", Settling: "settling", Opening: "opening", Open: "open", Closed: "closed", Leaving: "leaving", Out: "out"}

func (s State) String() string { return name(stateNames[:], uint8(s), "state") }

// edges are the legal changes of state: bit t of edges[s] allows the change from s to
// t.
var edges = [...]uint8{
	Idle:     1<<Settling | 1<<Leaving,
	Settling: 1<<Settling | 1<<Opening | 1<<Closed | 1<<Leaving,
	Opening:  1<<Settling | 1<<Open | 1<<Closed | 1<<Leaving,
	Open:     1<<Settling | 1<<Closed | 1<<Leaving,
	Closed:   1<<Settling | 1<<Leaving,
	Leaving:  1<<Settling | 1<<Leaving | 1<<Out,
	Out:      1<<Settling | 1<<Leaving,
}

// Options are what a machine must know from the start.
type Options struct {
	Self      placement.Member
	Copies    int           // members of the link while its Config has no Slots, 1 to placement.MaxSlots
	Admission time.Duration // the head admits no write when less than this is left of its lease (R5)
	Complain  time.Duration // the head complains of a member that has not acknowledged for this long
	Window    int           // records in flight at most; 0: DefaultWindow
	Fault     Fault         // rules to break; for tests only
}

// DefaultWindow is how many records of a link a head has in flight at most.
const DefaultWindow = 1 << 16

// Machine is one member's side of one link. It is not safe for concurrent use:
// the shell holds one mutex from a question to the Step that answers it.
type Machine struct {
	o     Options
	all   placement.Members // slots that have a member
	state State
	cfg   placement.Config
	grant lease
	cause Cause             // of Closed
	up    placement.Members // members whose ordered connection is up

	recordedVer uint64 // ver that the brick has stored (R14)
	undurable   int    // records taken but not yet durable
	marking     int    // EffectMark in flight
	discarding  int    // EffectDiscard in flight
	storing     int    // sync points whose last part is being stored
	dropping    int    // EffectDropMarks in flight
	failed      bool   // the brick failed a record: the member is not in sync again before EventRepaired

	open           opening
	join           joining           // head: the member that is rejoining
	lastInSync     placement.Members // members that were in sync when the machine opened last
	knownAbsent    placement.Members // members out of sync for which bucket.have is right
	session        uint64            // out of sync: the current attempt to rejoin
	syncPointsDone bool              // out of sync: in this attempt every bucket that was ever written to has its sync point
	wait           [placement.MaxSlots]waiting

	pages   []*page
	pending []pendingRecord
	free    int32 // first free entry of pending, +1
	used    int   // entries of pending in use

	committedQueue []placement.Bucket // buckets whose commits the other members have not been told of
	entries        []Entry            // memory of the lists in out
	out            []Effect
	checks         int // how often check was called
}

// waiting is the progress that the head sees in one member.
type waiting struct {
	records int           // taken, not acknowledged
	since   time.Duration // the last sign of progress
}

// New returns the machine of a member that has no configuration yet. The caller
// restores the buckets with Restore, and then passes events to Step.
func New(o Options) *Machine {
	if o.Copies < 1 || o.Copies > placement.MaxSlots || o.Self >= placement.MaxSlots {
		panic(fmt.Sprintf("link: member %d of %d", o.Self, o.Copies))
	}
	if o.Window == 0 {
		o.Window = DefaultWindow
	}
	return &Machine{o: o, all: placement.MembersOf(o.Copies)}
}

// Restore tells the machine what the brick holds of a bucket after a restart: the last
// committed stamp and the prepared records in order of their stamps. All calls must
// come before the first event. No member has acknowledged records behind a gap (R3):
// Restore returns how many of prepared it keeps, and the shell voids the rest.
func (m *Machine) Restore(b placement.Bucket, committed placement.Stamp, prepared []Record) int {
	if m.state != Idle {
		panic("link: Restore of a machine that is " + m.state.String())
	}
	bk := m.touch(b)
	bk.last, bk.committed = committed, committed
	bk.have[m.o.Self] = committed
	for i, r := range prepared {
		if !follows(bk.last, r.Stamp) {
			return i
		}
		m.push(bk, r)
		m.markDurable(bk, r.Stamp)
	}
	return len(prepared)
}

// follows reports whether a record t may come right after s: it has the next number of
// the same ver, or is the first of a later one.
func follows(s, t placement.Stamp) bool {
	if s.Ver == t.Ver {
		return t.Seq == s.Seq+1
	}
	return t.Ver > s.Ver && t.Seq == 1
}

// State returns the member's state.
func (m *Machine) State() State { return m.state }

// Config returns the configuration that the machine works under, or the zero Config if
// it has none.
func (m *Machine) Config() placement.Config { return m.cfg }

// Head reports whether this member is in sync and the link's head.
func (m *Machine) Head() bool { return m.inSync() && m.cfg.Head == m.o.Self }

func (m *Machine) inSync() bool { return m.cfg.InSync.Has(m.o.Self) }

// alone reports whether this member is the only one in sync (R7).
func (m *Machine) alone() bool { return m.cfg.InSync == placement.Members(0).With(m.o.Self) }

// others are the members in sync except this one.
func (m *Machine) others() placement.Members { return m.cfg.InSync.Without(m.o.Self) }

// absent are the members out of sync.
func (m *Machine) absent() placement.Members { return m.all &^ m.cfg.InSync }

// slotsOf are the slots of a configuration that have a member.
func (m *Machine) slotsOf(c placement.Config) placement.Members {
	if c.Slots != 0 {
		return c.Slots
	}
	return placement.MembersOf(m.o.Copies)
}

// become changes the state. It panics if edges does not allow the change.
func (m *Machine) become(s State) {
	if edges[m.state]>>s&1 == 0 {
		panic(fmt.Sprintf("link: %s to %s", m.state, s))
	}
	m.state = s
}

// Step takes one event at time now and returns the effects that the shell must carry
// out, in order. The slice and the lists in it are valid until the next Step.
func (m *Machine) Step(ev *Event, now time.Duration) []Effect {
	m.out, m.entries = m.out[:0], m.entries[:0]
	m.checkLapse(now)
	switch ev.Kind {
	case EventConfig:
		m.apply(ev.Config, ev.Index, now)
	case EventLease:
		m.granted(ev.Until, ev.Index, now)
	case EventFence:
		m.fence(ev.Ver)
	case EventUp:
		m.peerUp(ev.Member, now)
	case EventDown:
		m.peerDown(ev.Member, now)
	case EventAppended:
		m.appended(ev.Rec, ev.Committed, now)
	case EventDurable:
		m.durable(ev.Rec, ev.Failed, now)
	case EventMessage:
		m.receive(ev.Member, ev.Msg, now)
	case EventMarked:
		m.marked(ev.Rec, now)
	case EventDiscarded:
		m.discarded(ev.Rec)
	case EventVersionRecorded:
		m.recordedVer = max(m.recordedVer, ev.Ver)
		m.settle(now)
	case EventSyncPointSent:
		m.syncPointSent(ev.Member, ev.Bucket, ev.Session, now)
	case EventSyncPointStored:
		m.syncPointStored(ev.Bucket)
	case EventDropped:
		m.dropping--
		m.settle(now)
	case EventRepaired:
		m.repaired()
	case EventTick:
		m.tick(now)
	default:
		panic("link: " + ev.Kind.String())
	}
	m.check()
	return m.out
}

// apply takes a configuration. One that is not newer only moves the index that leases
// wait for.
func (m *Machine) apply(c placement.Config, index uint64, now time.Duration) {
	if c.Ver > m.cfg.Ver {
		m.emitClosed(CauseConfig)
		left := m.all &^ m.slotsOf(c)
		m.cfg, m.all = c, m.slotsOf(c)
		m.open = opening{}
		m.forgetJoin()
		m.clearFollowing()
		m.dropVoidMarks(left)
		if m.inSync() {
			m.become(Settling)
			m.emit(Effect{Kind: EffectRecordVersion, Ver: c.Ver, Solo: m.alone() && m.all.Len() > 1})
		} else {
			m.become(Leaving)
		}
		for i := range m.wait {
			m.wait[i].since = now
		}
	}
	m.applied(index, now)
	m.settle(now)
}

// dropVoidMarks drops the marks that a new configuration makes void (R9). A member in
// sync stores what it lacks as missing blocks of its own. If its marks were dropped
// here later than at the others, it could be told after its next absence to copy blocks
// that it has copied already. A member out of sync does not learn what happens: all
// that it knows of the others is void, until the head that lets it rejoin sends it
// again. The machine neither opens nor requests to rejoin before the marks are durably
// dropped. Marks for members that have left the link are of no use.
func (m *Machine) dropVoidMarks(left placement.Members) {
	void := m.others() | left
	if !m.inSync() {
		void = (m.all | left).Without(m.o.Self)
	}
	for k := void; k != 0; k = k.Without(k.First()) {
		m.dropMarks(k.First(), m.cfg.Ver)
	}
	if m.broken(FaultKeepKnown) {
		return
	}
	m.knownAbsent &^= void
	if !m.inSync() {
		m.lastInSync = 0
	}
}

func (m *Machine) dropMarks(of placement.Member, ver uint64) {
	m.dropping++
	m.emit(Effect{Kind: EffectDropMarks, Member: of, Ver: ver})
}

// emitClosed tells the shell that the machine has stopped serving, if it was open.
func (m *Machine) emitClosed(c Cause) {
	if m.state == Open {
		m.emit(Effect{Kind: EffectClosed, Ver: m.cfg.Ver, Cause: c})
	}
}

// closeFor stops a machine that is in sync until there is a new ver.
func (m *Machine) closeFor(c Cause) {
	switch m.state {
	case Settling, Opening, Open:
		m.emitClosed(c)
		m.become(Closed)
		m.cause = c
	case Closed:
		m.cause = max(m.cause, c)
	}
}

func (m *Machine) fence(ver uint64) {
	if ver != m.cfg.Ver {
		return
	}
	m.closeFor(CauseFenced)
	m.propose(ProposeFenced, m.o.Self)
}

// settle ends the states Settling and Leaving, once the brick has no work of this link
// left.
func (m *Machine) settle(now time.Duration) {
	if m.undurable != 0 || m.storing != 0 || m.discarding != 0 || m.dropping != 0 {
		return
	}
	switch m.state {
	case Settling:
		if m.recordedVer >= m.cfg.Ver && m.marking == 0 {
			m.become(Opening)
			m.beginOpening(now)
		}
	case Leaving:
		m.leave()
	}
}

func (m *Machine) emit(e Effect) { m.out = append(m.out, e) }

func (m *Machine) send(to placement.Member, msg Msg) {
	if m.up.Has(to) {
		msg.Ver = m.cfg.Ver
		m.out = append(m.out, Effect{Kind: EffectSend, Member: to, Msg: msg})
	}
}

func (m *Machine) propose(what Proposal, about placement.Member) {
	m.emit(Effect{Kind: EffectPropose, What: what, Member: about, Ver: m.cfg.Ver})
}
