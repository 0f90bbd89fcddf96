package appliance

import (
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
