package cluster

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"petal/cluster/brick"
	"petal/cluster/loop"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/mounts"
	"petal/cluster/replica"
	"petal/cluster/share"
)

// startRetry is the pause before a step that needs other nodes is repeated.
const startRetry = 200 * time.Millisecond

// beginStart waits for an up-to-date cluster state, and then starts the node. The brick must be checked
// against the current state, not against the one that this node had when it went down (R14).
func (n *Node) beginStart() {
	n.group.ReadIndexAsync(func(s *meta.State, err error) {
		if err == nil && s.Node(n.self) == nil {
			err = fmt.Errorf("node %d is not in the cluster state", n.self)
			if s.ClusterID() != (meta.ID{}) {
				n.fail(n.notMemberError(""))
				return
			}
		}
		if err == nil && s.Node(n.self).Generation > n.generation {
			n.fail(n.notMemberError(""))
			return
		}
		if by := n.Removed(); err != nil && len(by) > 0 { // the other nodes send no state to a removed node
			n.fail(n.notMemberError(", says " + strings.Join(by, ", ")))
			return
		}
		if err != nil {
			n.retry(err, n.beginStart)
			return
		}
		n.run(func() { n.start(s) })
	})
}

// start examines the bricks and requests an incarnation.
func (n *Node) start(s *meta.State) {
	if err := refuseTwin(&n.base, s); err != nil { // a copy may have taken over while this machine was off
		n.fail(err)
		return
	}
	cmd := &metapb.Start{Node: uint32(n.self), Release: s.ReleaseToAnnounce(n.self), Addresses: n.opt.addresses(), Portals: n.opt.Portals,
		TimesPermille: scaleToRecord(&n.base, s)}
	claimAddresses(&n.base, s, cmd)
	bricks := n.examineBricks()
	if err := describeBricks(s, cmd, bricks); err != nil {
		n.failStart(err)
		return
	}
	n.requestIncarnation(cmd, bricks)
}

// failStart records the reason in the event log, where all nodes show it, and then stops the node.
func (n *Node) failStart(err error) {
	name := n.opt.Name
	if node := n.State().Node(n.self); node != nil {
		name = node.Name
	}
	n.logEvent(change.StartRefused, fmt.Sprintf("node %s could not start: %v", name, err), func() { n.fail(err) })
}

// requestIncarnation obtains an incarnation for this process. The cluster state records the incarnation
// before any brick does, so that a crash in between never makes a brick look newer than the state.
func (n *Node) requestIncarnation(cmd *metapb.Start, bricks []*openingBrick) {
	n.proposeUntilDecided(meta.Command(cmd), func(s *meta.State, err error) {
		if err != nil {
			n.fail(err)
			return
		}
		incarnation := s.Node(n.self).Incarnation
		n.turnTrashOn(s, func() { n.run(func() { n.serve(incarnation, bricks) }) })
	})
}

// turnTrashOn applies Options.InitialTrash, and then calls next. The node must not serve before that, because a deletion
// would be final.
func (n *Node) turnTrashOn(s *meta.State, next func()) {
	cmd := n.initialTrash(s)
	if cmd == nil {
		next()
		return
	}
	n.ProposeAsync(cmd, func(_ *meta.State, err error) {
		if errors.Is(err, change.ErrNoQuorum) {
			n.retry(err, func() { n.turnTrashOn(n.State(), next) })
			return
		}
		next() // after any other error, trashJob tries again
	})
}

// brickOptions returns the options for the brick with the given number in the cluster state.
func (n *Node) brickOptions(b *configuredBrick, number uint32) brick.Options {
	e, bad := b.env, badBlocks{n, number, b.Path}
	o := brick.Options{
		FS: e.FS, MapFS: e.MapFS, Path: e.Path, OpenPath: e.OpenPath, MountOf: mounts.Of, Pool: n.pool, Cache: n.cache.Part(number),
		JournalBytes: b.Journal, SegmentBytes: b.Segment, CapacityBytes: b.Capacity, MapCacheBytes: n.opt.mapCacheBytes(len(n.bricks.all())),
		PendingBytes: e.PendingBytes, AcceptLoss: b.AcceptLoss, HoldPrepared: true, Manual: n.env.Manual, Log: n.opt.Log.With("brick", b.Path),
		DoneFor: func() time.Duration { return 4 * n.times.Longest().Lease },
		OnLost:  func(rec *brick.Recovery) error { return n.checkJournalLoss(b, number, rec) },
		Files:   n.files,
		Share:   share.New(n.env.Clock),
		OnFail:  func(err error) { n.brickFailed(number, err) },
		Loop:    n.opt.Loops.Pick(loop.ForBrick),

		GiveUpAfter: func() time.Duration { return n.times.Current().GiveUp() },
		OnBad:       bad.repair,
		OnGiveUp:    bad.givenUp,
	}
	if n.env.Manual { // a simulator has its own time
		o.Now = func() time.Time { return time.Unix(0, int64(n.env.Clock.Now())) }
	}
	if n.opt.brick != nil {
		n.opt.brick(&o)
	}
	return o
}

