package admin

import (
	"context"
	"net/netip"

	"petal/appliance/api"
	"petal/appliance/transfer"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
)

// Attribute returns the context of a request. It names the sender, and binds the names that the client has bound with api.BindDisk.
// It ignores those outside the caller's scope, because a refusal would reveal that such a disk exists.
func (s *Service) Attribute(ctx context.Context, who string, from netip.Addr) context.Context {
	var bound []*disks.Disk
	for name, text := range api.BoundDisks(ctx) {
		if s.diskService.mayUseDisk(ctx, name) {
			id, _ := transfer.ParseDiskID(text) // an invalid ID matches no disk
			bound = append(bound, &disks.Disk{Name: name, ID: id})
		}
	}
	return s.audit.Attribute(meta.BindNames(ctx, bound...), who, from)
}
