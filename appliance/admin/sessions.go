package admin

import (
	"context"
	"strconv"

	"petal/appliance/api"
	"petal/appliance/apierr"
)

// sessions lists and ends the sessions of initiators.
type sessions struct{ *core }

// Logins lists the initiators that are logged in to a target at any node. A warning names the
// nodes that do not answer.
func (a sessions) Logins(ctx context.Context, name string) ([]api.Login, error) {
	t, err := a.api.Target(ctx, name)
	if err != nil {
		return nil, err
	}
	in, err := a.node.Logins(ctx, t.Name)
	if err != nil {
		return nil, apierr.From(err)
	}
	out, s := []api.Login{}, a.node.State()
	for _, srv := range s.Nodes() {
		for _, initiator := range in.At[srv.ID] {
			out = append(out, api.Login{Initiator: initiator, Node: srv.Name})
		}
	}
	if who := names(s, in.Silent); who != "" {
		api.Warn(ctx, who+" did not answer: sessions there are unknown")
	}
	return out, nil
}

func (a sessions) KillSession(_ context.Context, id string) error {
	tsih, err := strconv.ParseUint(id, 10, 16)
	if err != nil || !a.server.KillSession(uint16(tsih)) {
		return apierr.NotFound("session", id, "petal session list")
	}
	a.log.Info("session killed", "tsih", tsih)
	return nil
}

func (a sessions) Sessions(ctx context.Context) ([]api.Session, error) {
	return a.monitor.Sessions(ctx)
}

func (a sessions) AllSessions(ctx context.Context) ([]api.NodeSession, error) {
	return a.monitor.AllSessions(ctx)
}

func (a sessions) Activity(ctx context.Context) (api.Activity, error) { return a.monitor.Activity(ctx) }
