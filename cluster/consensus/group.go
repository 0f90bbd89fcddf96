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
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// Transport carries messages to other nodes. Messages may be lost, duplicated or reordered. Send must neither
// block nor call the group, and returns false if the message certainly will not arrive. It may keep body,
// which has at most MaxMessage bytes.
type Transport interface {
	Send(to placement.NodeID, body []byte) bool
}

// MaxMessage is the maximum size of a message between groups, in bytes.
const MaxMessage = 1 << 20

// Config holds the dependencies and callbacks of a Group. All functions and Log may be nil.
type Config struct {
	FS   vfs.FS
	Dir  string // holds the log and the state file; nothing else may use it
	Self placement.NodeID
	// Generation is the layout.Node.Generation of this machine.
	Generation uint64
	Clock      times.Clock
	Times      times.Times // the group scales them as the cluster state requires
	Transport  Transport
	Rand       *rand.Rand       // for election timeouts, and to tell this process from a twin
	Wall       func() time.Time // the wall clock, for the times in commands and to detect clock jumps
	// Manual, if set, means that the group starts no goroutine. After anything that may cause a log write,
	// the owner calls Step until it returns false.
	Manual bool
	// Background runs f, which writes the state file, at some later time. If it is nil, f runs on the
	// goroutine that has called the group.
	Background func(f func())
	// OnLease is called for each change of the lease. The first argument is the end of the lease by Clock, or
	// 0 if the lease has expired or was given up. The lease is valid only with the cluster state of the given
	// index or a later one, and the watchers have already seen that state (R5, M15). After an expiry, the
	// node's links get new versions before the next lease begins.
	OnLease func(until time.Duration, index uint64)
	// Unreached is called before each renewal. It must return the live data nodes that this node has been
	// unable to reach for a while.
	Unreached func() []placement.NodeID
	// Held is called before each renewal. It must return how many bytes of data this node stores, and must
	// not block.
	Held func() uint64
	// Observed is called before each renewal. It must return the report of the node's grey.Observer or nil, and must not block.
	Observed func() *metapb.Observed
	// OnLive is called for each grant of a lease, with the nodes that have a lease. It is not called for the
	// first grants of a new leader, which does not know those nodes yet. betterConnected is true if this node fails to
	// reach some of those nodes, while another data node reaches them all. Both arguments are only hints, because any
	// node may have died since the grant.
	OnLive func(nodes []placement.NodeID, betterConnected bool)
	// OnReservation is called for every new value of a disk's reservations, in order, before the watchers see
	// the value. It is needed because the watchers may skip intermediate states.
	OnReservation func(disk meta.ID, r disks.Reservation)
	// OnFail is called once if the group fails permanently, because its log has failed or other nodes have
	// sent something inconsistent.
	OnFail func(error)
	// Witnessed returns the highest index of the cluster state that this node's bricks have seen. Open
	// returns change.ErrOld if this node is the only voter and its log ends before that index.
	Witnessed func(cluster meta.ID) uint64
	// SetBack, if not nil, reports whether a state holds a command of this process's incarnation that the process does not remember.
	// The group then behaves as if a later process had started as this node. SetBack runs under the group's lock, and must not block.
	SetBack func(*meta.State) bool
	Log     *slog.Logger

	segment, capacity int64 // sizes of the log, which tests reduce
	survivor          bool  // see OpenSurvivor
}

// Group is one node's raft instance, together with the cluster state and the node's lease. Raft runs in the
// goroutines of the group's callers, of the clock's timers and of the log's committer. Its methods are safe for
// concurrent use. Callbacks run one at a time, in order, and never under the group's lock. They may call the
// group, but must not wait for it. Raft continues while they run, unless they take longer than Times.Lease.
type Group struct {
	cfg   Config
	begun time.Duration // when the process started, by Config.Clock
	lock  io.Closer
	log   *journal.Journal

	state atomic.Pointer[meta.State]

	mu      sync.Mutex
	rn      *raft.RawNode
	storage *storage
	view    *meta.State // the applied state; it is copied to the field state just before the watchers are called
	failed  error
	closed  bool
	timer   times.Timer

	callbacks

	wal         wal
	election    election
	proposals   proposals
	reads       reads
	lease       ownLease
	lostLog     lostLog
	leader      leadership
	scale       scaling
	dead        map[placement.NodeID]uint64        // the last incarnation of each node that was reported dead
	heard       map[placement.NodeID]time.Duration // when each node's last message arrived
	sends       map[placement.NodeID]*stateSend
	receipt     *stateReceipt
	stateSendID uint64
}

