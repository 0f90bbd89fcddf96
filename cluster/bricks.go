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

// storage holds a node's open bricks and the services that use them. It is immutable.
type storage struct {
	bricks  []openBrick // bricks[0] is the first brick, without which the node does not start
	replica *replica.Server
	shards  *shard.Service
	keeper  *keeper.Keeper
}

type openBrick struct {
	*brick.Brick
	conf   *configuredBrick
	number uint32        // number in the cluster state
	probed *atomic.Int64 // start time of the probe in flight, or 0
}

// stalled reports whether the drive has not answered for longer than limit. It starts a probe unless one is
// in flight.
func (b *openBrick) stalled(now, limit time.Duration) bool {
	if at := b.probed.Load(); at != 0 {
		return now-time.Duration(at) >= limit
	}
	b.probed.Store(int64(now))
	b.Probe(func(error) { b.probed.Store(0) }) // a failed brick needs no handling here: its links exclude it
	return false
}

// localBricks implements volume.Brick for all bricks of this node.
type localBricks struct{ n *Node }

// Failed implements volume.Brick. A link that is moving between two bricks survives the failure of one if the
// other has a complete copy.
func (l localBricks) Failed(link placement.LinkID) error {
	for _, b := range l.n.storage.Load().bricks {
		if err := b.Failed(); err != nil && l.needs(link, b.number) {
			return err
		}
	}
	return nil
}

// needs reports whether a link is on the brick, and this node has no complete copy of the link on another
// brick.
func (l localBricks) needs(link placement.LinkID, brick uint32) bool {
	s := l.n.State()
	m, on := s.MemberOn(link, placement.Brick{Server: l.n.self, Number: brick})
	info := s.LinkInfo(link)
	return on && info.InSync&^info.Filling&info.On(l.n.self).Without(m) == 0
}

func (l localBricks) Missing(link placement.LinkID) error {
	s := l.n.State()
	node := s.Node(l.n.self)
	if node == nil {
		return nil
	}
	on := node.Brick(s.BrickOf(link, l.n.self))
	if on.Number == 0 || !l.needs(link, on.Number) || l.n.brickAt(on.Number) != nil {
		return nil
	}
	return l.n.bricks.whyNotOpen(&on)
}

func (l localBricks) Usage(f placement.Family, n placement.Epoch) (sum int64) {
	for _, b := range l.n.storage.Load().bricks {
		sum += b.Usage(f, n)
	}
	return sum
}

// furtherBrick is a brick, other than the node's first, that is being opened.
type furtherBrick struct {
	*configuredBrick
	n           *Node
	incarnation uint64
	super       *brick.Super
	id          brick.Identity
	done        func() // called when the brick serves or has failed
}

// openFurtherBricks opens the further bricks that have not been tried yet. Each independently passes these
// steps:
//
//	OpenBrick committed -> brick opened -> Confirm committed -> links served
//	(assigns a number)     (records start)  (new link versions)
//
// A brick that cannot be opened stays out of service until AddBricks is called, while the node serves the
// others. openFurtherBricks returns when all bricks are open or have failed, or after furtherWait.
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
	n.registerBricks(incarnation, append(known, empty...)) // known bricks first: an empty brick may be at the former path of a known one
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

// furtherWait limits how long a start waits for the further bricks. Commands of hosts would block on unopened
// bricks.
const furtherWait = 30 * time.Second

// identify checks that the brick belongs to this node, or assigns an ID if the directory is empty.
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
		return &meta.Error{Kind: meta.ErrInUse, Thing: fmt.Sprintf("brick %x", super.Brick),
			Why:    "it holds data of this node, but the node has continued without it",
			Advice: "remove it from petal.toml, or replace it with an empty directory; keep it for as long as its data may be needed"}
	default:
		x.id.Brick = super.Brick
		if err := checkNotOlder(n.State(), n.brickOptions(x.configuredBrick, 0), super); err != nil {
			return err
		}
	}
	return n.bricks.claimID(x.configuredBrick, x.id.Brick)
}

// registerBricks records the bricks in the cluster state, one after the other, and opens them.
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

// reportUnnamedBricks reports bricks as failed if they hold data but are missing from the configuration.
func (n *Node) reportUnnamedBricks(incarnation uint64) {
	s := n.State()
	for _, b := range s.Node(n.self).Further {
		if len(s.PartsOn(n.self, b.Number)) > 0 && n.bricks.whyNotOpen(&b) == errNotNamed {
			n.reportBrickFailed(incarnation, b.Number, errNotNamed)
		}
	}
}

// open opens the brick, records this start on it (R14), and begins to serve its links.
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
	n.applying.Lock() // once the brick is in n.storage, Close closes it with the others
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
	n.logEvent(meta.BrickNotOpened, fmt.Sprintf("brick %s of node %s could not be opened: %v", x.Path, s.NameOf(n.self), err), nil)
}

