package explore

import (
	"petal/cluster/link"
	"petal/placement"
)

// Bounds of the model's arrays. A move that would exceed one is not made: the
// case is then complete only within the bound, so they are generous.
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

// world is a whole small cluster around one link, but for the machines, which
// are the real ones. It has no pointers, so a copy of it is a copy.
type world struct {
	log     [maxLog]entry // what raft agreed upon
	nlog    uint8
	rejoin  struct{ member, ver uint8 } // a proposal on its way to raft; ver 0: none
	filling placement.Members           // as agreed: in sync, and miss blocks
	coming  placement.Members           // as agreed: were never whole
	srv     [maxMembers]server
	q       [maxMembers][maxMembers]queue // q[from][to]
	net     [maxPairs]netState            // see pairOf
	wst     [maxWrites]uint8              // wNew...
	mon     [maxBlocks]uint32             // the monitor
	bar     uint8                         // barUnasked...
	rotten  uint8                         // member + 1 whose lost record is not made good yet
	used    Budget                        // what the adversary has spent
}

// entry is one command of the raft log.
type entry struct {
	kind   uint8 // entryConfig...
	ver    uint8
	insync placement.Members
	blank  placement.Members
	head   uint8
	who    [maxMembers]uint8 // the node in each slot, +1
}

// slot returns the node's place in the link; false if it has none.
func (e *entry) slot(x int) (placement.Member, bool) {
	for i, who := range e.who {
		if int(who) == x+1 {
			return placement.Member(i), true
		}
	}
	return 0, false
}

// member returns the node's place and whether it is in sync.
func (e entry) member(x int) (m placement.Member, in bool) {
	m, ok := e.slot(x)
	return m, ok && e.insync.Has(m)
}

// slots are those that have a member.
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
	entryFence  // head is the member to stop, under ver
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

// server is one member of the link: what its process holds besides the
// machine, and its brick.
type server struct {
	up         bool
	dead       bool  // and never comes back
	slot       uint8 // slot that its machine is of, +1; 0: it has none
	leased     bool  // the leader must wait for its end
	raft       bool  // connected to raft
	vv         bool  // has applied entryVVer
	fenced     uint8
	applied    uint8                       // entries of the log
	syncPoints [maxBlocks]pendingSyncPoint // per bucket
	fetch      fetched
	trust      struct{ both, session uint8 } // brick.both before the current attempt to let the other in
	disk       brick
}

// pendingSyncPoint is a sync point that is about to be sent (EffectSendSyncPoint).
type pendingSyncPoint struct {
	on               bool
	to, ver, session uint8
	marks            uint8 // SyncPoint: blocks
	stamp, common    stamp
}

// fetched is a block on its way to where it is missing.
type fetched struct {
	on              bool
	block, val, ver uint8
}

// netState is the state of the ordered connection of a pair of members.
type netState uint8

const (
	netUp    netState = iota
	netDying          // one end crashed; what it sent may still arrive
	netDown
)

func pairOf(a, b int) int {
	if a > b {
		a, b = b, a
	}
	return b*(b-1)/2 + a
}

// queue is what is in flight from one member to another.
type queue struct {
	n uint8
	m [maxQueue]packet
}

// packet is a link.Msg with what the shell adds.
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
	write, val  uint8             // Replicate, Recover: id of the write, and what the block holds after it
	marks       uint8             // Cut: blocks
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

// current is the configuration that raft has agreed upon.
func (w *world) current() entry {
	for i := int(w.nlog) - 1; ; i-- {
		if w.log[i].kind == entryConfig {
			return w.log[i]
		}
	}
}

// agree appends a command; false if the log is full.
func (w *world) agree(e entry) bool {
	if w.nlog == maxLog {
		return false
	}
	w.log[w.nlog] = e
	w.nlog++
	return true
}

// reconfigure agrees on who is in sync and who leads.
func (w *world) reconfigure(insync placement.Members, head int, k *Case) bool {
	c := w.current()
	c.insync, c.head = insync, uint8(head)
	return w.change(c, k)
}

// change agrees on c under a new version.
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

// view is the configuration that a node has applied.
func (w *world) view(x int) *entry {
	for i := int(w.srv[x].applied) - 1; i >= 0; i-- {
		if w.log[i].kind == entryConfig {
			return &w.log[i]
		}
	}
	return &entry{}
}
