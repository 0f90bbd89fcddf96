package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/badsector"
	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/times"
	"petal/cluster/waits"
	"petal/cluster/wire"
	"petal/placement"
)

// linkMember is one member of a link on this node. It holds the link's state machine and the records in
// flight.
//
// One mutex guards the whole struct. The state machine's effects are passed to the brick while the mutex is
// held, which preserves their order. unlockAndRun releases the mutex and then answers the completed
// operations.
//
// The brick may call the completion function of a request such as Abandon or AddMarks before the request
// returns, while the caller still holds the mutex. A completion function therefore does not lock the mutex.
// It puts its work into the inbox, which unlockAndRun drains.
type linkMember struct {
	s        *Server
	store    *store // the brick that stores this member's copy
	id       placement.LinkID
	self     placement.Member
	blankVer uint64                            // link version at which this member was created as a blank member; 0 if it was not blank
	nodes    [placement.MaxSlots]atomic.Uint32 // indexed by Member; written under the mutex

	verNow, headNow atomic.Uint64 // version and head, readable without the mutex
	readGate        atomic.Pointer[readGate]
	leaseUntil      time.Duration // expiry of the node's lease; guarded by the mutex

	mu             sync.Mutex
	m              *link.Machine
	linkView       linkView          // the configuration last passed to the state machine
	ver            uint64            // version of that configuration
	verSince       time.Duration     // time at which ver was applied
	lastLeft       time.Duration     // time at which a member last fell out of sync, or at which the first configuration was applied
	filling        placement.Members // members in sync that have missing blocks
	peers          placement.Members // connected members
	avail          [placement.MaxSlots]space
	holds          [placement.MaxSlots]uint32                    // the Load.Held of each member's last Ack
	writing        int                                           // number of records that are not durable yet
	onQuit         func(inDoubt []*brick.Record, release func()) // see quit
	tasks          []*task                                       // tasks in flight, indexed by ref-1; nil entries are free
	free           []uint64                                      // values of task.ref that are free for reuse
	used           int
	parked         taskList // tasks that wait for the link to open, or for a sync point
	retryDue       bool     // the parked tasks should be retried
	finished       taskList // to be answered by unlockAndRun
	retrying       taskList // to be retried by unlockAndRun
	afterUnlock    []func() // to be called by unlockAndRun, without the mutex
	barriers       []*barrier
	fetches        []*fetch
	fetchRun       fetchRun
	watches        []*Watch
	losses         losses
	readErrors     badsector.Errors // of the writes with IfLost; not guarded by the mutex
	marked         markedFamilies
	suspicions     suspicions
	commits        uint64                       // see Head.Commits
	changes        map[placement.Family]Changes // only for parity links
	tag            uint64                       // tag of the last fetch
	backfill       backfill
	repairs        int           // repairs in progress
	tail           []link.Record // records to discard after the current step
	syncPointMarks []brick.Mark  // marks of the message being handled
	resendAsked    time.Duration // time of the last askResend
	resyncBound    resyncBound
	rejoins        [placement.MaxSlots][]link.Msg  // the parts of each member's Rejoin, until the last one arrives
	earlyMarks     [placement.MaxSlots]*earlyMarks // the lists being sent to each member out of sync under this version, or nil
	early          earlyCopy                       // lists being received
	rejoinProbe    rejoinProbe
	diverged       *Proposal                 // set by checkDiverged or receiveAskToKeep, for this version of the link
	bucketCheck    *bucketCheck              // nil until a member has to copy whole buckets in this version
	askedToKeep    placement.Members         // the members for which askToKeep runs, in this version
	compared       map[placement.Bucket]bool // the buckets whose histories askToKeep has delivered here, in this version
	leftFilling    bool                      // blocks were missing here when this member fell out of sync, or was created out of sync
	joinSession    uint64                    // the attempt to rejoin that has received the latest sync point
	worker         worker
	failingRepairs map[placement.Key]failingRepair
	syncStamps     map[syncStamp]func()              // the stamps that are being stored, and what follows each
	keepBlocks     map[placement.Bucket][]brick.Mark // for each bucket, the blocks that its next sync point must not mark as missing

	now        time.Duration // time of the current step
	trace      waits.Trace   // of the record or the acknowledgement that has caused the current step; valid if it has a brick
	closed     bool          // the state machine gets no more events
	broken     bool          // the drive has failed
	full       bool          // left the link for lack of space
	stepsAside stepsAside

	tickAt       time.Duration // time of the next tick; 0 if none is scheduled
	noticeQueued bool          // this member is in Server.notices
	noticeUrgent bool          // a commit of the current step must be announced within urgentNoticeDelay
	tick         times.Timer

	inbox struct {
		sync.Mutex
		n      atomic.Int32
		events []link.Event
		calls  []func()
	}

	msg     wire.Message // scratch space for outgoing messages
	body    []byte       // body of msg
	entries []link.Entry // scratch space for the list of an incoming message
}

// taskList is a queue of tasks, linked by next.
type taskList struct{ first, last *task }

func (q *taskList) push(t *task) {
	t.next = nil
	if q.last == nil {
		q.first = t
	} else {
		q.last.next = t
	}
	q.last = t
}

