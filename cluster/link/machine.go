package link

import (
	"fmt"
	"time"

	"petal/cluster/invariants"
	"petal/placement"
)

// State is the state of a member in its link.
//
//	        in sync                               out of sync
//	Idle ------------> Settling <---------.  ,-----------------> Leaving <---.
//	                      |  ^            |  |                      |        |
//	  all records and the |  | a new ver  | rejoined     all records|        | a new ver, or the
//	  ver are durable     v  |            |              are durable v        | head asks again
//	                    Opening           '------------------------ Out -----'
//	 the union is durable |
//	 everywhere (R10)     v
//	                     Open
//
// Settling, Opening and Open change to Closed when the lease ends, the member is fenced or the brick fails. A
// member stays Closed until the link has a new version ("ver" in the diagram). The "union" is the set of
// records that are durable on any member in sync.
type State uint8

const (
	Idle     State = iota // no configuration yet
	Settling              // in sync under a new link version; waits for its brick to finish the work of the old one
	Opening               // exchanges records with the other members (R10)
	Open                  // admits writes and serves reads, under a lease
	Closed                // waits for a new link version
	Leaving               // out of sync; waits for its brick to finish outstanding work
	Out                   // out of sync; asks to rejoin
)

var stateNames = [...]string{Idle: "idle", Settling: "settling", Opening: "opening", Open: "open", Closed: "closed", Leaving: "leaving", Out: "out"}

func (s State) String() string { return name(stateNames[:], uint8(s), "state") }

// edges lists the legal transitions: bit t of edges[s] allows the change from s to t.
var edges = [...]uint8{
	Idle:     1<<Settling | 1<<Leaving,
	Settling: 1<<Settling | 1<<Opening | 1<<Closed | 1<<Leaving,
	Opening:  1<<Settling | 1<<Open | 1<<Closed | 1<<Leaving,
	Open:     1<<Settling | 1<<Closed | 1<<Leaving,
	Closed:   1<<Settling | 1<<Leaving,
	Leaving:  1<<Settling | 1<<Leaving | 1<<Out,
	Out:      1<<Settling | 1<<Leaving,
}

// Options configure a Machine.
type Options struct {
	Self      placement.Member
	Copies    int           // number of members if the Config has no Slots, 1 to placement.MaxSlots
	Admission time.Duration // the head admits writes only while at least this much of its lease remains (R5)
	Complain  time.Duration // the head complains about a member that has not acknowledged for this long
	Window    int           // maximum number of records in flight; 0 means DefaultWindow
	Fault     Fault         // rules to break; for tests only
}

// SetIntervals replaces Options.Admission and Options.Complain of m, which change with the cluster's time scale.
func (m *Machine) SetIntervals(admission, complain time.Duration) {
	m.o.Admission, m.o.Complain = admission, complain
}

// DefaultWindow is the default limit on a head's records in flight.
const DefaultWindow = 1 << 16

// Machine is the state machine of one member of one link. It is not safe for concurrent use. The shell must
// protect it with a mutex. After Admit or Accept has returned Take, the shell must keep holding that mutex
// until it has passed EventAppended to Step.
type Machine struct {
	o     Options
	all   placement.Members // slots that have a member
	state State
	cfg   placement.Config
	grant lease
	cause Cause             // reason for the state Closed
	up    placement.Members // members whose ordered connection is up

	recordedVer uint64 // link version that the brick has stored (R14)
	undurable   int    // records accepted but not yet durable
	marking     int    // number of EffectMark in flight
	discarding  int    // number of EffectDiscard in flight
	storing     int    // number of sync points whose last part is being stored
	dropping    int    // number of EffectDropMarks in flight
	failed      bool   // the brick failed to store a record; the member cannot rejoin before EventRepaired

	open           opening
	join           joining           // head: the member that is rejoining
	lastInSync     placement.Members // members that were in sync when this member last opened the link
	knownAbsent    placement.Members // members out of sync for which bucket.have is valid
	session        uint64            // out of sync: number of the current attempt to rejoin
	syncPointsDone bool              // out of sync: every bucket that was ever written has a sync point from this attempt
	wait           [placement.MaxSlots]waiting

	pages   []*page
	pending []pendingRecord
	free    int32 // first free entry of pending, +1
	used    int   // number of entries of pending in use

	committedQueue []placement.Bucket // buckets with commits that have not been announced to the other members
	entries        []Entry            // backing array of the Msg.List fields in the effects that Step returns
	out            []Effect
	checks         int // number of calls of check
}