// openingLate is how long a brick may take to open before the delay is logged.
const openingLate = 5 * time.Second

// openAndRecordStart opens a brick, and stores the cluster state and the incarnation on it before it serves
// (R14).
func (n *Node) openAndRecordStart(o brick.Options, incarnation uint64) (*brick.Brick, *brick.Recovery, error) {
	late := n.env.Clock.AfterFunc(openingLate, func() { n.opt.Log.Info("a brick is taking a long time to open", "path", o.Path) })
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

func foreignBrickError(super *brick.Super, own brick.Identity) error {
	why := fmt.Sprintf("it belongs to node %d, but this is node %d", super.Server, own.Server)
	if super.Cluster != own.Cluster {
		why = fmt.Sprintf("it belongs to cluster %x, but this node belongs to cluster %x", super.Cluster, own.Cluster)
	}
	return &meta.Error{Kind: meta.ErrInUse, Thing: fmt.Sprintf("brick %x", super.Brick), Why: why,
		Advice: "correct the path in the configuration, or give the node an empty directory"}
}

// seenLinks returns the link versions that a superblock has recorded.
func seenLinks(super *brick.Super) (seen []*metapb.SeenLink) {
	for _, link := range sortedKeys(super.Links) {
		seen = append(seen, &metapb.SeenLink{Gmap: link.GMap, Position: link.Position, Ver: super.Links[link].Ver})
	}
	return seen
}

// brickFailed records the permanent failure of a brick in the cluster state, so that other members take over
// its links.
func (n *Node) brickFailed(number uint32, err error) {
	n.opt.Log.Error("brick failed; the node continues to serve without it", "brick", number, "error", err)
	n.later(func() { n.reportBrickFailed(n.incarnation.Load(), number, err) })
}

func (n *Node) reportBrickFailed(incarnation uint64, number uint32, why error) {
	if n.ctx.Err() != nil || incarnation == 0 {
		return // during a start, serve checks the bricks again
	}
	cmd := &metapb.BrickFailed{Node: uint32(n.self), Incarnation: incarnation, Brick: number, Why: strings.ToValidUTF8(why.Error(), "?")}
	n.proposeUntilDecided(meta.Command(cmd), func(_ *meta.State, err error) {
		if err != nil {
			n.opt.Log.Error("could not record the failure of a brick in the cluster state", "brick", number, "error", err)
		}
	})
}

// has reports whether this node has opened all its bricks that hold links of the gmap.
func (s *storage) has(state *meta.State, self placement.NodeID, gmap uint32) bool {
	for _, b := range state.Node(self).Further {
		open := slices.ContainsFunc(s.bricks, func(o openBrick) bool { return o.number == b.Number })
		if !open && slices.ContainsFunc(state.LinksOn(self, b.Number), func(l placement.LinkID) bool { return l.GMap == gmap }) {
			return false
		}
	}
	return true
}

// AddBricks opens, in the background, the bricks of list that are new or could not be opened before. Open
// bricks stay open. Status reports the outcome. Calls must not overlap.
func (n *Node) AddBricks(list []BrickOptions) {
	n.addBricks(list, func(o *BrickOptions) BrickEnv { return furtherBrickEnv(o, n.opt.Log) })
}

func (n *Node) addBricks(list []BrickOptions, env func(*BrickOptions) BrickEnv) {
	n.openAdded(n.bricks.update(list, env))
}

// openAdded opens newly configured bricks once the node has started.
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

// closeRemoved closes a brick that was removed from the cluster state, once the data of its links has been
// discarded.
func (n *Node) closeRemoved(b openBrick) {
	if b.Failed() == nil && len(b.Links()) > 0 {
		return // the caller tries again
	}
	n.bricks.markClosing(b.conf)
	n.applying.Lock()
	st := *n.storage.Load()
	st.bricks = slices.DeleteFunc(slices.Clone(st.bricks), func(o openBrick) bool { return o.conf == b.conf })
	n.storage.Store(&st)
	st.replica.Remove(b.number)
	n.applying.Unlock()
	// Callers that have just loaded the previous storage may still use the brick.
	n.env.Clock.AfterFunc(n.times.Current().Admission, func() {
		n.run(func() {
			// Clear the link versions, so that the brick counts as new if it is added again. This fails on a
			// failed brick.
			marks := b.UpdateSuper(func(s *brick.Super) error { clear(s.Links); return nil })
			err := errors.Join(marks, b.Close())
			n.opt.Log.Info("brick closed", "path", b.conf.Path, "error", err)
			n.openAdded(n.bricks.removeClosed(b.conf))
		})
	})
}
