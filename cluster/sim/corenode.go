package sim

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"time"

	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/consensus"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// coreNode is a node without package cluster: a raft group, links and a brick, with a minimal coordinator. It
// runs faster than a full node, and any bug that it finds is in these lower layers.
type coreNode struct {
	s     *Sim
	m     *machine
	life  *life
	clock times.Clock
	ends  *endpoint
	pool  *slab.Pool

	cache    *cache.Cache
	brick    *brick.Brick
	recovery *brick.Recovery
	group    *consensus.Group
	replica  *replica.Server // nil until started

	incarnation uint64
	starting    bool
	lease       struct {
		until time.Duration
		index uint64
	}
	number uint64
	ops    []*coreOp // in flight, oldest first
	rng    *rand.Rand
	failed error
}

// poolBytes is a process's memory for data.
const poolBytes = 32 << 20

func (s *Sim) bootCore(m *machine) (process, error) {
	b := &coreNode{s: s, m: m, life: m.life, pool: slab.New(poolBytes), clock: &clock{&m.clock, m.life}, rng: rand.New(rand.NewPCG(m.rng.Uint64(), 1))}
	b.ends = s.net.attach(m, m.life, m.id, b.pool, b)
	m.ends = b.ends
	b.cache = cache.New(b.pool, 256<<10)
	if err := b.openBrick(); err != nil {
		return nil, fmt.Errorf("brick: %w", err)
	}
	group, err := consensus.Open(consensus.Config{
		FS: m.node.attach(m.life), Dir: "meta", Self: m.id, Clock: b.clock, Times: s.times, Transport: groupTransport{b},
		Rand: rand.New(rand.NewPCG(m.rng.Uint64(), 2)), Wall: m.clock.realtime, Manual: true, OnLease: b.onLease,
		OnFail: func(err error) { b.fail(fmt.Errorf("meta: %w", err)) }, Log: s.logger(m),
	})
	if err != nil {
		return nil, fmt.Errorf("meta: %w", err)
	}
	b.group = group
	group.Watch(b.watch)
	if m.id == 1 && m.boots == 1 {
		id := s.clusterID
		if err := group.Bootstrap(&metapb.Init{ClusterId: id[:], NodeName: "m1", Release: change.Release, Addresses: []string{"m1"}}); err != nil {
			return nil, err
		}
	}
	var all []placement.NodeID
	for _, o := range s.machines {
		if o != m {
			all = append(all, o.id)
		}
	}
	b.ends.setPeers(all)
	b.watch(group.State())
	b.maintain()
	return b, nil
}

func (b *coreNode) openBrick() error {
	o := b.s.brickOptions(b.m, b.m.brick, b.life, b.pool)
	o.Cache, o.HoldPrepared, o.Now = b.cache, true, b.now
	o.OnFail = func(err error) { b.s.tracef("machine %d: brick failed: %v", b.m.id, err) }
	_, err := brick.Peek(o.FS)
	if errors.Is(err, brick.ErrNoBrick) || errors.Is(err, fs.ErrNotExist) {
		id := brick.Identity{Cluster: b.s.clusterID, Server: uint32(b.m.id)}
		for i := range id.Brick {
			id.Brick[i] = byte(b.m.rng.Uint32())
		}
		err = brick.Create(o, id)
	}
	if err != nil {
		return err
	}
	b.brick, b.recovery, err = brick.Open(o)
	return err
}

// now returns the boot time as a time.Time, for the brick.
func (b *coreNode) now() time.Time { return epoch.Add(b.clock.Now()) }

func (b *coreNode) fail(err error) {
	if !b.life.over {
		b.failed = err
		b.s.failf("machine %d: %v", b.m.id, err)
	}
}

// maintain destages and flushes periodically.
func (b *coreNode) maintain() {
	b.clock.AfterFunc(500*time.Millisecond, func() {
		for b.brick.Failed() == nil && b.brick.StepDestage(time.Second) {
		}
		used, capacity := b.brick.JournalFill()
		if (b.rng.IntN(8) == 0 || used >= capacity/2) && b.brick.Failed() == nil {
			if err := b.brick.StepFlushMap(); err != nil {
				b.s.tracef("machine %d: map: %v", b.m.id, err)
			}
		}
		b.maintain()
	})
}

func (b *coreNode) step() bool { return b.group.Step() || b.brick.Step() }

func (b *coreNode) abandon() {
	if b.replica != nil {
		b.replica.Close()
	}
	b.brick.Kill()
	b.pool.Discard()
}

func (b *coreNode) started() bool      { return b.replica != nil }
func (b *coreNode) state() *meta.State { return b.group.State() }

func (b *coreNode) volume() servedDisk {
	if b.replica == nil || b.disk() == nil {
		return nil
	}
	return b
}

func (b *coreNode) links() []replica.LinkStatus {
	if b.replica == nil {
		return nil
	}
	return b.replica.Status()
}

func (b *coreNode) propose(cmd *metapb.Command, done func(*meta.State, error)) {
	b.group.ProposeAsync(cmd, done)
}

// watch receives each new cluster state.
func (b *coreNode) watch(st *meta.State) {
	if b.life.over {
		return
	}
	if b.replica != nil {
		b.replica.Apply(st)
	} else if st.Node(b.m.id) != nil && !b.starting {
		b.begin()
	}
}