// waiting tracks the progress of one member, as seen by the head.
type waiting struct {
	records int           // number of unacknowledged records
	since   time.Duration // time of the last progress
}

// New returns the Machine of a member that has no configuration yet. The caller restores the buckets with
// Restore, and then passes events to Step.
func New(o Options) *Machine {
	if o.Copies < 1 || o.Copies > placement.MaxSlots || o.Self >= placement.MaxSlots {
		panic(fmt.Sprintf("link: invalid options: member %d, %d copies", o.Self, o.Copies))
	}
	if o.Window == 0 {
		o.Window = DefaultWindow
	}
	return &Machine{o: o, all: placement.MembersOf(o.Copies)}
}

// Restore loads the state of a bucket after a restart: the last committed stamp, and the prepared records in
// stamp order. All calls must precede the first event. Restore keeps the prepared records up to the first gap
// in their stamps, and returns their number. The shell discards the rest, which is safe because a record
// after a gap has never been acknowledged (R3).
func (m *Machine) Restore(b placement.Bucket, committed placement.Stamp, prepared []Record) int {
	if m.state != Idle {
		panic("link: Restore called in state " + m.state.String())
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

// follows reports whether stamp t may directly follow s, that is, whether t has the next number in the same
// link version or is the first stamp of a later version.
func follows(s, t placement.Stamp) bool {
	if s.Ver == t.Ver {
		return t.Seq == s.Seq+1
	}
	return t.Ver > s.Ver && t.Seq == 1
}

func (m *Machine) State() State { return m.state }

// Config returns the current configuration, or the zero Config if there is none yet.
func (m *Machine) Config() placement.Config { return m.cfg }

// Head reports whether this member is in sync and the link's head.
func (m *Machine) Head() bool { return m.inSync() && m.cfg.Head == m.o.Self }

func (m *Machine) inSync() bool { return m.cfg.InSync.Has(m.o.Self) }

// alone reports whether this member is the only one in sync (R7).
func (m *Machine) alone() bool { return m.cfg.InSync == placement.Members(0).With(m.o.Self) }

// others returns the other members in sync.
func (m *Machine) others() placement.Members { return m.cfg.InSync.Without(m.o.Self) }

// absent returns the members out of sync.
func (m *Machine) absent() placement.Members { return m.all &^ m.cfg.InSync }

// slotsOf returns the occupied slots of a configuration.
func (m *Machine) slotsOf(c placement.Config) placement.Members {
	if c.Slots != 0 {
		return c.Slots
	}
	return placement.MembersOf(m.o.Copies)
}

// become changes the state. It panics if edges does not allow the change.
func (m *Machine) become(s State) {
	if edges[m.state]>>s&1 == 0 {
		panic(fmt.Sprintf("link: illegal transition from %s to %s", m.state, s))
	}
	m.state = s
}

// Step handles one event at time now and returns the effects that the shell must perform, in order. The slice
// and the lists in it are valid until the next Step.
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
	if invariants.Enabled {
		m.check()
	}
	return m.out
}

// apply handles EventConfig. If the configuration is not newer than the current one, only the applied raft
// index advances.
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

// dropVoidMarks drops the marks that a new configuration makes obsolete (R9). This member neither opens nor
// asks to rejoin until they are durably dropped. Three kinds of marks are obsolete:
//
//   - Marks for members in sync, because these members keep their own list of missing blocks. Otherwise a
//     member that rejoins after its next absence could be asked to copy the same blocks again.
//   - All marks, if this member is out of sync, because it stops seeing the link's writes. The head sends
//     current marks when this member rejoins.
//   - Marks for members that have left the link.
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

// emitClosed notifies the shell that this member has stopped serving, if it was Open.
func (m *Machine) emitClosed(c Cause) {
	if m.state == Open {
		m.emit(Effect{Kind: EffectClosed, Ver: m.cfg.Ver, Cause: c})
	}
}

// closeFor stops a member in sync from serving until the link has a new version.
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

// settle leaves the state Settling or Leaving once the brick has no outstanding work for this link.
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
