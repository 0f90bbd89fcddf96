package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/placement"
)

// startRetry is how long to wait before asking other nodes again, when none could answer.
const startRetry = 200 * time.Millisecond

// beginStart gets a state that is up to date, and goes on with it. The brick must be
// checked against what the cluster knows now, not against what this server knew when it
// went down (R14).
func (n *Node) beginStart() {
	n.group.ReadIndexAsync(func(s *meta.State, err error) {
		if err == nil && s.Node(n.self) == nil {
			err = fmt.Errorf("node %d is not in the agreed state", n.self)
			if s.ClusterID() != (meta.ID{}) {
				n.fail(n.notMemberError(""))
				return
			}
		}
		if by := n.Removed(); err != nil && len(by) > 0 { // a removed node receives no state that says so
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

// start looks at the brick and asks for an incarnation.
func (n *Node) start(s *meta.State) {
	cmd := &metapb.Start{Node: uint32(n.self), Release: meta.ReleaseToAnnounce(s, n.self), Addresses: n.opt.addresses(), Portals: n.opt.Portals,
		TimesPermille: n.opt.timesPermille(), AcceptLoss: n.opt.AcceptLoss || !n.opt.Witness && n.opt.Bricks[0].AcceptLoss}
	var id brick.Identity
	if !n.opt.Witness {
		var err error
		if id, err = n.identify(s, cmd); err != nil {
			n.failStart(fmt.Errorf("brick %s: %w", n.opt.Bricks[0].Path, err))
			return
		}
	}
	n.requestIncarnation(cmd, id)
}

// failStart ends the start, after writing the reason into the events, which all nodes show.
func (n *Node) failStart(err error) {
	name := n.opt.Name
	if node := n.State().Node(n.self); node != nil {
		name = node.Name
	}
	n.logEvent(meta.StartRefused, fmt.Sprintf("node %s could not start: %v", name, err), func() { n.fail(err) })
}

// requestIncarnation gives this process its incarnation. The agreed state has it before the
// brick does, so that a crash in between never makes the brick look newer.
func (n *Node) requestIncarnation(cmd *metapb.Start, id brick.Identity) {
	n.proposeUntilDecided(meta.Command(cmd), func(s *meta.State, err error) {
		if err != nil {
			n.fail(err)
			return
		}
		incarnation := s.Node(n.self).Incarnation
		n.run(func() { n.serve(incarnation, id) })
	})
}

// identify reads from the brick's superblock which server it belongs to and which versions
// it has seen, and initializes a new brick. The superblock and the agreed state must agree
// (R14). A brick that is missing or foreign means that the disk was replaced or is not
// mounted; the state machine judges the rest.
func (n *Node) identify(s *meta.State, cmd *metapb.Start) (id brick.Identity, err error) {
	first := n.bricks.all()[0]
	o := n.brickOptions(first, 0)
	super, err := brick.Peek(o.FS)
	if err != nil && !errors.Is(err, brick.ErrNoBrick) {
		return id, err
	}
	node := s.Node(n.self)
	id = brick.Identity{Cluster: s.ClusterID(), Server: uint32(n.self)}
	switch {
	case super != nil && (super.Cluster != id.Cluster || super.Server != id.Server):
		return id, foreignBrickError(super, id)
	case super != nil && numberOf(node, super.Brick) != 0: // its data would be thrown away as that of other links
		return id, &meta.Error{Kind: meta.ErrInUse, Thing: fmt.Sprintf("brick %x", super.Brick), Why: fmt.Sprintf("it is one of this node's further bricks, and the first is %x", node.Bricks[0][:]),
			Advice: "name the bricks in the configuration in the order in which they were; if the first is lost for good, name an empty directory in its place, and `petal serve --accept-loss-of " + first.Path + "` begins with that"}
	case super != nil && len(node.Bricks) > 0 && node.Bricks[0] != meta.ID(super.Brick) && !first.AcceptLoss:
		return id, &meta.Error{Kind: meta.ErrInvalid, Thing: fmt.Sprintf("brick %x", super.Brick), Why: fmt.Sprintf("this node's brick is %x", node.Bricks[0][:]),
			Advice: "correct the path in the configuration; `petal serve --accept-loss-of " + first.Path + "` takes an empty brick in place of one that is lost"}
	case super != nil:
		if err := checkNotOlder(s, o, super); err != nil {
			return id, err
		}
		id.Brick = super.Brick
		cmd.Witnessed, cmd.Links = uint64(super.Incarnation), seenLinks(super)
	case len(node.Bricks) > 0 && !first.AcceptLoss:
		return id, &meta.Error{Kind: meta.ErrNotFound, Thing: fmt.Sprintf("brick %x", node.Bricks[0][:]), Why: "the node has kept its data there before",
			Advice: "mount the disk that holds it, or correct the path in the configuration; if it is lost for good, `petal serve --accept-loss-of " + first.Path + "` begins with an empty one (the only whole copy that it held is of " + s.DisksOnlyOn(n.self) + ")"}
	default:
		id.Brick = n.env.newID()
		if err := brick.Create(o, id); err != nil {
			return id, err
		}
	}
	cmd.Bricks, cmd.HasWitness = [][]byte{id.Brick[:]}, true
	return id, nil
}

// brickOptions are those of a brick that has that number in the agreed state.
func (n *Node) brickOptions(b *configuredBrick, number uint32) brick.Options {
	e := b.env
	o := brick.Options{
		FS: e.FS, MapFS: e.MapFS, Path: e.Path, Pool: n.pool, Cache: n.cache.Part(number),
		JournalBytes: b.Journal, SegmentBytes: b.Segment, CapacityBytes: b.Capacity, MapCacheBytes: n.opt.mapCacheBytes(len(n.bricks.all())),
		DoneFor: 4 * n.opt.Times.Lease, AcceptLoss: b.AcceptLoss, HoldPrepared: true, Manual: n.env.Manual, Log: n.opt.Log.With("brick", b.Path),
		OnLost: func(rec *brick.Recovery) error { return n.checkJournalLoss(b, number, rec) },
		OnFail: func(err error) { n.brickFailed(number, err) },
	}
	if n.env.Manual { // a simulator has its own time
		o.Now = func() time.Time { return time.Unix(0, int64(n.env.Clock.Now())) }
	}
	if n.opt.brick != nil {
		n.opt.brick(&o)
	}
	return o
}

// serve opens the brick under the process's incarnation and begins to serve.
func (n *Node) serve(incarnation uint64, id brick.Identity) {
	if !n.opt.Witness {
		if err := n.openStorage(incarnation, id); err != nil {
			n.failStart(fmt.Errorf("brick %s: %w", n.opt.Bricks[0].Path, err))
			return
		}
		n.openFurtherBricks(incarnation)
	}
	<-n.introduced
	if n.net != nil { // not before: who is told that we are up sends what must not get lost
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
	n.group.Serve(incarnation)
	if st != nil {
		n.destage(st.bricks[0].Brick)
		for _, b := range st.bricks {
			if err := b.Failed(); err != nil { // before it could be told of
				n.reportBrickFailed(incarnation, b.number, err)
			}
		}
	}
	n.confirmStart(incarnation)
	n.jobs.Add(spaceJob(n))
	n.snapshots.Start()
	n.reclaimer.resume()
	n.resumeTrims()
}

// openStorage opens the brick and the replicas on it. The superblock records this start
// before anything is served (R14).
func (n *Node) openStorage(incarnation uint64, id brick.Identity) error {
	first := n.bricks.all()[0]
	o := n.brickOptions(first, 0)
	o.Cluster, o.Server = id.Cluster, id.Server
	b, rec, err := n.openAndRecordStart(o, incarnation)
	if err != nil {
		return err
	}
	s := &storage{bricks: []openBrick{{Brick: b, conf: first, probed: new(atomic.Int64)}}}
	s.shards = n.newShards(incarnation)
	c := replica.Config{FillRate: n.opt.ResyncRate, Self: n.self, Incarnation: incarnation, Store: b, Recovery: rec, Pool: n.pool, Cache: n.cache, Clock: n.env.Clock, Times: n.opt.Times,
		Shards: s.shards, ReadSource: n.snapshots.ReadSource, Propose: n.linkChanges.propose, Log: n.opt.Log}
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
	return nil
}

// checkJournalLoss refuses a brick whose journal has lost acknowledged writes that no other
// server has: which blocks they were for is unknown, so the node would silently serve older
// data. Lost writes of buckets that others have in sync come back when the link opens
// (R10). It is called before recovery changes anything on the brick.
func (n *Node) checkJournalLoss(b *configuredBrick, number uint32, rec *brick.Recovery) error {
	if b.AcceptLoss {
		rec.GivenUp = n.soleCopies(number)
		return n.recordJournalLoss(rec)
	}
	alone := 0
	for _, g := range rec.Gaps {
		if n.State().Link(g.Link).InSync.Len() < 2 {
			alone++
		}
	}
	if rec.LostUnknown == 0 && alone == 0 {
		n.opt.Log.Warn("the journal has lost writes, all of which other nodes have", "buckets", len(rec.Gaps))
		return nil
	}
	return &meta.Error{Kind: meta.ErrInvalid, Thing: "the brick's journal", Why: fmt.Sprintf("acknowledged writes have rotted in the journal before they reached their place on the brick (records %d to %d, in %s), and it is not known which blocks they were for", rec.Lost[0].From, rec.Lost[len(rec.Lost)-1].To, strings.Join(rec.LostIn, ", ")),
		Advice: brick.HintLoss}
}

// recordJournalLoss has the cluster know which links have lost writes for good, before the
// brick forgets it.
func (n *Node) recordJournalLoss(rec *brick.Recovery) error {
	var lost []*metapb.SeenLink
	for _, x := range rec.GivenUp {
		if rec.LostUnknown > 0 || slices.ContainsFunc(rec.Gaps, func(g brick.Gap) bool { return g.Link == x.Link }) {
			lost = append(lost, &metapb.SeenLink{Gmap: x.Link.GMap, Position: x.Link.Position})
		}
	}
	if len(lost) == 0 {
		return nil
	}
	text := fmt.Sprintf("node %s has lost acknowledged writes that no other node had: its journal is damaged, and the loss was accepted", n.State().NameOf(n.self))
	if !n.State().Supports(meta.LossRecords) { // it would not know of them
		lost = nil
	}
	cmd := meta.Note(meta.JournalLoss, meta.AboutNode(n.self), text)
	cmd.GetNote().Lost = lost
	_, err := n.Propose(n.ctx, cmd)
	return err
}

// soleCopies returns the links on a brick of which only this server is in sync. What the
// brick has lost of them is lost for good.
func (n *Node) soleCopies(number uint32) (links []brick.GivenUp) {
	s := n.State()
	for _, id := range s.LinksOn(n.self, number) {
		m, _ := s.MemberOn(id, placement.Brick{Server: n.self, Number: number})
		l, self := s.Link(id), placement.Members(0).With(m)
		if l.InSync == self {
			links = append(links, brick.GivenUp{Link: id, Ver: l.Ver, Lacking: l.Slots &^ self})
		}
	}
	return links
}

// destageEvery is how often a Manual node destages records that are at least so old; all of
// them if the journal is half full.
const destageEvery = 500 * time.Millisecond

// destage does the work that a brick's own goroutine does unless the node is Manual.
func (n *Node) destage(b *brick.Brick) {
	if !n.env.Manual {
		return
	}
	n.env.Clock.AfterFunc(destageEvery, func() {
		if n.ctx.Err() != nil || b.Failed() != nil {
			return
		}
		age := destageEvery
		if used, capacity := b.JournalFill(); used >= capacity/2 {
			age = 0
		}
		for b.StepDestage(age) {
		}
		_ = b.StepFlushMap() // a failure has failed the brick
		n.destage(b)
	})
}

// confirmStart tells the cluster that the superblock has recorded this start (R14).
func (n *Node) confirmStart(incarnation uint64) {
	if n.opt.Witness {
		return
	}
	n.proposeUntilDecided(meta.Command(&metapb.Confirm{Node: uint32(n.self), Incarnation: incarnation}), func(_ *meta.State, err error) {
		if err != nil {
			n.opt.Log.Error("the start could not be confirmed", "error", err)
		}
	})
}

// healthy reports whether this server may ask for a lease: it must not keep one while all
// its disks stand still: one does that takes two leases for a flush, or to look something
// up in its map. If others go on, only its links are left.
func (n *Node) healthy() bool {
	st, still := n.storage.Load(), 0
	if st == nil {
		return true
	}
	for _, b := range st.bricks {
		silent := b.stalled(n.env.Clock.Now(), 2*n.opt.Times.Lease)
		if silent {
			still++
		}
		st.replica.Silent(b.number, silent && len(st.bricks) > 1)
	}
	return still < len(st.bricks)
}
