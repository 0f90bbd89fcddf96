package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/keeper"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/placement"
)

// storage is a node's bricks that are open, and what serves them. It is immutable.
type storage struct {
	bricks  []openBrick // the first one first, without which the node does not start
	replica *replica.Server
	shards  *shard.Service
	keeper  *keeper.Keeper
}

// openBrick is an open brick.
type openBrick struct {
	*brick.Brick
	conf   *configuredBrick
	number uint32        // in the agreed state
	probed *atomic.Int64 // when it was probed, if that has not ended; 0: it was not
}

// stalled reports whether the disk has not answered for longer than limit. Each call probes the
// brick, unless the last probe is still under way.
func (b *openBrick) stalled(now, limit time.Duration) bool {
	if at := b.probed.Load(); at != 0 {
		return now-time.Duration(at) >= limit
	}
	b.probed.Store(int64(now))
	b.Probe(func(error) { b.probed.Store(0) }) // one that has failed is excluded by its links
	return false
}

// localBricks answers what the coordinator asks about this node's bricks.
type localBricks struct{ n *Node }

// Failed implements volume.Brick. A link that moves between bricks outlives the failure of
// one when the other has all of it.
func (l localBricks) Failed(link placement.LinkID) error {
	for _, b := range l.n.storage.Load().bricks {
		if err := b.Failed(); err != nil && l.needs(link, b.number) {
			return err
		}
	}
	return nil
}

// needs reports whether this node has a link on a brick and does not have all of it on another
// brick.
func (l localBricks) needs(link placement.LinkID, brick uint32) bool {
	s := l.n.State()
	m, on := s.MemberOn(link, placement.Brick{Server: l.n.self, Number: brick})
	info := s.LinkInfo(link)
	return on && info.InSync&^info.Filling&info.On(l.n.self).Without(m) == 0
}

// Missing implements volume.Brick.
func (l localBricks) Missing(link placement.LinkID) error {
	s := l.n.State()
	node := s.Node(l.n.self)
	if node == nil {
		return nil
	}
	on := node.Brick(s.BrickOf(link, l.n.self))
	if on.Number == 0 || !l.needs(link, on.Number) || slices.ContainsFunc(l.n.storage.Load().bricks, func(b openBrick) bool { return b.number == on.Number }) {
		return nil
	}
	return l.n.bricks.whyNotOpen(&on)
}

// Usage implements volume.Brick.
func (l localBricks) Usage(f placement.Family, n placement.Epoch) (sum int64) {
	for _, b := range l.n.storage.Load().bricks {
		sum += b.Usage(f, n)
	}
	return sum
}

// furtherBrick is a brick other than the first one that is being opened.
type furtherBrick struct {
	*configuredBrick
	n           *Node
	incarnation uint64
	super       *brick.Super
	id          brick.Identity
	done        func() // it serves, or never will
}

// openFurtherBricks opens the further bricks that no start has tried yet, each independently:
//
//	OpenBrick agreed on -> brick open -> Confirm agreed on -> its links served
//	     (number)          (witnessed)    (new versions)
//
// A brick that cannot be opened is out of service until it is tried again; the node serves the
// others. It returns when all bricks are open or have failed, or after furtherWait.
func (n *Node) openFurtherBricks(incarnation uint64) {
	bricks := n.bricks.takeUntried()
	done := make(chan struct{}, len(bricks))
	var known, empty []*furtherBrick
	for _, c := range bricks {
		x := &furtherBrick{configuredBrick: c, n: n, incarnation: incarnation, done: sync.OnceFunc(func() { done <- struct{}{} })}
		if err := x.identify(); err != nil {
			x.fail(err)
		} else if x.super != nil {
			known = append(known, x)
		} else {
			empty = append(empty, x)
		}
	}
	n.registerBricks(incarnation, append(known, empty...)) // known ones first: an empty one may be at the former path of one of them
	if n.env.Manual {
		return
	}
	limit := time.NewTimer(furtherWait)
	defer limit.Stop()
	for range bricks {
		select {
		case <-done:
		case <-limit.C:
			return
		case <-n.ctx.Done():
			return
		}
	}
}

// furtherWait bounds how long a start waits for the further bricks: hosts that come
// earlier would wait for them with their commands in hand.
const furtherWait = 30 * time.Second

// identify reads from the superblock which server the brick belongs to.
func (x *furtherBrick) identify() error {
	n := x.n
	super, err := brick.Peek(x.env.FS)
	if err != nil && !errors.Is(err, brick.ErrNoBrick) {
		return err
	}
	x.super, x.id = super, brick.Identity{Cluster: n.State().ClusterID(), Server: uint32(n.self)}
	switch {
	case super == nil:
		x.id.Brick = n.env.newID()
	case super.Cluster != x.id.Cluster || super.Server != x.id.Server:
		return foreignBrickError(super, x.id)
	case len(super.Links) > 0 && numberOf(n.State().Node(n.self), super.Brick) == 0 && !slices.Contains(n.State().Node(n.self).Bricks, super.Brick):
		return &meta.Error{Kind: meta.ErrInUse, Thing: fmt.Sprintf("brick %x", super.Brick), Why: "it holds data of this node, which has gone on without it",
			Advice: "take it out of petal.toml, and keep it for as long as that data may be missed; the node can have an empty directory instead"}
	default:
		x.id.Brick = super.Brick
		if err := checkNotOlder(n.State(), n.brickOptions(x.configuredBrick, 0), super); err != nil {
			return err
		}
	}
	return n.bricks.claimID(x.configuredBrick, x.id.Brick)
}

