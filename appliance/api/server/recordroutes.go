package server

import (
	"context"

	"petal/appliance/api"
)

func recordRoutes(s api.RecordService) []route {
	return []route{
		{viewer, wholeCluster, "GET /v1/history", "show history",
			result(func(ctx context.Context, in *api.HistoryQuery) (api.History, error) { return s.History(ctx, *in) })},
		{admin, wholeCluster, "GET /v1/audit", "show audit",
			result(func(ctx context.Context, in *api.AuditQuery) (api.Audit, error) { return s.Audit(ctx, *in) })},
	}
}
