package admin

import (
	"context"
	"strconv"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/apierr"
)

// sessions lists and ends the sessions of initiators. It also offers the reports that the monitor gathers from all nodes.
type sessions struct {
	*core
	api.ActivityService
	api.RecordService
}

// Logins lists the initiators that are logged in to a target at any node. It warns about nodes that do not
// answer.
func (a sessions) Logins(ctx context.Context, name string) ([]api.Login, error) {
	t, err := a.api.Target(ctx, name)
	if err != nil {
		return nil, err
	}
	in, err := a.node.Sessions.Logins(ctx, t.Name)
	if err != nil {
		return nil, apierr.From(err)
	}
	out, s := []api.Login{}, a.node.State()
	for _, member := range s.Nodes() {
		for _, initiator := range in.At[member.ID] {
			out = append(out, api.Login{Initiator: initiator, Node: member.Name})
		}
	}
	if who := access.NodeList(s, in.Silent); who != "" {
		api.Warn(ctx, who+" did not answer, so the sessions there are not listed")
	}
	return out, nil
}

func (a sessions) KillSession(_ context.Context, id string) error {
	tsih, err := strconv.ParseUint(id, 10, 16)
	if err != nil || !a.server.KillSession(uint16(tsih)) {
		return apierr.NotFound("session", id, "petal host session list")
	}
	a.log.Info("session killed", "tsih", tsih)
	return nil
}

func (a sessions) Sessions(ctx context.Context) ([]api.Session, error) {
	return a.monitor.Sessions(ctx)
}