// begin requests an incarnation, and starts the replica with it.
func (b *coreNode) begin() {
	b.starting = true
	super := b.brick.Super()
	start := &metapb.Start{
		Node: uint32(b.m.id), Bricks: [][]byte{super.Brick[:]}, Release: change.Release, Witnessed: uint64(super.Incarnation), HasWitness: true,
	}
	for _, l := range sortedLinks(super.Links) {
		start.Links = append(start.Links, &metapb.SeenLink{Gmap: l.GMap, Position: l.Position, Ver: super.Links[l].Ver})
	}
	b.group.ProposeAsync(meta.Command(start), func(st *meta.State, err error) {
		if b.life.over {
			return
		}
		if err != nil {
			if errors.Is(err, change.ErrOld) {
				b.fail(err)
				return
			}
			b.clock.AfterFunc(100*time.Millisecond, b.begin)
			return
		}
		b.serve(st)
	})
}

func (b *coreNode) serve(st *meta.State) {
	b.incarnation = st.Node(b.m.id).Incarnation
	b.s.tracef("machine %d: incarnation %d", b.m.id, b.incarnation)
	if err := b.brick.UpdateSuper(func(s *brick.Super) error { s.Incarnation = uint32(b.incarnation); return nil }); err != nil {
		b.s.tracef("machine %d: superblock: %v", b.m.id, err)
		return
	}
	b.replica = replica.New(replica.Config{
		Self: b.m.id, Incarnation: b.incarnation, Store: b.brick, Recovery: b.recovery, Pool: b.pool, Cache: b.cache,
		Clock: b.clock, Times: b.s.times, Transport: b.ends, Propose: b.forwardProposal, Log: b.s.logger(b.m),
	})
	b.replica.Apply(b.group.State())
	b.replica.SetLease(b.lease.until, b.lease.index)
	b.ends.SetIncarnation(b.incarnation)
	b.confirm()
}

func (b *coreNode) confirm() {
	b.group.Serve(b.incarnation)
	b.command(meta.Command(&metapb.Confirm{Node: uint32(b.m.id), Incarnation: b.incarnation}))
}

func (b *coreNode) command(cmd *metapb.Command) {
	b.group.ProposeAsync(cmd, func(_ *meta.State, err error) {
		if err != nil {
			b.s.tracef("machine %d: %T: %v", b.m.id, cmd.Kind, err)
		}
	})
}

func (b *coreNode) forwardProposal(p replica.Proposal) {
	b.s.tracef("machine %d proposes: %v link %v member %d ver %d", b.m.id, p.Kind, p.Link, p.Member, p.Ver)
	switch p.Kind {
	case replica.Rejoined:
		b.command(meta.Command(&metapb.Rejoined{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member)}))
	case replica.Filled:
		b.command(meta.Command(&metapb.Filled{Gmap: p.Link.GMap, Position: p.Link.Position, Member: uint32(p.Member), Incarnation: b.incarnation, Ver: p.Ver,
			Lost: p.Lost}))
	case replica.Fenced:
		b.command(meta.Command(&metapb.FenceConfirm{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member)}))
	case replica.Reopen:
		b.command(meta.Command(&metapb.Reopen{
			Node: uint32(b.m.id), Incarnation: b.incarnation, Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver,
		}))
	case replica.Diverged:
		b.command(meta.Command(&metapb.Diverged{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member), Lost: p.Lost}))
	case replica.Complain:
		b.group.Complain(p.Link, p.Ver, p.By, p.Member)
	}
}

func (b *coreNode) onLease(until time.Duration, index uint64) {
	if b.life.over {
		return
	}
	b.lease.until, b.lease.index = until, index
	if b.replica != nil {
		b.replica.SetLease(until, index)
	}
}

// Receive, Up and Down implement handler.
func (b *coreNode) Receive(from placement.NodeID, incarnation uint64, m *wire.Message) {
	switch {
	case m.Kind == wire.Raft:
		b.group.Receive(from, append([]byte(nil), m.Body...))
	case m.Kind == wire.Reply || m.Kind == wire.CancelReply:
		b.reply(from, m)
	case b.replica != nil:
		b.replica.Receive(from, incarnation, m)
	}
}

func (b *coreNode) Up(peer placement.NodeID, incarnation uint64) {
	if b.replica != nil {
		b.replica.Up(peer, incarnation)
	}
}

func (b *coreNode) Down(peer placement.NodeID) {
	if b.replica != nil {
		b.replica.Down(peer)
	}
	for _, op := range append([]*coreOp(nil), b.ops...) {
		if op.at == peer {
			op.retry()
		}
	}
}

type groupTransport struct{ b *coreNode }

func (t groupTransport) Send(to placement.NodeID, body []byte) bool {
	return t.b.ends.Send(to, &wire.Message{Kind: wire.Raft, Body: body})
}

// logger returns a logger that writes to the trace.
func (s *Sim) logger(m *machine) *slog.Logger {
	if !s.e.tracing() {
		return slog.New(slog.DiscardHandler)
	}
	dropTimes := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey || a.Key == "took" || a.Key == "elapsed" {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(traceWriter{s.e, m.id}, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: dropTimes}))
}

type traceWriter struct {
	e  *engine
	id placement.NodeID
}

func (t traceWriter) Write(p []byte) (int, error) {
	t.e.tracef("machine %d: %s", t.id, p[:max(0, len(p)-1)])
	return len(p), nil
}
