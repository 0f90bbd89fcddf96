package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
)

// TakeOver makes ordinary disks of replicas, in one step, and then exports them. For disks that have been
// taken over and are not exported, it does only the second part.
func (a replications) TakeOver(ctx context.Context, t api.Takeover) (out api.Switched, err error) {
	if err := cmp.Or(checkOpen(t.Open, t.NoExport, t.Initiators), apierr.From(a.node.Sync(ctx))); err != nil {
		return out, err
	}
	disks, err := a.disksNamed(t.Disks)
	if err != nil {
		return out, err
	}
	if t.Initiators, err = a.hostList(ctx, t.Initiators); err != nil {
		return out, err
	}
	s := a.node.State()
	again := !t.NoExport && !slices.ContainsFunc(disks, func(d *meta.Disk) bool { return !transfer.AwaitsExport(s, d) })
	var ids []meta.ID
	for _, d := range disks {
		if !d.Replica && !again {
			return out, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q is no replica: hosts may use it already", d.Name), Advice: "`petal target map` exports it"}
		}
		ids = append(ids, d.ID)
	}
	latest := transfer.LatestCut(s, ids)
	if latest == nil {
		return out, &api.Error{Kind: api.Invalid, Message: "these disks have no snapshots that were made at the same moment: " + strings.Join(t.Disks, ", "),
			Advice: "`petal snapshot list` shows what they have; disks that do not belong together are taken over one by one"}
	}
	if !again {
		var cut []cluster.CutDisk
		for i, d := range disks {
			cut = append(cut, cluster.CutDisk{Disk: d.Name, BackTo: latest[i].Name, Replica: cluster.TakeOver})
		}
		if _, err := a.cutDisks(ctx, cut, nil); err != nil {
			return out, err
		}
		a.log.Info("disks taken over", "disks", t.Disks, "snapshot", latest[0].Name)
	}
	for _, d := range disks { // they are taken over, whatever fails now
		err = cmp.Or(err, a.receiver.DropParts(ctx, d.Name, ""), a.exportTaken(ctx, d, t))
	}
	if err != nil {
		return out, err
	}
	return a.switched(ctx, disks, latest[0].Name)
}

// exportTaken exports a disk that has been taken over. It is never open unless the request says so.
func (a replications) exportTaken(ctx context.Context, d *meta.Disk, t api.Takeover) error {
	s := a.node.State()
	g, _, err := a.node.GuardOf(s, d)
	if err == nil && len(s.Guards(d.ID)) == 0 {
		g = &cluster.Guard{Closed: true}
		err = a.node.StoreGuard(ctx, d.ID, g) // for its clones, if it stays unexported
	}
	if err != nil || t.NoExport {
		return apierr.From(err)
	}
	// The disk's own target may have stayed when it yielded, or an administrator may have prepared it. If that
	// has rules of its own which contradict those of the source, they are the ones for this cluster.
	wish := exportWish{initiators: t.Initiators, open: t.Open}
	own := s.Target(a.defaultTarget(d.Name))
	if own != nil && !own.OpenToAll(meta.LUN{}) && len(own.LUNs) == 0 && !t.Open && len(t.Initiators) == 0 && a.node.CheckGuarded(own.Name, g) != nil {
		wish.open = true
		api.Warn(ctx, fmt.Sprintf("disk %s has the access rules of the existing target %s, not those of its source", d.Name, own.Name))
	}
	return a.exportDisk(ctx, d.Name, wish, g)
}