// registerBricks has the cluster agree on one brick after the other, and opens them.
func (n *Node) registerBricks(incarnation uint64, list []*furtherBrick) {
	if len(list) == 0 {
		n.reportUnnamedBricks(incarnation)
		return
	}
	x := list[0]
	cmd := &metapb.OpenBrick{Node: uint32(n.self), Incarnation: incarnation, Id: x.id.Brick[:], Path: x.Path, AcceptLoss: x.AcceptLoss}
	if x.super != nil {
		cmd.Witnessed, cmd.Links = uint64(x.super.Incarnation), seenLinks(x.super)
	}
	n.proposeUntilDecided(meta.Command(cmd), func(s *meta.State, err error) {
		if err != nil {
			x.fail(err)
		} else {
			number := numberOf(s.Node(n.self), x.id.Brick)
			n.run(func() { x.open(number) })
		}
		n.registerBricks(incarnation, list[1:])
	})
}

func numberOf(node *meta.Node, id meta.ID) uint32 {
	for _, b := range node.Further {
		if b.ID == id {
			return b.Number
		}
	}
	return 0
}

// reportUnnamedBricks reports as failed those bricks that the configuration does not name any
// more.
func (n *Node) reportUnnamedBricks(incarnation uint64) {
	s := n.State()
	for _, b := range s.Node(n.self).Further {
		if len(s.PartsOn(n.self, b.Number)) > 0 && n.bricks.whyNotOpen(&b) == errNotNamed {
			n.reportBrickFailed(incarnation, b.Number, errNotNamed)
		}
	}
}

// open opens the brick, has it bear witness of this start (R14), and then has its links
// served.
func (x *furtherBrick) open(number uint32) {
	n, o := x.n, x.n.brickOptions(x.configuredBrick, number)
	if x.super == nil {
		if err := brick.Create(o, x.id); err != nil {
			x.fail(err)
			return
		}
	}
	o.Cluster, o.Server = x.id.Cluster, x.id.Server
	b, rec, err := n.openAndRecordStart(o, x.incarnation)
	if err != nil {
		x.fail(err)
		return
	}
	n.applying.Lock() // from here on it is closed with the others
	st := *n.storage.Load()
	st.bricks = append(slices.Clone(st.bricks), openBrick{b, x.configuredBrick, number, new(atomic.Int64)})
	n.storage.Store(&st)
	n.applying.Unlock()
	n.proposeUntilDecided(meta.Command(&metapb.Confirm{Node: uint32(n.self), Incarnation: x.incarnation, Brick: number}), func(_ *meta.State, err error) {
		if err != nil {
			x.fail(err)
			return
		}
		n.run(func() {
			n.applying.Lock()
			n.storage.Load().replica.Add(number, b, rec)
			n.applying.Unlock()
			n.destage(b)
			n.reclaimer.resume()
			x.done()
		})
	})
}

// fail takes the brick out of service until it is tried again.
func (x *furtherBrick) fail(err error) {
	defer x.done()
	n := x.n
	n.bricks.markFailed(x.configuredBrick, err)
	n.opt.Log.Error("a brick could not be opened; the node serves the others", "path", x.Path, "error", err)
	s := n.State()
	node := s.Node(n.self)
	known := numberOf(node, x.id.Brick)
	for _, b := range node.Further {
		if b.Number != known && (known != 0 || b.Path != x.Path) {
			continue
		}
		if b.Confirmed != 0 || len(s.PartsOn(n.self, b.Number)) > 0 {
			n.reportBrickFailed(x.incarnation, b.Number, err)
			return
		}
		n.proposeUntilDecided(meta.Command(&metapb.RemoveBrick{Node: s.NameOf(n.self), Brick: b.Number}), func(*meta.State, error) {}) // it has never served
		break
	}
	n.logEvent(meta.BrickNotOpened, fmt.Sprintf("brick %s of node %s could not be opened: %v", x.Path, s.NameOf(n.self), err), func() {})
}

// openingLate is how long a brick may take to open before that is said.
const openingLate = 5 * time.Second

// openAndRecordStart opens a brick and has it record the agreed state and the start before anything is
// served (R14).
func (n *Node) openAndRecordStart(o brick.Options, incarnation uint64) (*brick.Brick, *brick.Recovery, error) {
	late := n.env.Clock.AfterFunc(openingLate, func() { n.opt.Log.Info("a brick takes long to open", "path", o.Path) })
	b, rec, err := brick.Open(o)
	late.Stop()
	if err != nil {
		return nil, nil, err
	}
	n.opt.Log.Info("brick open", "path", o.Path, "took", rec.Took, "replayed", rec.Replayed, "verified", rec.Verified, "torn", rec.Torn, "lost", len(rec.Lost),
		"prepared", len(rec.Prepared), "extents", rec.Extents, "map read", rec.EntriesRead, "behind", rec.ScanDeferred)
	if err = b.KeepState(stateSource{n, o.Path}); err == nil {
		err = b.UpdateSuper(func(s *brick.Super) error { s.Incarnation = uint32(incarnation); return nil })
	}
	if err != nil {
		b.Close()
		return nil, nil, err
	}
	return b, rec, nil
}

