package appliance

import (
	"context"

	"petal/appliance/api"
)

var _ api.SyncService = (*appliance)(nil)

func (a *appliance) Sync(ctx context.Context) error { return refusal(a.node.Sync(ctx)) }
