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

// familyIndex maps each family to the disks that are in it or have snapshots in it. It is updated from the
// differences between states, so describing one disk does not visit all others. It is safe for concurrent
// use.
type familyIndex struct {
	mu    sync.Mutex
	state *meta.State                          // the state that parts describes
	parts map[placement.Family]map[meta.ID]int // per family and disk: the number of its snapshots there, plus 1 for the disk itself
}

// disksIn returns the disks of some families, sorted by name. s may be older than in an earlier call.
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

// tree records which disks were cloned from which snapshots.
type tree struct {
	snapshots  map[epoch]string   // as DISK@NAME
	clones     map[epoch][]string // names of the disks that were cloned from the epoch
	referenced func() map[meta.Source]uint64
	state      *meta.State
	bases      map[epoch]base // cache of baseOf
}

// base describes the ancestors of an epoch.
type base struct {
	snapshot string // the nearest snapshot among them, as DISK@NAME
	bytes    uint64 // total bytes stored in the ancestors
}

// baseOf returns the base of an epoch. It computes those of the whole family in one pass, and caches them in
// t.
func (a snapshots) baseOf(t tree, at epoch) base {
	if _, known := t.bases[at]; !known {
		for x := range t.state.Family(at.family).Epochs() { // parents come first
			var b base
			if up := (epoch{at.family, x.Parent}); x.Parent != 0 {
				b = base{cmp.Or(t.snapshots[up], t.bases[up].snapshot), t.bases[up].bytes + a.node.Stored(up.family, up.epoch)}
			}
			t.bases[epoch{at.family, x.ID}] = b
		}
	}
	return t.bases[at]
}

// epoch identifies an epoch among those of all families.
type epoch struct {
	family placement.Family
	epoch  placement.Epoch
}

func treeOf(s *meta.State) tree { return treeAmong(s, s.Disks()) }

// treeAmong returns the tree of some disks. It is complete for a family only if all its disks are given.
func treeAmong(s *meta.State, disks []*meta.Disk) tree {
	epochs := 0 // an estimate, to size the maps
	for _, d := range disks {
		epochs += s.Family(d.Family).EpochCount()
	}
	epochs = min(epochs, s.SnapshotCount()+len(disks)) // clones share their epochs
	t := tree{make(map[epoch]string, epochs), map[epoch][]string{}, sync.OnceValue(s.Referenced), s, make(map[epoch]base, epochs)}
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

// cloneSource returns the epoch from which a disk was cloned. ok is false if the disk is not a clone.
func cloneSource(s *meta.State, d *meta.Disk) (from epoch, ok bool) {
	f := s.Family(d.Family)
	if !f.Has(d.FirstEpoch) || f.Epoch(d.FirstEpoch).Parent == 0 {
		return from, false
	}
	return epoch{d.Family, f.Epoch(d.FirstEpoch).Parent}, true
}

// origin returns the snapshot from which a disk was cloned, as DISK@NAME. It returns "" if the disk is not a
// clone, if the snapshot was deleted, or if the snapshot belongs to the disk itself, as after a receive.
func (t tree) origin(s *meta.State, d *meta.Disk) string {
	from, _ := cloneSource(s, d)
	if name := t.snapshots[from]; !strings.HasPrefix(name, d.Name+"@") {
		return name
	}
	return ""
}
