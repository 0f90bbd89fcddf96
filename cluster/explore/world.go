package explore

import (
	"petal/cluster/link"
	"petal/placement"
)

// These constants bound the model's arrays. The search skips any move that would exceed a bound, so the
// bounds are generous.
const (
	maxMembers = placement.MaxSlots // nodes, and slots
	maxPairs   = maxMembers * (maxMembers - 1) / 2
	maxBlocks  = 2
	maxWrites  = 3
	maxLog     = 14
	maxRecs    = 6
	maxTodo    = 10
	maxQueue   = 8
	maxVers    = 12
)

// world models a small cluster around one link. The members' state machines are not part of a world, because the search
// runs the real link.Machine for them. A world contains no pointers, so assignment makes a deep copy.
type world struct {
	log       [maxLog]entry // the committed raft log
	nlog      uint8
	rejoin    struct{ member, ver uint8 } // a pending proposal; ver is 0 if there is none
	filling   placement.Members           // according to raft: members in sync with missing blocks
	coming    placement.Members           // according to raft: members that were never complete
	nodes     [maxMembers]node
	q         [maxMembers][maxMembers]queue // q[from][to]
	net       [maxPairs]netState            // see pairOf
	wst       [maxWrites]uint8              // state of each write: wNew, wTaken or wDone
	mon       [maxBlocks]uint32             // the monitor's states, by block
	bar       uint8                         // state of the barrier: barUnasked, barAgreed or barAnswered
	corrupted uint8                         // 1 + the node whose lost record has not been restored yet, or 0
	used      Budget                        // the budget spent so far
}

// entry is one command of the raft log.
type entry struct {
	kind   uint8 // entryConfig, entryVVer or entryFence
	ver    uint8
	insync placement.Members
	blank  placement.Members
	head   uint8
	who    [maxMembers]uint8 // 1 + the node in each slot, or 0 for an empty slot
}

// slot returns a node's slot, or false if it has none.
func (e *entry) slot(x int) (placement.Member, bool) {
	for i, who := range e.who {
		if int(who) == x+1 {
			return placement.Member(i), true
		}
	}
	return 0, false
}

// member returns a node's slot and whether it is in sync.
func (e entry) member(x int) (m placement.Member, in bool) {
	m, ok := e.slot(x)
	return m, ok && e.insync.Has(m)
}

func (e *entry) slots() (s placement.Members) {
	for i, who := range e.who {
		if who != 0 {
			s = s.With(placement.Member(i))
		}
	}
	return s
}

const (
	entryConfig = iota + 1
	entryVVer   // the nexus of write 0 is preempted
	entryFence  // the member whose slot is in the field head must stop serving under version ver
)

const (
	wNew   = iota
	wTaken // admitted by a head
	wDone  // answered
)

const (
	barUnasked = iota
	barAgreed
	barAnswered
)

// node holds a node's brick and its volatile state, except for the link's state machine.
type node struct {
	up         bool
	dead       bool  // permanently lost
	slot       uint8 // 1 + the slot of its state machine, or 0 if it has none
	leased     bool  // has a lease, whose end the leader must wait for
	raft       bool  // connected to raft
	vv         bool  // has applied entryVVer
	fenced     uint8
	applied    uint8                       // number of log entries applied
	syncPoints [maxBlocks]pendingSyncPoint // per bucket
	fetch      fetched
	listing    listing
	trust      struct{ bound, session uint8 } // another member's attempt to rejoin: this node's resync bound when it began, and its session
	brick      brick
}

// pendingSyncPoint is a sync point that is about to be sent (EffectSendSyncPoint).
type pendingSyncPoint struct {
	on               bool
	to, ver, session uint8
	marks            uint8 // blocks
	stamp, common    stamp
}

// fetched is a block in flight to a member that is missing it.
type fetched struct {
	on              bool
	block, val, ver uint8
}

// netState is the state of the ordered connection of a pair of members.
type netState uint8

const (
	netUp    netState = iota
	netDying          // one end has crashed; packets that it sent may still arrive
	netDown
)

func pairOf(a, b int) int {
	a, b = min(a, b), max(a, b)
	return b*(b-1)/2 + a
}

// queue holds the packets in flight from one node to another.
type queue struct {
	n uint8
	m [maxQueue]packet
}

// packet is a link.Msg with the data that package replica would add.
type packet struct {
	kind        link.MsgKind
	ver, bucket uint8
	stamp       stamp
	prev        stamp
	committed   stamp
	excluded    placement.Members
	session     uint8
	first, last bool
	list        [maxBlocks]listed
	nlist       uint8
	write, val  uint8             // Replicate, Recover: ID of the write and the resulting block value
	marks       uint8             // SyncPoint: blocks
	others      [maxMembers]uint8 // SyncPoint: blocks that others lack
	history     commitHistory     // SyncPoint
}

type listed struct {
	bucket uint8
	stamp  stamp
}

// stamp is a placement.Stamp in two bytes.
type stamp struct{ ver, seq uint8 }

func (s stamp) wide() placement.Stamp {
	return placement.Stamp{Ver: uint64(s.ver), Seq: uint64(s.seq)}
}
func small(s placement.Stamp) stamp { return stamp{uint8(s.Ver), uint8(s.Seq)} }
func (s stamp) before(t stamp) bool { return s.ver < t.ver || s.ver == t.ver && s.seq < t.seq }
func (s stamp) atMost(t stamp) bool { return !t.before(s) }

func (s *stamp) advance(to stamp) {
	if s.before(to) {
		*s = to
	}
}

// current returns the latest committed configuration.
func (w *world) current() entry {
	for i := int(w.nlog) - 1; ; i-- {
		if w.log[i].kind == entryConfig {
			return w.log[i]
		}
	}
}

// agree appends a command to the log. It returns false if the log is full.
func (w *world) agree(e entry) bool {
	if w.nlog == maxLog {
		return false
	}
	w.log[w.nlog] = e
	w.nlog++
	return true
}

// reconfigure commits a new set of members in sync and a new head.
func (w *world) reconfigure(insync placement.Members, head int, k *Case) bool {
	c := w.current()
	c.insync, c.head = insync, uint8(head)
	return w.change(c, k)
}

// change commits c under a new version.
func (w *world) change(c entry, k *Case) bool {
	if c.ver >= k.MaxVer {
		return false
	}
	if k.Broken&BlankOnce != 0 {
		c.blank &^= w.current().blank
	}
	c.ver++
	c.blank &^= c.insync
	w.filling &= c.insync
	return w.agree(c)
}

func config(e entry) placement.Config {
	return placement.Config{Ver: uint64(e.ver), InSync: e.insync, Head: placement.Member(e.head), Slots: e.slots(), Blank: e.blank}
}

// view returns the configuration that a node has applied.
func (w *world) view(x int) *entry {
	for i := int(w.nodes[x].applied) - 1; i >= 0; i-- {
		if w.log[i].kind == entryConfig {
			return &w.log[i]
		}
	}
	return &entry{}
}
