package cli

import (
	"context"
	"time"

	"petal/appliance/backup"
	"petal/appliance/rebuild"
)

// optionalNodeTimeout is how long a command that can do without a node waits for one.
const optionalNodeTimeout = 10 * time.Second

// liveNames asks the cluster for the present names of its disks, if the command names one. It returns an error only if the
// command needs a node anyway.
func liveNames(ctx context.Context, c *call) (live rebuild.LiveNames, _ error) {
	if c.arg(1) == "" {
		return live, nil
	}
	createsDisk := c.arg(2) != ""
	needsNode := createsDisk || isStoreName(c.arg(0))
	if !needsNode {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, optionalNodeTimeout)
		defer cancel()
	}
	disks, err := c.node().Disks(ctx)
	if err != nil && needsNode {
		return live, err
	} else if err != nil {
		return live, nil
	}
	live.Names = backup.Names{}
	for _, d := range disks {
		live.Names[d.Name] = d.ID
	}
	stores, _ := c.client().BackupStores(ctx) // a token with a prefix may not list them
	for _, x := range stores {
		live.Origins = append(live.Origins, x.Origin)
	}
	status, _ := c.client().Status(ctx)
	live.ClusterID = status.ClusterID
	return live, nil
}
