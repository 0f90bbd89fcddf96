package server

import (
	"context"

	"petal/appliance/api"
)

func trashRoutes(s api.TrashService) []route {
	return []route{
		{viewer, wholeCluster, "GET /v1/trash", "show trash", plain(s.Trash)},
		{admin, wholeCluster, "PUT /v1/trash", "set trash", body(s.SetTrash)},
		{viewer, ofNames, "GET /v1/trash/entries", "list trash entries", plain(s.TrashEntries)},
		{creator, ofDisk, "POST /v1/trash/entries/{name}/restore", "restore trash entry", nameBody(s.RestoreTrash)},
		{admin, ofDisk, "DELETE /v1/trash/entries/{name}", "delete trash entry", name(s.EmptyTrash)},
		{admin, wholeCluster, "DELETE /v1/trash/entries", "empty trash", plain(func(ctx context.Context) (api.Emptied, error) {
			return s.EmptyTrash(ctx, "")
		})},
	}
}
