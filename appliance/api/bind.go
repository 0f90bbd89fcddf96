package api

import (
	"context"
	"maps"

	"petal/appliance/api/internal/protocol"
)

// BindDisk returns a context for requests that name a disk which the caller has already looked up. If another disk than the one
// with this Disk.ID has the name, they change nothing and fail with the kind InUse. Nodes before petal 0.5 ignore the condition.
func BindDisk(ctx context.Context, name, id string) context.Context {
	bound := map[string]string{}
	maps.Copy(bound, BoundDisks(ctx))
	bound[name] = id
	return context.WithValue(ctx, protocol.DisksKey{}, bound)
}

// BoundDisks returns the IDs that BindDisk has recorded in a context, by name. The caller must not modify the result.
func BoundDisks(ctx context.Context) map[string]string {
	bound, _ := ctx.Value(protocol.DisksKey{}).(map[string]string)
	return bound
}
