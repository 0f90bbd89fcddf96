package offline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"

	"petal/appliance/config"
	"petal/appliance/logging"
	"petal/cluster"
	"petal/cluster/phrase"
)

// InitCluster makes the node of conf the first node of a cluster. The node must not be running.
// If it has run alone, it keeps its disks.
func InitCluster(ctx context.Context, conf *config.Config, name string, logTo io.Writer) error {
	opt, err := clusterOptions(conf, logTo)
	if err != nil {
		return err
	}
	return ExplainOpen(cluster.Init(ctx, opt, name))
}

// JoinCluster makes the node of conf a member of the cluster that created the token. The node
// must not be running, and must never have been in another cluster. If replace is not
// empty, the node takes the place of the dead member with that name. The result lost is that of
// cluster.Replace.
func JoinCluster(ctx context.Context, conf *config.Config, token, replace string, logTo io.Writer) (lost string, err error) {
	opt, err := clusterOptions(conf, logTo)
	if err != nil {
		return "", err
	}
	if replace == "" {
		err = cluster.Join(ctx, opt, token)
	} else {
		lost, err = cluster.Replace(ctx, opt, token, replace)
	}
	if _, unreachable := errors.AsType[*net.OpError](err); unreachable || errors.Is(err, context.DeadlineExceeded) {
		err = config.WithHint(fmt.Errorf("no node of the cluster has answered: %w", err),
			"check that the cluster's nodes are up, and that this machine can reach their cluster.listen addresses")
	}
	if err = ExplainOpen(err); err != nil && phrase.HintOf(err) == "" {
		err = config.WithHint(err, "run `petal cluster token` on a node of the cluster to get a new token")
	}
	return lost, err
}

// Member reports whether the node with that directory is in a cluster with other nodes.
func Member(dir string) bool { return cluster.Member(dir) }

// clusterOptions checks a configuration for init or join, switches to the node's user, and converts the
// configuration.
func clusterOptions(conf *config.Config, logTo io.Writer) (cluster.Options, error) {
	if err := CheckConfig(conf, "configuration"); err != nil {
		return cluster.Options{}, err
	}
	if conf.Cluster.Listen == "" {
		return cluster.Options{}, config.WithHint(errors.New("the node has no address at which other nodes can reach it"),
			"set listen in the [cluster] table of petal.toml, or give --listen ADDRESS:PORT with --dir")
	}
	if err := ActAsOwner(conf); err != nil {
		return cluster.Options{}, err
	}
	return NodeOptions(conf, logging.New(conf.Log, logTo)), nil
}

// CheckUnused returns nil if the node is standalone and has nothing that an administrator has created. If the node is
// unused in this sense and the argument discard is true, CheckUnused also removes the node's state and empties its
// bricks.
func CheckUnused(ctx context.Context, conf *config.Config, discard bool, logTo io.Writer) error {
	if err := ActAsOwner(conf); err != nil {
		return err
	}
	opt := NodeOptions(conf, logging.New(conf.Log, logTo))
	if discard {
		return ExplainOpen(cluster.DiscardUnused(ctx, opt))
	}
	return ExplainOpen(cluster.CheckUnused(ctx, opt))
}
