package admin

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// parity seals disks with parity, and reports usable space.
type parity struct{ *core }

// queryTimeout returns a context that limits how long other nodes may take to report their space. If this
// node has no quorum, the context expires immediately. Without a quorum, the cluster state does not show
// which nodes are down, so every query would otherwise wait for those nodes until it timed out.
func (a *core) queryTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if !a.hasQuorum() {
		return context.WithTimeout(ctx, 0)
	}
	return context.WithTimeout(ctx, 500*time.Millisecond)
}

// parities returns a function that adds the space figures to the description of a disk with parity. That
// function queries the nodes at most once, no matter how often it is called. The query covers the family that
// the last argument names, or all families if that argument is 0.
func (a *core) parities(ctx context.Context, s *meta.State, only placement.Family) func(*disks.Disk, api.Disk) api.Disk {
	spaces := sync.OnceValue(func() map[placement.Family]cluster.ParitySpace {
		ctx, cancel := a.queryTimeout(ctx)
		defer cancel()
		return a.node.ParitySpace(ctx, only)
	})
	waits := map[uint32]string{}
	return func(d *disks.Disk, out api.Disk) api.Disk {
		g := s.PlacementOf(d.Family)
		if !g.Scheme.Seals() {
			return out
		}
		if _, known := waits[g.ID]; !known {
			waits[g.ID] = health.SealingWaits(s, g.ID)
		}
		out.Parity = &api.Parity{Waits: waits[g.ID]}
		addSpace(out.Parity, spaces()[d.Family])
		out.Used = out.Parity.Hot + out.Parity.Sealed // more accurate than this node's estimate
		out.Own = min(out.Own, out.Used)
		return out
	}
}

func addSpace(p *api.Parity, x cluster.ParitySpace) {
	p.Hot, p.Sealed, p.Estimated = p.Hot+x.Hot, p.Sealed+x.Sealed, p.Estimated || x.Estimated
	p.Overhead += x.Stored - min(x.Stored, x.Hot+x.Sealed)
}

// parityDisk returns the named disk, or an error if it has no parity.
func parityDisk(s *meta.State, name string) (*disks.Disk, error) {
	switch d := s.Disk(name); {
	case d == nil:
		return nil, apierr.NoDisk(name)
	case !s.PlacementOf(d.Family).Scheme.Seals():
		return nil, &api.Error{Kind: api.Invalid,
			Message: fmt.Sprintf("disk %q has the scheme %s, and only disks with parity are sealed", name, s.PlacementOf(d.Family).Scheme),
			Advice:  fmt.Sprintf("`petal disk set %s --scheme parity` converts it; that needs at least three nodes", name)}
	default:
		return d, nil
	}
}

func (a parity) SealDisk(ctx context.Context, name string) (api.Sealing, error) {
	d, err := parityDisk(a.node.State(), name)
	if err == nil {
		err = a.node.Submit(ctx, &metapb.Freeze{Family: uint32(d.Family)})
	}
	if err != nil {
		return api.Sealing{}, apierr.From(err)
	}
	return a.Sealing(ctx, name)
}

func (a parity) Sealing(ctx context.Context, name string) (api.Sealing, error) {
	s := a.node.State()
	d, err := parityDisk(s, name)
	if err != nil {
		return api.Sealing{}, err
	}
	ctx, cancel := a.queryTimeout(ctx)
	defer cancel()
	g := s.PlacementOf(d.Family)
	out := api.Sealing{Links: g.NumLinks, Waits: health.SealingWaits(s, g.ID)}
	if frozen := s.Family(d.Family).Frozen; !frozen.IsZero() {
		out.Left = max(0, g.NumLinks-a.node.AllSealedLinks(ctx, d.Family, frozen))
	}
	if full := s.FullBrickIn(d, g.Classes.Shards); full != "" && out.Left > 0 && out.Waits == "" {
		out.Waits = full + ", and may have no room for shards"
	}
	return out, nil
}

