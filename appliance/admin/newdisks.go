package admin

import (
	"context"
	"fmt"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// warnOneCopy warns if the named disk has no redundancy. It skips replicas and the temporary disks of restores.
func (a *core) warnOneCopy(ctx context.Context, name string) {
	s := a.node.State()
	if d := s.Disk(name); d != nil && !d.Replica && !disks.IsRestoring(name) {
		warnAboutScheme(ctx, s, name, s.PlacementOf(d.Family).Scheme)
	}
}

// warnAboutScheme warns if a disk that has or will have the given scheme has no redundancy.
func warnAboutScheme(ctx context.Context, s *meta.State, disk string, scheme placement.Scheme) {
	if scheme.Copies() > 1 {
		return
	}
	when := ""
	if len(s.DataNodes()) < 2 {
		when = "once there is a second node, "
	}
	api.Warn(ctx, fmt.Sprintf("disk %s has no redundancy, so it loses data if a drive fails; "+
		"%s`petal disk set %[1]s --scheme mirror` adds a second copy", disk, when))
}
