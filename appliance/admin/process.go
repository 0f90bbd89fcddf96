package admin

import (
	"context"
	"encoding/json"
	"runtime/debug"

	"petal/appliance/api"
)

// control acts on this node's process.
type control struct{ *core }

func (a control) Reload(ctx context.Context) error { return a.process.Reload(ctx) }

func (a control) Cut(_ context.Context, on bool) error {
	if a.process.Partition == nil {
		return &api.Error{Kind: api.Invalid, Message: "this node has no connections to others that could be cut",
			Advice: "only nodes of a cluster that talk TLS have (not cluster.plain)"}
	}
	a.process.Partition(on)
	a.log.Warn("connections to other nodes", "cut", on)
	return nil
}

// Diagnostics returns the node's configuration, its recent log and what its program is made of.
func (a control) Diagnostics(context.Context) (api.Diagnostics, error) {
	conf, err := json.Marshal(a.process.Config())
	out := api.Diagnostics{Config: conf, Log: a.process.RecentLog(), Build: "petal " + a.process.Version + "\n"}
	if build, ok := debug.ReadBuildInfo(); ok {
		out.Build += build.String()
	}
	return out, err
}
