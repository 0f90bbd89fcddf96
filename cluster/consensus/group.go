package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// Transport carries messages to other servers. Send must not block and must not
// call the group; it reports false if the message surely won't arrive. It may
// keep body, which has at most MaxMessage bytes. Messages may get lost, be
// doubled, or overtake each other.
type Transport interface {
	Send(to placement.NodeID, body []byte) bool
}

// MaxMessage is the greatest number of bytes of a message between groups.
const MaxMessage = 1 << 20

// Config is what a group is made of.
type Config struct {
	FS        vfs.FS
	Dir       string // of log and state file; the group's alone
	Self      placement.NodeID
	Clock     times.Clock
	Times     times.Times
	Transport Transport
	Rand      *rand.Rand       // for election timeouts
	Wall      func() time.Time // the calendar: for the times in commands, and to see jumps; may be nil
	// Manual runs no goroutine: the owner calls Step until it reports false
	// whenever something may have happened.
	Manual bool
	// Background runs f some time later, for files that are written whole; nil: at
	// once, by whoever called the group.
	Background func(f func())
	// Healthy is asked before each renewal of the lease: a server whose disk or
	// event loop stands still must lose it. nil: always.
	Healthy func() bool
	// OnLease is called with each change of the lease, in order with the watchers:
	// those have seen the state that the lease counts from (R5, M15). until is by
	// Clock; 0 says that it has lapsed or was given back. Every lapse is followed
	// by a new version of the server's links before the next lease.
	OnLease func(until time.Duration, index uint64)
	// Unreached is asked before each renewal which servers with data live, and have
	// not been reached for a while. nil: none.
	Unreached func() []placement.NodeID
	// Held is asked before each renewal how many bytes of data this server has; it must not
	// block. nil: none.
	Held func() uint64
	// OnLive is called with grants, except a new leader's first ones. servers had a
	// lease a moment ago, as far as the leader knows. betterConnected says that one of
	// them reaches all the others and has data, while this server does not reach all.
	// That is a hint: any of them may have died since.
	OnLive func(nodes []placement.NodeID, betterConnected bool)
	// OnReservation is called with each value of a disk's reservations that an entry of the log
	// brings, in order, before the watchers see it. They get only the last of several states.
	OnReservation func(disk meta.ID, r meta.Reservation)
	// OnFail is called once if the group fails for good: its log, or what it was
	// told by others makes no sense.
	OnFail func(error)
	// Witnessed returns the highest index of a cluster's state that this server's bricks have seen.
	// Open refuses, with ErrOld, an only voter whose log ends before it. nil: none.
	Witnessed func(cluster meta.ID) uint64
	Log       *slog.Logger

	segment, capacity int64 // of the log, for tests
	survivor          bool  // see OpenSurvivor
}

// Group is a server's part in the cluster's agreement: raft, the state that it agrees
// on, and the server's lease. It has no goroutine of its own: it runs on its callers,
// on the clock's timers, and on the log's committer. Methods are safe for concurrent
// use. Callbacks are called one at a time, in order, and never under the group's lock.
// They may call the group, but must not wait for it.
//
//	Propose --> leader --> log of each voter, durable --> apply --> watchers --> done
//	Renew   --> leader --> quorum round (ReadIndex)   --> Grant --> applied? --> OnLease
type Group struct {
	cfg   Config
	begun time.Duration // when the process did, on the clock of now
	lock  io.Closer
	log   *journal.Journal

	state     atomic.Pointer[meta.State]
	restsSoon atomic.Bool

	mu           sync.Mutex
	rn           *raft.RawNode
	storage      *storage
	view         *meta.State // what is applied; state follows when the watchers have seen it
	failed       error
	closed       bool
	out          []func() // to call in order, without mu
	draining     bool
	watchers     []func(*meta.State)
	lastNotified *meta.State // the last view that was given to the watchers
	answers      []func()    // to proposers, once the watchers have seen the view
	timer        times.Timer

	wal         wal
	election    election
	proposals   proposals
	reads       reads
	lease       ownLease
	lostLog     lostLog
	leader      leadership
	dead        map[placement.NodeID]uint64 // processes that were reported to have ended, the last of each server
	sends       map[placement.NodeID]*stateSend
	receipt     *stateReceipt
	stateSendID uint64
}

