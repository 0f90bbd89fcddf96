package cli

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/offline"
)

// A service that is started before setup makes a node with a brick on the system disk. A node cannot give
// up its first brick, so setup discards such a node if nobody has used it.

// unusedFlag is how setup looks at that node, and discards it, in a second process: whoever opens the
// node's files has to give up root.
var unusedFlag = &cli.StringFlag{Name: "unused-node", Usage: "`ACTION`, check or discard, for a node that was only started", Hidden: true}

var (
	checkUnused   = []string{"petal", "setup", "--unused-node", "check"}
	discardUnused = []string{"petal", "setup", "--unused-node", "discard"}
)

func runUnused(ctx context.Context, c *call) error {
	conf, err := config.Load(config.DefaultFile)
	if err != nil {
		return err
	}
	return offline.CheckUnused(ctx, conf, c.String(unusedFlag.Name) == "discard", c.err)
}

// unused reports whether the node is one that the service has made by itself, and that holds nothing.
// In doubt it is not. The step that discards the node checks again, after the node has stopped.
func (m *machine) unused(ctx context.Context, f *findings) bool {
	conf, err := config.Parse(config.DefaultFile, f.config)
	if err != nil || f.member || strings.HasPrefix(f.config, writtenWords) || conf.Node.Dir != config.DefaultDir ||
		len(conf.Bricks) != 1 || len(f.bricks) != 1 || f.bricks[0].Path != defaultBrick || slices.Contains(strings.Fields(f.fstab), defaultBrick) {
		return false
	}
	if f.running {
		return holdsNothing(ctx, m.node(f.config))
	}
	_, err = m.run(ctx, "", checkUnused...)
	return err == nil
}

// holdsNothing asks a running node what offline.CheckUnused finds out about a stopped one.
func holdsNothing(ctx context.Context, node *api.Client) bool {
	st, errStatus := node.Status(ctx)
	tokens, errTokens := node.AccessTokens(ctx)
	groups, errGroups := node.Groups(ctx)
	chap, errCHAP := node.DiscoveryCHAP(ctx)
	return errors.Join(errStatus, errTokens, errGroups, errCHAP) == nil && st.Disks+st.Targets+len(tokens)+len(groups) == 0 && chap.User == ""
}

// discards reports whether the node starts again from nothing, because its data is to go elsewhere.
func (w *wish) discards(f *findings) bool {
	return f.unused && !w.keep && (len(w.disks) > 0 || w.dir != "" && w.dir != defaultBrick)
}
