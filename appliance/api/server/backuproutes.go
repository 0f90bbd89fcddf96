package server

import (
	"context"

	"petal/appliance/api"
)

type byDiskAndStore struct {
	Name  string `path:"name"`
	Store string `query:"store" doc:"needed if the disk is backed up to several stores"`
}

// backupRoutes closes all changes to narrow tokens, because a plan spends the space of a store that all disks share.
func backupRoutes(s api.BackupService) []route {
	return []route{
		{viewer, wholeCluster, "GET /v1/backup-stores", "list backup stores", plain(s.BackupStores)},
		{admin, wholeCluster, "POST /v1/backup-stores", "add backup store", body(s.AddBackupStore)},
		{admin, wholeCluster, "PATCH /v1/backup-stores/{name}", "change backup store", nameBody(s.ChangeBackupStore)},
		{admin, wholeCluster, "DELETE /v1/backup-stores/{name}", "remove backup store", nameAction(s.RemoveBackupStore)},
		{viewer, ofNames, "GET /v1/backup-plans", "list backup plans", plain(s.BackupPlans)},
		{operator, wholeCluster, "PUT /v1/backup-plans", "set backup plan", body(s.SetBackupPlan)},
		{operator, wholeCluster, "DELETE /v1/backup-plans/{name}", "delete backup plan", action(func(ctx context.Context, in *byDiskAndStore) error {
			return s.DeleteBackupPlan(ctx, in.Name, in.Store)
		})},
		{operator, wholeCluster, "POST /v1/backup-plans/{name}/now", "back up now", nameBody(s.BackUpNow)},
	}
}