// Open opens the group in a directory, or makes it there if the directory is
// empty: then it takes part in nothing until Bootstrap, or until a leader that
// knows of it sends it the state. What one node alone wrote before there were
// clusters becomes a cluster of one voter. Damage is an error (ErrRotten), never
// a smaller state.
func Open(cfg Config) (*Group, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	g := &Group{cfg: cfg, begun: cfg.Clock.Now(), dead: map[placement.NodeID]uint64{}}
	if err := g.load(); err != nil {
		return nil, explain(err)
	}
	g.mu.Lock()
	g.begin()
	g.runAndUnlock()
	return g, nil
}

func (c *Config) check() error {
	if c.FS == nil || c.Dir == "" || c.Self == 0 || c.Clock == nil || c.Transport == nil || c.Rand == nil {
		return errors.New("meta: incomplete config")
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.segment == 0 {
		c.segment, c.capacity = walSegment, walCapacity
	}
	if c.Background == nil {
		c.Background = func(f func()) { f() }
	}
	return c.Times.Check()
}

// begin starts the timers and, if this server is the only voter, an election.
func (g *Group) begin() {
	g.armElection()
	g.election.led = g.now()
	g.lease.offset = g.wallOffset()
	conf := g.view.Conf()
	if len(conf.Voters) == 1 && conf.Voters[0] == g.cfg.Self && !conf.Joint() {
		g.raft(func() error { return g.rn.Campaign() })
	}
	g.timer = g.cfg.Clock.AfterFunc(g.cfg.Times.Tick, g.tick)
}

// Bootstrap makes a cluster of this server alone, which must be number 1 and
// whose directory must be fresh. The cluster exists durably on return.
func (g *Group) Bootstrap(c *metapb.Init) error {
	g.mu.Lock()
	defer g.runAndUnlock()
	switch {
	case g.failed != nil:
		return g.failed
	case g.view.ClusterID() != (meta.ID{}) || g.view.Index() != 0:
		return refuse(meta.ErrExists, "cluster", "this node is a member of one", "")
	case g.cfg.Self != 1:
		return fmt.Errorf("meta: node %d can't begin a cluster", g.cfg.Self)
	}
	cmd := meta.Command(c)
	cmd.UnixMs = g.unixMs()
	s, err := meta.FirstState(cmd)
	if err != nil {
		return err
	}
	if err := g.restart(s); err != nil {
		return g.fail(err)
	}
	g.raft(func() error { return g.rn.Campaign() })
	return nil
}

// State returns the applied state that all watchers have seen. It does not block.
func (g *Group) State() *meta.State { return g.state.Load() }

// Watch registers f to be called after the state has changed, with the newest
// one: changes that came together are told together.
func (g *Group) Watch(f func(*meta.State)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.watchers = append(g.watchers, f)
}

// Propose has the cluster agree on a command, from any member. It returns the
// state right after the command; this server's watchers have seen it, or a newer
// one. An *Error says that it was refused and changed nothing, ErrNoQuorum among
// them, which comes after at most Times.Lease and leaves it open whether the command
// will still take effect. cmd must not be changed afterwards. Its events name the caller of ctx.
func (g *Group) Propose(ctx context.Context, cmd *metapb.Command) (*meta.State, error) {
	if caller := meta.CallerOf(ctx); caller != "" {
		cmd.Caller = caller
	}
	return await(ctx, func(done func(*meta.State, error)) { g.ProposeAsync(cmd, done) })
}

// ReadIndex returns a state that is at least as new as anything that was
// agreed on, by anybody, before the call.
func (g *Group) ReadIndex(ctx context.Context) (*meta.State, error) {
	return await(ctx, g.ReadIndexAsync)
}

func await(ctx context.Context, begin func(done func(*meta.State, error))) (*meta.State, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	type result struct {
		s   *meta.State
		err error
	}
	c := make(chan result, 1)
	begin(func(s *meta.State, err error) { c <- result{s, err} })
	select {
	case r := <-c:
		return r.s, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Receive takes a message of another server's group. It keeps body.
func (g *Group) Receive(from placement.NodeID, body []byte) {
	if len(body) > MaxMessage {
		return
	}
	var m metapb.Message
	if proto.Unmarshal(body, &m) != nil {
		return
	}
	g.enter(func() { g.receive(from, &m) })
}

// Step runs what a Manual group has to write, and reports whether there was
// anything.
func (g *Group) Step() bool { return g.log.Commit() }

// Err returns why the group has failed, or nil.
func (g *Group) Err() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.failed
}

// Close ends the use of the directory. What was proposed and not answered gets
// an error. It calls no callback afterwards.
func (g *Group) Close() error {
	g.mu.Lock()
	if g.closed {
		g.mu.Unlock()
		return nil
	}
	g.closed = true
	g.timer.Stop()
	g.fail(errClosed)
	g.runAndUnlock()
	err := g.log.Close()
	return errors.Join(err, g.lock.Close())
}

var errClosed = errors.New("meta: closed")

// Fail ends the group's part in the agreement for good: it votes no more, gives no
// lease and has none.
func (g *Group) Fail(why error) { g.enter(func() { g.fail(why) }) }

// enter runs f under the lock, and then everything that follows from it.
func (g *Group) enter(f func()) {
	g.mu.Lock()
	if g.failed == nil {
		f()
	}
	g.runAndUnlock()
}

// runAndUnlock processes what raft wants done, releases the lock and calls the
// callbacks that are due. Only one caller at a time calls them, so that their order is
// kept.
func (g *Group) runAndUnlock() {
	g.processReady()
	if g.draining {
		g.mu.Unlock()
		return
	}
	g.draining = true
	for len(g.out) > 0 {
		batch := g.out
		g.out = nil
		g.mu.Unlock()
		for _, f := range batch {
			f()
		}
		g.mu.Lock()
		g.processReady()
	}
	g.draining = false
	g.mu.Unlock()
}

// later has f called without the lock, after all callbacks before it.
func (g *Group) later(f func()) { g.out = append(g.out, f) }

// fail makes the group failed for good and returns why.
func (g *Group) fail(err error) error {
	if g.failed != nil {
		return g.failed
	}
	g.failed = err
	g.dropLease()
	g.failProposals(err)
	if err != errClosed {
		g.cfg.Log.Error("the group has failed", "error", err)
		if f := g.cfg.OnFail; f != nil {
			g.later(func() { f(err) })
		}
	}
	return err
}

// send gives a message to the transport, later.
func (g *Group) send(to placement.NodeID, m *metapb.Message) {
	body, err := proto.Marshal(m)
	if err != nil || len(body) > MaxMessage {
		g.cfg.Log.Error("a message can't be sent", "to", to, "bytes", len(body), "error", err)
		return
	}
	g.later(func() { g.cfg.Transport.Send(to, body) })
}

// deliver handles a message that is for this node, and sends any other. It drops one for node 0, the unknown leader.
func (g *Group) deliver(to placement.NodeID, m *metapb.Message) {
	if to == g.cfg.Self {
		g.receive(to, m)
	} else if to != 0 {
		g.send(to, m)
	}
}

func (g *Group) now() time.Duration { return g.cfg.Clock.Now() }

// unixMs is the calendar's time, for commands.
func (g *Group) unixMs() int64 {
	if g.cfg.Wall == nil {
		return 0
	}
	return g.cfg.Wall().UnixMilli()
}

// tick is the group's heartbeat.
func (g *Group) tick() {
	g.enter(func() {
		g.tickRaft()
		g.tickProposals()
		g.tickReads()
		g.tickLease()
		g.tickStateSends()
		g.tickLeader()
		g.confirmLog()
		g.timer = g.cfg.Clock.AfterFunc(g.cfg.Times.Tick, g.tick)
	})
}

// receive takes a message apart. Under mu.
func (g *Group) receive(from placement.NodeID, m *metapb.Message) {
	switch k := m.Kind.(type) {
	case *metapb.Message_Raft:
		g.receiveRaft(from, k.Raft, nil)
	case *metapb.Message_Renew:
		g.receiveRenew(from, k.Renew)
	case *metapb.Message_Grant:
		g.receiveGrant(from, k.Grant)
	case *metapb.Message_Propose:
		g.receivePropose(from, k.Propose)
	case *metapb.Message_Refused:
		g.receiveRefused(k.Refused)
	case *metapb.Message_Piece:
		g.receivePiece(from, k.Piece)
	case *metapb.Message_PieceAck:
		g.receivePieceAck(from, k.PieceAck)
	case *metapb.Message_Complaint:
		g.receiveComplaint(from, k.Complaint)
	case *metapb.Message_Release:
		g.receiveRelease(from, k.Release)
	case *metapb.Message_Forgot:
		g.receiveForgot(from, k.Forgot)
	case *metapb.Message_Death:
		if g.view.Node(from) != nil {
			g.receiveDeath(k.Death)
		}
	}
}

func refuse(k meta.Kind, thing, why, advice string) error {
	return &meta.Error{Kind: k, Thing: thing, Why: why, Advice: advice}
}

func linkID(gmap, position uint32) placement.LinkID {
	return placement.LinkID{GMap: gmap, Position: position}
}

// convert converts node numbers between the types of petal, raft and protobuf.
func convert[To, From ~uint32 | ~uint64](ids []From) (out []To) {
	for _, id := range ids {
		out = append(out, To(id))
	}
	return out
}