// Open opens the group in a directory, or creates it if the directory is empty. A new group is idle until
// Bootstrap is called or a leader sends it the state. If a file is damaged, Open returns meta.ErrCorrupt and
// never an older state.
func Open(cfg Config) (*Group, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	g := &Group{cfg: cfg, begun: cfg.Clock.Now(), dead: map[placement.NodeID]uint64{}, heard: map[placement.NodeID]time.Duration{}}
	g.drained.L = &g.mu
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
		return errors.New("consensus: incomplete config")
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

// begin starts the timers, and an election if this node is the only voter.
func (g *Group) begin() {
	g.proposals.process = g.cfg.Rand.Uint64()
	g.armElection()
	g.election.led = g.now()
	g.lease.offset = g.wallOffset()
	if conf := g.view.Conf(); len(conf.Voters) == 1 && conf.Voters[0] == g.cfg.Self && !conf.Joint() {
		g.raft(func() error { return g.rn.Campaign() })
	}
	g.timer = g.cfg.Clock.AfterFunc(g.cfg.Times.Tick, g.tick)
}

// Bootstrap creates a cluster with this node as its only member. The node must have number 1 and an empty
// directory. The cluster is durable on return.
func (g *Group) Bootstrap(c *metapb.Init) error {
	g.mu.Lock()
	defer g.runAndUnlock()
	switch {
	case g.failed != nil:
		return g.failed
	case g.view.ClusterID() != (meta.ID{}) || g.view.Index() != 0:
		return refuse(change.ErrExists, "cluster", "this node already belongs to a cluster", "")
	case g.cfg.Self != 1:
		return fmt.Errorf("consensus: node %d cannot create a cluster", g.cfg.Self)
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

// State returns the newest state that has been passed to the watchers. It does not block.
func (g *Group) State() *meta.State { return g.state.Load() }

// Watch registers f to be called with the newest state after each change. One call may cover several changes.
// A caller that reads State after Watch misses no change.
func (g *Group) Watch(f func(*meta.State)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.watchers = append(g.watchers, f)
}

// Propose commits a command and returns the state immediately after it. On return, this node's watchers have
// seen that state or a newer one. Any member may propose. The caller must not change cmd afterwards. The
// command's events name the requester in ctx (see change.WithCaller).
//
// A *change.Error means that the command was refused and changed nothing. The exception is change.ErrNoQuorum,
// which is returned after at most Times.Lease, or Patience if the command has a requester: it may still take effect.
func (g *Group) Propose(ctx context.Context, cmd *metapb.Command) (*meta.State, error) {
	if caller := change.CallerOf(ctx); caller != "" {
		cmd.Caller = caller
	}
	return await(ctx, func(done func(*meta.State, error)) { g.ProposeAsync(cmd, done) })
}

// ReadIndex returns a state that includes every command that was committed before the call, on any node.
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

// Receive handles a message from another node's group. It keeps body. It runs callbacks only if the group is Manual.
func (g *Group) Receive(from placement.NodeID, body []byte) {
	var m metapb.Message
	if len(body) > MaxMessage || proto.Unmarshal(body, &m) != nil {
		return
	}
	g.enterBriefly(func() {
		if !g.ignores(from, m.Generation) {
			g.heard[from] = g.now()
			g.receive(from, &m)
		}
	})
}

// Step performs the pending log writes of a Manual group, and reports whether there were any.
func (g *Group) Step() bool { return g.log.Commit() }

// Err returns why the group has failed, or nil.
func (g *Group) Err() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.failed
}

// Close fails all pending proposals, waits for the callbacks and releases the directory. A callback must not call it.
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
	g.awaitCallbacks()
	g.wal.encoder.running.Wait()
	return errors.Join(g.log.Close(), g.lock.Close())
}

var errClosed = errors.New("this node no longer accepts changes of the cluster state")

// Fail stops the group permanently. It then casts no votes, and neither grants nor holds a lease.
func (g *Group) Fail(why error) { g.enter(func() { g.fail(why) }) }

// fail stops the group permanently and returns the first reason.
func (g *Group) fail(err error) error {
	if g.failed != nil {
		return g.failed
	}
	g.failed = err
	g.dropLease()
	g.failProposals(err)
	if err != errClosed {
		g.cfg.Log.Error("this node has stopped updating its copy of the cluster state", "error", err)
		if f := g.cfg.OnFail; f != nil {
			g.later(func() { f(err) })
		}
	}
	return err
}

// send passes a message to the transport. The message overtakes all pending callbacks.
func (g *Group) send(to placement.NodeID, m *metapb.Message) {
	if g.hasSuccessor() || g.callbacksHang() {
		return
	}
	m.Generation = g.cfg.Generation
	body, err := proto.Marshal(m)
	if err != nil || len(body) > MaxMessage {
		g.cfg.Log.Error("cannot send a message to another node", "to", to, "bytes", len(body), "error", err)
		return
	}
	g.cfg.Transport.Send(to, body)
}

// deliver sends m to a node, or handles m directly if the recipient is this node. It drops m if the recipient
// is 0, which means that no leader is known.
func (g *Group) deliver(to placement.NodeID, m *metapb.Message) {
	if to == g.cfg.Self {
		g.receive(to, m)
	} else if to != 0 {
		g.send(to, m)
	}
}

func (g *Group) now() time.Duration { return g.cfg.Clock.Now() }

func (g *Group) unixMs() int64 {
	if g.cfg.Wall == nil {
		return 0
	}
	return g.cfg.Wall().UnixMilli()
}

func (g *Group) tick() {
	g.enter(func() {
		g.tickRaft()
		g.tickProposals()
		g.tickReads()
		g.tickLease()
		g.tickStateSends()
		g.tickLeader()
		g.tickLog()
		g.confirmLog()
		g.timer = g.cfg.Clock.AfterFunc(g.cfg.Times.Tick, g.tick)
	})
}

func (g *Group) receive(from placement.NodeID, m *metapb.Message) {
	switch k := m.Kind.(type) {
	case *metapb.Message_Raft:
		g.receiveRaft(from, counts(g.view, from, m.Generation), k.Raft, nil)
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

func refuse(k change.Kind, thing, why, advice string) error {
	return &change.Error{Kind: k, Thing: thing, Why: why, Advice: advice}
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