// foreignBrickError refuses a brick of another cluster or server.
func foreignBrickError(super *brick.Super, own brick.Identity) error {
	why := fmt.Sprintf("it belongs to node %d, this is node %d", super.Server, own.Server)
	if super.Cluster != own.Cluster {
		why = fmt.Sprintf("it belongs to cluster %x, this node to %x", super.Cluster, own.Cluster)
	}
	return &meta.Error{Kind: meta.ErrInUse, Thing: fmt.Sprintf("brick %x", super.Brick), Why: why, Advice: "correct the path in the configuration, or give the node an empty directory"}
}

// seenLinks is what a brick bears witness of.
func seenLinks(super *brick.Super) (seen []*metapb.SeenLink) {
	for _, link := range sortedKeys(super.Links) {
		seen = append(seen, &metapb.SeenLink{Gmap: link.GMap, Position: link.Position, Ver: super.Links[link].Ver})
	}
	return seen
}

// brickFailed notes that a brick is gone for good, here and in the agreed state. Its
// links go to other members.
func (n *Node) brickFailed(number uint32, err error) {
	n.opt.Log.Error("brick failed; the node keeps serving what it can", "brick", number, "error", err)
	n.later(func() { n.reportBrickFailed(n.incarnation.Load(), number, err) })
}

func (n *Node) reportBrickFailed(incarnation uint64, number uint32, why error) {
	if n.ctx.Err() != nil || incarnation == 0 {
		return // the node is just starting: serve looks again
	}
	n.proposeUntilDecided(meta.Command(&metapb.BrickFailed{Node: uint32(n.self), Incarnation: incarnation, Brick: number, Why: strings.ToValidUTF8(why.Error(), "?")}), func(_ *meta.State, err error) {
		if err != nil {
			n.opt.Log.Error("the cluster could not be told that a brick has failed", "brick", number, "error", err)
		}
	})
}

// has reports whether all bricks are open on which a server has links of a placement.
func (s *storage) has(state *meta.State, self placement.NodeID, gmap uint32) bool {
	for _, b := range state.Node(self).Further {
		open := slices.ContainsFunc(s.bricks, func(o openBrick) bool { return o.number == b.Number })
		if !open && slices.ContainsFunc(state.LinksOn(self, b.Number), func(l placement.LinkID) bool { return l.GMap == gmap }) {
			return false
		}
	}
	return true
}

// AddBricks makes the running node use the bricks that its configuration names at present: new
// ones, and those that could not be opened before. Bricks that are open stay open. The new ones
// are opened in the background, and Status reports how that went. Only one call may run at a
// time.
func (n *Node) AddBricks(list []BrickOptions) {
	n.addBricks(list, func(o *BrickOptions) BrickEnv { return furtherBrickEnv(o, n.opt.Log) })
}

func (n *Node) addBricks(list []BrickOptions, env func(*BrickOptions) BrickEnv) {
	n.openAdded(n.bricks.update(list, env))
}

// openAdded opens further bricks that have been added to the configured ones.
func (n *Node) openAdded(fresh []*configuredBrick) {
	if len(fresh) == 0 {
		return
	}
	n.run(func() {
		if !n.env.Manual {
			select {
			case <-n.ready:
			case <-n.ctx.Done():
			}
		}
		if n.Started() {
			n.openFurtherBricks(n.incarnation.Load())
		}
	})
}

// closeRemoved closes a brick that has been removed from the agreed state, once nothing is left
// on it of the links that it held.
func (n *Node) closeRemoved(b openBrick) {
	if b.Failed() == nil && len(b.Links()) > 0 {
		return // it is being discarded; the next look comes soon
	}
	n.bricks.markClosing(b.conf)
	n.applying.Lock()
	st := *n.storage.Load()
	st.bricks = slices.DeleteFunc(slices.Clone(st.bricks), func(o openBrick) bool { return o.conf == b.conf })
	n.storage.Store(&st)
	st.replica.Remove(b.number)
	n.applying.Unlock()
	// Who has seen it among the others a moment ago may still ask it something.
	n.env.Clock.AfterFunc(n.opt.Times.Admission, func() {
		n.run(func() {
			// Without marks of links it is a new one to whoever adds it again. One that has failed keeps them.
			marks := b.UpdateSuper(func(s *brick.Super) error { clear(s.Links); return nil })
			err := errors.Join(marks, b.Close())
			n.opt.Log.Info("brick closed", "path", b.conf.Path, "error", err)
			n.openAdded(n.bricks.removeClosed(b.conf))
		})
	})
}
