package admin

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"petal/cluster/meta"
	"petal/placement"
)

// familyIndex knows which disks lie in a family, or have snapshots there. It follows the agreed state
// by its differences, so that a question about one disk does not look at all others. It is safe for
// concurrent use.
type familyIndex struct {
	mu    sync.Mutex
	state *meta.State                          // that parts is of
	parts map[placement.Family]map[meta.ID]int // by disk: how many of it and its snapshots
}

// disksIn returns the disks that have a part in one of the families, by name. s may be older than the
// state of an earlier call.
func (x *familyIndex) disksIn(s *meta.State, families ...placement.Family) []*meta.Disk {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.follow(s)
	found := map[*meta.Disk]bool{}
	for _, f := range slices.Compact(slices.Sorted(slices.Values(families))) {
		for id := range x.parts[f] {
			found[s.DiskByID(id)] = true
		}
	}
	return slices.SortedFunc(maps.Keys(found), func(a, b *meta.Disk) int { return strings.Compare(a.Name, b.Name) })
}

func (x *familyIndex) follow(s *meta.State) {
	if x.state == nil {
		x.state, x.parts = &meta.State{}, map[placement.Family]map[meta.ID]int{}
	}
	s.DisksSince(x.state, func(then, now *meta.Disk) {
		if now != nil {
			x.count(now.Family, now.ID, +1)
		}
		if then != nil {
			x.count(then.Family, then.ID, -1)
		}
	})
	s.SnapshotsSince(x.state, func(then, now *meta.Snapshot) {
		if now != nil {
			x.count(now.Family, now.Disk, +1)
		}
		if then != nil {
			x.count(then.Family, then.Disk, -1)
		}
	})
	x.state = s
}

func (x *familyIndex) count(f placement.Family, disk meta.ID, change int) {
	if x.parts[f] == nil {
		x.parts[f] = map[meta.ID]int{}
	}
	if x.parts[f][disk] += change; x.parts[f][disk] == 0 {
		delete(x.parts[f], disk)
	}
	if len(x.parts[f]) == 0 {
		delete(x.parts, f)
	}
}

// tree says which disks were made of which snapshots.
type tree struct {
	snapshots  map[epoch]string   // as DISK@NAME
	clones     map[epoch][]string // disks that begin there
	referenced func() map[meta.Source]uint64
	state      *meta.State
	bases      map[epoch]base // of the families that baseOf was asked about
}

// base is what an epoch node builds on.
type base struct {
	snapshot string // the nearest one among its ancestors, as DISK@NAME
	bytes    uint64 // stored at all its ancestors
}

// baseOf goes through a family once, however many of its snapshots are listed.
func (a snapshots) baseOf(t tree, at epoch) base {
	if _, known := t.bases[at]; !known {
		for _, x := range t.state.Family(at.family).Nodes { // parents come first
			var b base
			if up := (epoch{at.family, x.Parent}); x.Parent != 0 {
				b = base{cmp.Or(t.snapshots[up], t.bases[up].snapshot), t.bases[up].bytes + a.node.Stored(up.family, up.epoch)}
			}
			t.bases[epoch{at.family, x.ID}] = b
		}
	}
	return t.bases[at]
}

// epoch is an epoch node of any family.
type epoch struct {
	family placement.Family
	epoch  placement.Epoch
}

// treeOf returns the tree of all disks.
func treeOf(s *meta.State) tree { return treeAmong(s, s.Disks()) }

// treeAmong returns a tree that is right for the families in which no other disks have a part.
func treeAmong(s *meta.State, disks []*meta.Disk) tree {
	nodes := 0 // about
	for _, d := range disks {
		nodes += len(s.Family(d.Family).Nodes)
	}
	nodes = min(nodes, s.SnapshotCount()+len(disks)) // clones count the same ones
	t := tree{make(map[epoch]string, nodes), map[epoch][]string{}, sync.OnceValue(s.Referenced), s, make(map[epoch]base, nodes)}
	for _, d := range disks {
		for _, snap := range s.Snapshots(d.ID) {
			t.snapshots[epoch{snap.Family, snap.Epoch}] = d.Name + "@" + snap.Name
		}
	}
	for _, d := range disks {
		if from, ok := cloneSource(s, d); ok && t.origin(s, d) != "" {
			t.clones[from] = append(t.clones[from], d.Name)
		}
	}
	return t
}

// cloneSource returns where a clone has its first blocks from.
func cloneSource(s *meta.State, d *meta.Disk) (from epoch, ok bool) {
	nodes := s.Family(d.Family).Nodes
	at := slices.IndexFunc(nodes, func(x meta.Epoch) bool { return x.ID == d.FirstEpoch })
	if at < 0 || nodes[at].Parent == 0 {
		return from, false
	}
	return epoch{d.Family, nodes[at].Parent}, true
}

// origin is the snapshot of which a disk is a clone, as DISK@NAME; empty if it is none, or
// the snapshot is deleted, or is its own, as the first one of a disk that was received.
func (t tree) origin(s *meta.State, d *meta.Disk) string {
	from, _ := cloneSource(s, d)
	if name := t.snapshots[from]; !strings.HasPrefix(name, d.Name+"@") {
		return name
	}
	return ""
}
