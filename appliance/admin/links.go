package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/cluster/meta"
	"petal/placement"
)

// links lists and forces links, and throttles their resync.
type links struct{ *core }

func (a links) Links(context.Context) ([]api.Link, error) {
	return health.Links(a.node.State()), nil
}

// parseLink parses the text that LinkID.String returns.
func parseLink(s string) (placement.LinkID, bool) {
	gmap, position, ok := strings.Cut(s, ".")
	g, err1 := strconv.ParseUint(gmap, 10, 32)
	p, err2 := strconv.ParseUint(position, 10, 32)
	return placement.LinkID{GMap: uint32(g), Position: uint32(p)}, ok && err1 == nil && err2 == nil
}

func (a links) ForceLink(ctx context.Context, name string, f api.ForceLink) error {
	s := a.node.State()
	id, ok := parseLink(name)
	members := s.LinkNodes(id)
	if !ok || members == nil {
		return apierr.NotFound("link", name, "petal link list")
	}
	srv, err := nodeCalled(s, f.Node)
	if err != nil || !slices.Contains(members, srv.ID) {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("node %q holds nothing of link %s", f.Node, name), Advice: "`petal link list` shows which nodes do"}
	}
	if !f.AcceptLoss {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("taking the copy of %s for the truth loses the writes that it has not seen", f.Node), Advice: "start the nodes that are in sync, or accept the loss"}
	}
	if err := a.changed(ctx, a.node.ForceLink(ctx, id, srv.ID, true, meta.CallerOf(ctx))); err != nil {
		return err
	}
	a.log.Warn("link forced", "link", name, "node", f.Node)
	return nil
}

func (a links) Throttle(_ context.Context, rate int64) error {
	a.node.SetResyncRate(rate)
	a.log.Info("resync rate", "bytes_per_second", rate)
	return nil
}