func (a parity) Space(ctx context.Context) (out api.Space, _ error) {
	ctx, cancel := a.queryTimeout(ctx)
	defer cancel()
	s := a.node.State()
	var wg sync.WaitGroup
	var all api.Provision
	var byClass map[string]*api.Provision
	wg.Go(func() { all, byClass = a.monitor.Provision(ctx) })
	wg.Go(func() {
		out.Classes, out.Capacity = a.classSpaces(ctx, s), []api.Capacity{}
		if at := slices.IndexFunc(out.Classes, func(c api.ClassSpace) bool { return c.Default }); at >= 0 {
			out.Capacity = out.Classes[at].Capacity
		}
	})
	if slices.ContainsFunc(s.GMaps(), func(g *placement.GMap) bool { return g.Scheme.Seals() }) {
		out.Parity = &api.Parity{}
		for _, x := range a.node.ParitySpace(ctx, 0) {
			addSpace(out.Parity, x)
		}
	}
	trash, err := a.api.Trash(ctx)
	if trash.Keep > 0 || trash.Entries > 0 {
		out.Trash = &trash
	}
	wg.Wait()
	out.Provision = &all
	for i := range out.Classes {
		out.Classes[i].Provision = byClass[out.Classes[i].Class]
	}
	return out, err
}

// newDiskNodes returns the nodes on which the cluster may place new data of a class.
func newDiskNodes(s *meta.State, class placement.Class, now time.Time) []*layout.Node {
	return slices.DeleteFunc(layout.NodesWith(s.Destinations(now), class), func(v *layout.Node) bool { return !s.CanEncrypt(v, class) })
}

// parityFor returns the scheme that "parity" means for a number of nodes. It prefers a scheme that survives
// two failures to a more compact one that survives only one, provided that the safer scheme takes less space
// than a mirror.
func parityFor(nodes int) placement.Scheme {
	for _, s := range []placement.Scheme{placement.Parity(8, 2), placement.Parity(4, 2), placement.Parity(4, 1)} {
		if s.Width() <= nodes {
			return s
		}
	}
	return placement.Parity(2, 1)
}

// maxDrivesForMirror is the number of drives up to which two copies are the default. The risk that two drives of one link fail together
// grows with their number; docs/planning.md computes it.
const maxDrivesForMirror = 30

// needsThreeCopies reports whether mirror3 is the default in a class. It counts the nodes that are down, so that an outage does not
// silently cost a new disk its third copy. The rule is not part of State.DefaultScheme, because old commands depend on that.
func needsThreeCopies(s *meta.State, class placement.Class) bool {
	var nodes, drives int
	for _, v := range layout.NodesWith(s.DataNodes(), class) {
		if !v.Draining && s.CanEncrypt(v, class) {
			nodes++
			drives += len(v.BricksIn(class))
		}
	}
	return drives > maxDrivesForMirror && nodes >= placement.Mirror3.Copies()
}

// defaultScheme returns the name of the scheme that a new disk gets in a class, unless its request names one.
func defaultScheme(s *meta.State, class placement.Class) string {
	if needsThreeCopies(s, class) {
		return placement.Mirror3.String()
	}
	return s.DefaultScheme()
}

// chooseScheme replaces the name "parity" by a specific scheme, and an empty name by mirror3 in a large class. It also returns notes
// if the cluster is too small for all guarantees of the scheme. It does not check whether the scheme is
// possible; the cluster refuses one that is not. The class is that of the sealed data.
func chooseScheme(s *meta.State, asked string, class placement.Class, now time.Time) (name string, notes []string) {
	if asked == "" && needsThreeCopies(s, class) {
		return placement.Mirror3.String(), nil
	}
	nodes := len(newDiskNodes(s, class, now))
	kind, _ := placement.ParseScheme(asked)
	if asked == api.AnyParity {
		kind = parityFor(nodes)
	}
	if !kind.Seals() {
		return asked, nil
	}
	k, m := kind.Shards()
	if asked == api.AnyParity {
		notes = append(notes, fmt.Sprintf("with %d nodes%s, petal chose %v: sealed data takes %g times its size, and survives the loss of %s",
			nodes, s.InClass(class), kind, float64(k+m)/float64(k), phrase.Count(m, "node")))
	}
	if nodes == k+m {
		notes = append(notes, fmt.Sprintf("%v needs all %d nodes%s; until another node joins, "+
			"you cannot drain a node, and petal cannot rebuild the shards of a lost node", kind, nodes, s.InClass(class)))
	}
	if len(s.Nodes()) <= 2*m {
		notes = append(notes, fmt.Sprintf("the data survives the loss of %s, "+
			"but the cluster may then lose its quorum and stop serving: add a witness (`petal node witness`) or a node", phrase.Count(m, "node")))
	}
	return kind.String(), notes
}
