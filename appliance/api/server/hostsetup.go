package server

import (
	"context"

	"petal/appliance/api"
)

type byPortals struct {
	Name   string   `path:"name"`
	Portal []string `query:"portal,explode" scope:"-" maxItems:"16" doc:"use only these portals, each ADDRESS or ADDRESS:PORT; default: chosen by petal"`
}

func hostSetupRoutes(s api.HostSetupService) []route {
	return []route{
		{viewer, ofNames, "GET /v1/hosts", "list hosts", plain(s.ListHosts)},
		{operator, ofNames, "POST /v1/hosts", "add host", body(s.AddHost)},
		{viewer, ofGroup, "GET /v1/hosts/{name}", "show host", name(s.Host)},
		{operator, ofGroup, "PATCH /v1/hosts/{name}", "change host", nameBody(s.ChangeHost)},
		{operator, ofGroup, "DELETE /v1/hosts/{name}", "remove host", action(func(ctx context.Context, in *byNameForce) error {
			return s.RemoveHost(ctx, in.Name, in.Force)
		})},
		// The script holds the host's secret. Its role makes the request part of the audit log.
		{operator, ofGroup, "GET /v1/hosts/{name}/script", "show host script", result(func(ctx context.Context, in *byPortals) (api.HostScript, error) {
			return s.HostScript(ctx, in.Name, in.Portal)
		})},
		{viewer, wholeCluster, "GET /v1/initiators", "list login attempts", plain(s.LoginAttempts)},
	}
}
