package cluster

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/consensus"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/query"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// base holds what all parts of a node share: the Env, the cluster state and the means to change it, and the
// connections to other nodes. Each part embeds *base, and keeps its own state under its own lock. A part gets
// no pointer to the Node, so that it cannot reach into other parts.
type base struct {
	opt Options
	env Env
	ctx context.Context // canceled by Close

	times *times.Follower // opt.Times at the cluster's scale

	// These fields are set while the node opens.
	self       placement.NodeID
	generation uint64    // see layout.Node.Generation
	net        Transport // nil if the node is alone
	queries    *query.Service
	group      *consensus.Group

	// readyGroup is nil until group is open, and then equals group. The transport's callbacks use it, because
	// they may run while the node is still opening.
	readyGroup  atomic.Pointer[consensus.Group]
	state       atomic.Pointer[meta.State]
	storage     atomic.Pointer[storage] // nil until the node has an incarnation, and on a witness
	incarnation atomic.Uint64           // 0 until the node serves
	syncs       sharedCall

	closing sync.Mutex // prevents the method run from starting a goroutine during markClosed
	closed  atomic.Bool
	busy    sync.WaitGroup // goroutines started by the method run
}

// State returns the latest cluster state that this node has applied.
func (b *base) State() *meta.State { return b.state.Load() }

// Times returns the intervals that this node uses, which follow the cluster's time scale.
func (b *base) Times() times.Source { return b.times }

// Now returns the time of day by this node's clock.
func (b *base) Now() time.Time { return b.env.Wall() }

// Self returns this node's number in the cluster.
func (b *base) Self() placement.NodeID { return b.self }

// Propose commits a command and returns the resulting state. On return, all parts of this node have applied
// that state. Without a majority, Propose fails within Times.Lease, but the command may still take effect
// later. If ctx names a requester, it waits for a slow majority for up to consensus.Patience.
func (b *base) Propose(ctx context.Context, cmd *metapb.Command) (*meta.State, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := b.State().Prepare(ctx, cmd); err != nil {
		return nil, err
	}
	return job.Wait(ctx, func(done func(*meta.State, error)) { b.ProposeAsync(cmd, done) })
}

// Submit is like Propose, but takes a plain message such as *metapb.CreateTarget, and does not return the
// resulting state.
func (b *base) Submit(ctx context.Context, msg proto.Message) error {
	_, err := b.Propose(ctx, meta.Command(msg))
	return err
}

// ProposeAsync is like Propose, but returns immediately and passes the result to done.
func (b *base) ProposeAsync(cmd *metapb.Command, done func(*meta.State, error)) {
	b.group.ProposeAsync(cmd, done)
}

// proposeUntilDecided is like ProposeAsync, but retries while there is no majority. If the node closes, done
// is not called.
func (b *base) proposeUntilDecided(cmd *metapb.Command, done func(*meta.State, error)) {
	b.ProposeAsync(cmd, func(s *meta.State, err error) {
		if errors.Is(err, change.ErrNoQuorum) {
			b.retry(err, func() { b.proposeUntilDecided(cmd, done) })
			return
		}
		done(s, err)
	})
}

// retry logs why a step that needs other nodes has failed, and repeats the step after startRetry.
func (b *base) retry(why error, step func()) {
	b.opt.Log.Info("waiting for other nodes", "reason", why)
	b.env.Clock.AfterFunc(startRetry, func() {
		if b.ctx.Err() == nil {
			step()
		}
	})
}

// Sync waits until State includes every command that was committed through any node before the call. Without
// a majority the error is change.ErrNoQuorum. If ctx names a requester, it retries within consensus.Patience.
func (b *base) Sync(ctx context.Context) error {
	lastTry := b.env.Clock.Now() + consensus.Patience - 2*b.times.Current().Lease // an attempt may wait for that of another caller
	for {
		err := await(ctx, b.SyncAsync)
		if !errors.Is(err, change.ErrNoQuorum) || change.CallerOf(ctx) == "" || !b.group.Status().Quorum || b.env.Clock.Now() > lastTry {
			return err
		}
	}
}

// SyncAsync is like Sync, but returns immediately and passes the result to done.
func (b *base) SyncAsync(done func(error)) {
	b.syncs.call(done, func(result func(error)) {
		b.group.ReadIndexAsync(func(_ *meta.State, err error) { result(err) })
	})
}

// logEvent proposes an event. The last argument, unless nil, is called when the proposal has succeeded or
// failed.
func (b *base) logEvent(code change.EventCode, text string, then func()) {
	b.ProposeAsync(change.Note(code, change.AboutNode(b.self), text), func(_ *meta.State, err error) {
		if err != nil {
			b.opt.Log.Info("an event could not be recorded", "event", text, "error", err)
		}
		if then != nil {
			then()
		}
	})
}

// run calls f, which may wait for a drive, in a goroutine that Close waits for. A Manual node calls f directly.
func (b *base) run(f func()) {
	if b.env.Manual {
		f()
		return
	}
	b.closing.Lock()
	defer b.closing.Unlock()
	if !b.closed.Load() {
		b.busy.Go(f)
	}
}

// later calls f soon from a timer, so that f runs outside the caller's callback and locks.
func (b *base) later(f func()) { b.env.Clock.AfterFunc(0, f) }

// markClosed prevents the method run from starting further goroutines. It reports whether the node was open.
func (b *base) markClosed() bool {
	b.closing.Lock()
	defer b.closing.Unlock()
	return !b.closed.Swap(true)
}

// await is like job.Wait, for an operation that has no result.
func await(ctx context.Context, begin func(done func(error))) error {
	_, err := job.Wait(ctx, func(done func(struct{}, error)) { begin(func(err error) { done(struct{}{}, err) }) })
	return err
}

func (b *base) send(to placement.NodeID, m *wire.Message) bool {
	return b.net != nil && b.net.Send(to, m)
}

// sharedCall lets many callers share one query. A caller that arrives while a query is in flight waits for the next
// query, because the query in flight began before the call, and its answer could be out of date.
//
// Sharing protects the leases. Initiators can cause any number of calls, through reservation conflicts and
// refused logins. If each call sent a query to the voters, the queries could delay lease renewals.
type sharedCall struct {
	mu      sync.Mutex
	busy    bool
	waiting []func(error)
}

// call calls done with the result of a query that begins after the call.
func (q *sharedCall) call(done func(error), query func(result func(error))) {
	q.mu.Lock()
	q.waiting = append(q.waiting, done)
	first := !q.busy
	q.busy = true
	q.mu.Unlock()
	if first {
		q.next(query)
	}
}

// next begins a query for all waiting callers.
func (q *sharedCall) next(query func(result func(error))) {
	q.mu.Lock()
	all := q.waiting
	q.waiting, q.busy = nil, len(all) > 0
	q.mu.Unlock()
	if len(all) == 0 {
		return
	}
	query(func(err error) {
		q.next(query)
		for _, done := range all {
			done(err)
		}
	})
}
