package admin

import (
	"context"
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
	"petal/placement"
)

// checkRoom refuses a transfer of at least the given bytes to the named disk, if they cannot fit without the space that is reserved
// for hosts. In doubt it accepts, because the drives stop a transfer at that reserve, whereas a wrong refusal would prevent a restore.
func (a *core) checkRoom(ctx context.Context, disk string, bytes uint64, kind placement.Scheme, classes placement.Classes) error {
	s := a.node.State()
	nodes := newDiskNodes(s, classes.Shards, time.Now())
	if bytes == 0 || len(nodes) < kind.Width() {
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, copyingTimeout)
	defer cancel()
	space, free := cluster.ClassSpace(asking, a.node, classes.Shards), uint64(0)
	for _, v := range s.DataNodes() {
		answer, answered := space[v.ID]
		if !answered {
			return nil
		}
		free += usableSpace(answer)
	}
	dataFor := func(free uint64) uint64 {
		if k, m := kind.Shards(); k > 0 {
			return free / uint64(k+m) * uint64(k)
		}
		return free / uint64(kind.Copies())
	}
	if bytes <= dataFor(free) {
		return nil
	}
	// Add the trash, and the data that is being freed.
	room, stored := dataFor(free+a.api.trash.reclaimable(ctx, s)[classes.Shards]), a.stored(ctx, 0)
	for _, f := range s.Families() {
		for x := range f.Epochs() {
			if f.Dropped || x.Dropped {
				room += stored(f.ID, x.ID)
			}
		}
	}
	if bytes <= room {
		return nil
	}
	return &api.Error{Kind: api.NoSpace,
		Message: fmt.Sprintf("there is not enough space for disk %q: it needs at least %s, and the drives have room for %s%s",
			disks.WithoutTemporarySuffix(disk), phrase.Size(bytes), phrase.Size(room), s.InClass(classes.Shards)),
		Advice: "add a drive (`" + health.BrickAddCommand(s, classes.Shards) + "`), or delete unneeded snapshots or other data; then try again"}
}
