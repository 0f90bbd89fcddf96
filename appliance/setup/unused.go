package setup

import (
	"context"
	"errors"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/config"
)

// If the service is started before setup, it creates a node with a brick on the system drive. A node cannot remove
// its first brick, so setup discards such a node if it has never been used.

// These commands run in a separate process, because a process that opens the node's files must give up root.
var (
	checkUnused   = []string{"petal", "setup", "--unused-node", "check"}
	discardUnused = []string{"petal", "setup", "--unused-node", "discard"}
)

// unused reports whether the service created the node by itself and the node holds nothing. In case of doubt it
// returns false. The step that discards the node checks again after the node has stopped.
func (m *Machine) unused(ctx context.Context, f *facts) bool {
	conf, err := config.Parse(config.DefaultFile, f.config)
	if err != nil || f.member || strings.HasPrefix(f.config, headerPrefix) || conf.Node.Dir != config.DefaultDir ||
		len(conf.Bricks) != 1 || len(f.bricks) != 1 || f.bricks[0].Path != DefaultBrick || slices.Contains(strings.Fields(f.fstab), DefaultBrick) {
		return false
	}
	if f.running {
		return holdsNothing(ctx, m.node(f.config))
	}
	_, err = m.run(ctx, "", checkUnused...)
	return err == nil
}

// holdsNothing is like offline.CheckUnused for a running node.
func holdsNothing(ctx context.Context, node *api.Client) bool {
	st, errStatus := node.Status(ctx)
	tokens, errTokens := node.AccessTokens(ctx)
	groups, errGroups := node.Groups(ctx)
	chap, errCHAP := node.DiscoveryCHAP(ctx)
	return errors.Join(errStatus, errTokens, errGroups, errCHAP) == nil && st.Disks+st.Targets+len(tokens)+len(groups) == 0 && chap.User == ""
}

// discards reports whether the unused node is to be discarded because the options put the data elsewhere.
func (o *Options) discards(f *facts) bool {
	return f.unused && !o.keep && (len(o.Disks) > 0 || o.Dir != "" && o.Dir != DefaultBrick)
}