func (q *taskList) take() *task {
	t := q.first
	*q = taskList{}
	return t
}

// newLinkMember is called with s.mu held.
func newLinkMember(s *Server, st *store, v *linkView) *linkMember {
	l := &linkMember{s: s, store: st, id: v.id, self: v.self, syncStamps: map[syncStamp]func(){}}
	if v.blank() {
		l.blankVer = v.config.Ver
	}
	l.m = link.New(link.Options{Self: v.self, Copies: len(v.nodes), Admission: s.c.Times.Current().Admission, Complain: s.c.Times.Current().Complain})
	for m, node := range v.nodes {
		l.nodes[m].Store(uint32(node))
	}
	l.worker.clock = s.c.Clock
	l.backfill.init(l)
	l.resyncBound.init(l)
	l.rejoinProbe.l = l
	return l
}

// node returns the node in a slot, or 0 if the slot is empty.
func (l *linkMember) node(m placement.Member) placement.NodeID {
	return placement.NodeID(l.nodes[m].Load())
}

// slotOf returns a node's slot, or the first one if it has two.
func (l *linkMember) slotOf(id placement.NodeID) (placement.Member, bool) {
	for m := range l.nodes {
		if id != 0 && l.node(placement.Member(m)) == id {
			return placement.Member(m), true
		}
	}
	return 0, false
}

// slots returns the occupied slots.
func (l *linkMember) slots() (all placement.Members) {
	for m := range l.nodes {
		if l.nodes[m].Load() != 0 {
			all = all.With(placement.Member(m))
		}
	}
	return all
}

// needsPair reports whether any node has two members of the link. Messages must then identify their sending
// and receiving members.
func (l *linkMember) needsPair() bool {
	for m := range l.nodes {
		if first, ok := l.slotOf(l.node(placement.Member(m))); ok && first != placement.Member(m) {
			return true
		}
	}
	return false
}

// alone reports whether the link has no other member at all.
func (l *linkMember) alone() bool { return l.slots().Len() == 1 }

func (l *linkMember) lock() { l.mu.Lock() }

// unlockAndRun drains the inbox and releases the mutex. It then answers the completed operations, retries the
// parked ones, and calls the functions in afterUnlock.
func (l *linkMember) unlockAndRun() {
	for {
		l.drain()
		if l.retryDue {
			l.retryParked()
		}
		over, again, later := l.finished.take(), l.retrying.take(), l.afterUnlock
		l.afterUnlock = nil
		l.mu.Unlock()
		for over != nil {
			t := over
			over = t.next
			t.finish()
		}
		for again != nil {
			t := again
			again = t.next
			t.retry(t)
		}
		for _, f := range later {
			f()
		}
		if l.inbox.n.Load() == 0 || !l.mu.TryLock() {
			return
		}
	}
}

// drain handles the events and calls that were posted while the mutex was held.
func (l *linkMember) drain() {
	for l.inbox.n.Load() > 0 {
		l.inbox.Lock()
		events, calls := l.inbox.events, l.inbox.calls
		l.inbox.events, l.inbox.calls = nil, nil
		l.inbox.n.Store(0)
		l.inbox.Unlock()
		for i := range events {
			l.step(&events[i])
		}
		for _, f := range calls {
			f()
		}
	}
}

// postEvent passes an event to the state machine, either immediately or when the current holder releases the
// mutex. It may be called with the mutex held.
func (l *linkMember) postEvent(ev link.Event) {
	l.inbox.Lock()
	l.inbox.events = append(l.inbox.events, ev)
	l.inbox.n.Add(1)
	l.inbox.Unlock()
	if l.mu.TryLock() {
		l.unlockAndRun()
	}
}

// runLocked runs f under the mutex, either immediately or when the current holder releases it.
func (l *linkMember) runLocked(f func()) {
	l.inbox.Lock()
	l.inbox.calls = append(l.inbox.calls, f)
	l.inbox.n.Add(1)
	l.inbox.Unlock()
	if l.mu.TryLock() {
		l.unlockAndRun()
	}
}

// step passes an event to the state machine and performs the effects. The mutex is held.
func (l *linkMember) step(ev *link.Event) { l.stepAt(ev, l.s.now()) }

func (l *linkMember) stepAt(ev *link.Event, now time.Duration) {
	if l.closed {
		return
	}
	l.now = now
	t := l.s.c.Times.Current()
	l.m.SetIntervals(t.Admission, t.Complain)
	out := l.m.Step(ev, now)
	for i := range out {
		l.do(&out[i])
	}
	if len(l.tail) > 0 {
		l.discardTail(l.tail)
		l.tail = l.tail[:0]
	}
	l.updateReadGate(ev)
	l.armTick(now)
}

// readGate lets reads start without the mutex (R4, R5). The gate is open while linkMember.readGate is not
// nil. That means that the state machine would allow reads under link version "ver" until the time "until".
type readGate struct {
	ver   uint64
	until time.Duration // expiry of the lease
	head  bool
}