// serve opens the bricks under the given incarnation and begins to serve.
func (n *Node) serve(incarnation uint64, bricks []*openingBrick) {
	// A replaced node must leave its bricks unchanged, or its successor could not adopt them. The only voter of a
	// cluster gets this far without any other node, so it waits here for their answers to its Hello.
	<-n.introduced
	n.mu.Lock()
	expelled := n.expelled
	n.mu.Unlock()
	if expelled || n.ctx.Err() != nil { // a stop ends the wait before the answers have arrived
		return
	}
	if !n.opt.Witness {
		n.openStorage(incarnation)
		if err := n.openBricks(incarnation, bricks); err != nil {
			n.failStart(err)
			return
		}
	}
	if n.net != nil { // storage must be open by this point, because peers send data as soon as they see the incarnation
		n.net.SetIncarnation(incarnation)
	}
	n.mu.Lock()
	if n.closed.Load() || n.failure != nil || n.expelled {
		n.mu.Unlock()
		return
	}
	n.incarnation.Store(incarnation)
	n.recovery = n.env.Clock.Now() - n.began
	close(n.ready)
	n.mu.Unlock()
	st := n.storage.Load()
	if st != nil {
		n.coord.SetLocal(st.replica, localBricks{n})
	}
	n.coord.Start(incarnation)
	n.observe()
	n.group.Serve(incarnation)
	if st != nil {
		n.bricks.watch()
		n.jobs.Add(n.sequenceJob())
		for _, b := range st.bricks {
			if err := b.Failed(); err != nil { // report the failures that happened while the node was starting
				n.reportBrickFailed(incarnation, b.number, err)
			}
		}
	}
	n.jobs.Add(n.spaceJob())
	n.jobs.Add(n.trashJob())
	n.jobs.Add(n.salvageJob())
	n.snapshots.Start()
	n.run(n.reclaimer.resume) // in the background, because it reads the map of every brick
	n.resumeTrims()
}

// openStorage starts the services that use the bricks. No brick is open yet.
func (n *Node) openStorage(incarnation uint64) {
	s := &storage{}
	s.shards = n.newShards(incarnation)
	c := replica.Config{FillRate: n.opt.ResyncRate, Self: n.self, Incarnation: incarnation,
		Pool: n.pool, Cache: n.cache, Clock: n.env.Clock, Times: n.times,
		Shards: s.shards, ReadSource: n.snapshots.ReadSource, Appended: n.group.Appended, Propose: n.linkChanges.propose, Log: n.opt.Log}
	if n.net != nil {
		c.Transport = n.net
	}
	s.replica = replica.New(c)
	s.keeper = n.newKeeper(s)
	n.applying.Lock()
	defer n.applying.Unlock()
	n.storage.Store(s)
	s.replica.Apply(n.State())
	for _, p := range n.up {
		s.replica.Up(p.node, p.incarnation)
	}
	if l := n.leaseNow(); l.until != 0 {
		s.replica.SetLease(l.until, l.index)
	}
}

// destageEvery is how often a Manual node destages. It is also the age that a record must reach before it is
// destaged, unless the journal is half full.
const destageEvery = 500 * time.Millisecond

// destage periodically destages a brick of a Manual node and writes its markers, because the brick has no goroutines.
func (n *Node) destage(b *brick.Brick) {
	if !n.env.Manual {
		return
	}
	flushed := n.env.Clock.Now()
	var round func()
	round = func() {
		if n.ctx.Err() != nil || b.Failed() != nil {
			return
		}
		age := destageEvery
		if used, capacity := b.JournalFill(); used >= capacity/2 {
			age = 0
		}
		for b.StepDestage(age) {
		}
		if now := n.env.Clock.Now(); age == 0 || now-flushed >= n.env.MapFlushPause {
			flushed = now
			_ = b.StepFlushMap() // an error marks the brick as failed
		}
		n.env.Clock.AfterFunc(destageEvery, round)
	}
	n.env.Clock.AfterFunc(destageEvery, round)
	var mark func()
	mark = func() {
		if n.env.Markers && n.ctx.Err() == nil && b.Failed() == nil {
			b.StepMarker()
			n.env.Clock.AfterFunc(brick.MarkerTick, mark)
		}
	}
	mark()
}
