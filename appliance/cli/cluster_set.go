package cli

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var clusterSetCommand = spec{
	name: "set", usage: "change the time scale of the cluster", must: "--time-scale N",
	description: `The time scale multiplies the cluster's leases and timeouts. Raise it if slow or busy
machines lose their leases. A failover then takes longer by the same factor.

When a host loses a path, it must wait before it retries a command on another path. The
wait is 5 seconds times the scale (replacement_timeout in open-iscsi, fast_io_fail_tmo in
multipathd). Raise the hosts' timeouts before you raise the scale. If you lower the scale,
lower the timeouts only after the change is complete.

The disks stay in use. The change takes up to 17 seconds times the old scale, and
continues if this command is interrupted. Nodes that are down or join later adopt the
new scale, whatever their petal.toml says.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "time-scale", Usage: "multiply the default leases and timeouts by `N`, from 0.1 to 100"},
		&cli.BoolFlag{Name: "wait", Usage: "wait until the change is complete"},
	),
	run: runClusterSet,
}

func runClusterSet(c *call) error {
	const hint = "give a number from 0.1 to 100, such as --time-scale 2"
	if !c.IsSet("time-scale") {
		return c.misuse("--time-scale is missing", hint)
	}
	scale, err := strconv.ParseFloat(c.String("time-scale"), 64)
	if err != nil || math.IsNaN(scale) || math.IsInf(scale, 0) {
		return c.misuse(fmt.Sprintf("--time-scale %q is not a number", c.String("time-scale")), hint)
	}
	node := c.node()
	cluster, err := node.ChangeCluster(c.ctx(), api.ClusterChange{TimeScale: scale})
	if err != nil {
		return err
	}
	t := *cmp.Or(cluster.TimeScale, &api.TimeScale{})
	if c.Bool("wait") {
		err = c.await("the change of the time scale", "`petal cluster status` shows its progress", func(ctx context.Context) (string, bool, error) {
			st, err := node.Status(ctx)
			t = *cmp.Or(st.Cluster.TimeScale, &t)
			return "time scale " + timeScaleText(t), !t.Changing(), err
		})
	}
	return c.line(t, err, "time scale %s", timeScaleText(t))
}

// timeScaleText describes a time scale, and what it requires of hosts.
func timeScaleText(t api.TimeScale) string {
	text := fmt.Sprint(t.Scale)
	switch {
	case t.Next != 0:
		text += fmt.Sprintf(", changing to %v", t.Next)
	case t.Former != 0:
		text += fmt.Sprintf(", completing the change from %v", t.Former)
	}
	return fmt.Sprintf("%s; a host that loses a path must wait %v s before it retries on another", text, math.Ceil(t.HostTimeout))
}