// updateReadGate opens or closes the read gate to match the state machine. The mutex is held.
func (l *linkMember) updateReadGate(ev *link.Event) {
	g := l.readGate.Load()
	if l.closed || l.m.State() != link.Open {
		if g != nil {
			l.readGate.Store(nil)
		}
		return
	}
	if g != nil && g.ver == l.ver && ev.Kind != link.EventLease && ev.Kind != link.EventConfig {
		return
	}
	n := &readGate{ver: l.ver, until: l.leaseUntil, head: l.m.Head()}
	if g != nil && g.ver == n.ver && g.until >= n.until {
		return
	}
	if !l.m.StillMayRead(l.ver, n.until-1) {
		return // the new grant is not in effect yet (R5), so keep the previous gate
	}
	l.readGate.Store(n)
}

func (l *linkMember) do(e *link.Effect) {
	switch e.Kind {
	case link.EffectSend:
		l.send(e)
	case link.EffectCommit:
		l.commit(e.Rec)
	case link.EffectDiscard:
		l.tail = append(l.tail, e.Rec)
	case link.EffectMark:
		l.addMarks(e.Rec, e.Members)
	case link.EffectRecordVersion:
		l.recordVersion(e.Ver, e.Solo)
	case link.EffectSendRange:
		l.sendRange(*e)
	case link.EffectSendSyncPoint:
		l.sendSyncPoint(*e)
	case link.EffectStoreSyncPoint:
		l.storeSyncPoint(e)
	case link.EffectFinishSyncPoint:
		l.commitSyncPoint(e)
	case link.EffectDropMarks:
		l.dropMarks(e)
	case link.EffectOpened:
		l.s.c.Log.Debug("link open", "link", l.id, "ver", e.Ver)
		l.wake()
	case link.EffectClosed:
		l.s.c.Log.Debug("link closed", "link", l.id, "ver", e.Ver, "cause", e.Cause)
	case link.EffectPropose:
		l.propose(e)
	}
}

// wake retries the waiting operations, the barriers and the backfill.
func (l *linkMember) wake() {
	l.retryDue = true
	l.checkBarriers()
	l.backfill.wake()
}

func (l *linkMember) armTick(now time.Duration) {
	in := l.m.TickIn()
	if in <= urgentNoticeDelay {
		l.queueNotice()
		return
	}
	l.noticeUrgent = false
	at := now + in
	if l.tickAt != 0 && l.tickAt <= at {
		return
	}
	if l.tick != nil {
		l.tick.Stop()
	}
	l.tickAt = at
	l.tick = l.s.c.Clock.AfterFunc(at-now, func() {
		l.lock()
		if l.tickAt == at && !l.closed {
			l.tickAt = 0
			l.checkDrive()
			l.checkSpace()
			l.step(&link.Event{Kind: link.EventTick})
			l.retryDue = true
			l.afterUnlock = append(l.afterUnlock, l.s.meterSpace)
		}
		l.unlockAndRun()
	})
}

// propose requests a change of the cluster state. The state machine repeats the request until the change is
// applied.
func (l *linkMember) propose(e *link.Effect) {
	p := Proposal{Link: l.id, Member: e.Member, By: l.self, Ver: e.Ver}
	switch e.What {
	case link.ProposeRejoined:
		p.Kind = Rejoined
	case link.ProposeComplain:
		p.Kind = Complain
	case link.ProposeReopen:
		p.Kind = Reopen
	case link.ProposeFenced:
		p.Kind = Fenced
	}
	l.afterUnlock = append(l.afterUnlock, func() { l.s.c.Propose(p) })
}

func (l *linkMember) addTask(t *task) uint64 {
	l.used++
	for _, w := range l.watches {
		w.add(t.rec)
	}
	if n := len(l.free); n > 0 {
		ref := l.free[n-1]
		l.free = l.free[:n-1]
		l.tasks[ref-1] = t
		return ref
	}
	l.tasks = append(l.tasks, t)
	return uint64(len(l.tasks))
}

func (l *linkMember) removeTask(ref uint64) *task {
	t := l.tasks[ref-1]
	l.tasks[ref-1] = nil
	l.free = append(l.free, ref)
	l.used--
	return t
}

// commit makes a record visible and completes the operation that wrote it.
func (l *linkMember) commit(r link.Record) {
	t := l.removeTask(r.Ref)
	if !t.ackedEarly {
		if l.store.Commit(t.rec); t.rec.Paced && l.m.Head() {
			t.takeHold()
		}
	}
	if t.visit.Timed {
		t.traceCommit()
	}
	l.store.history.add(t.rec, l.now)
	l.losses.note(t.rec)
	l.commits++
	l.marked.note(t.rec, l.commits)
	if t.rec.Kind == brick.Move {
		l.backfill.moves++
	}
	if l.linkView.parity {
		l.countChange(t.rec)
	}
	l.noticeUrgent = l.noticeUrgent || t.rec.Kind != brick.Write || t.rec.Merge || len(l.barriers) > 0
	l.finished.push(t)
	l.leaveBarriers(t)
	l.retryDue = true
}

// space is the free space that a member last reported.
type space struct {
	known bool
	bytes uint64
}
