package server

import (
	"context"
	"encoding/json"
	"io"
	"sync"
	"time"

	"petal/appliance/api"
)

type (
	byBackupSearch struct {
		Name string `path:"name"`
		api.BackupSearch
	}
	byPrefix struct {
		Name   string `path:"name"`
		Prefix string `query:"prefix" doc:"the beginning of the keys, such as manifests/"`
	}
	byFile struct {
		Name    string `path:"name"`
		Key     string `query:"key"`
		Version string `query:"version"`
		Size    int64  `query:"size" doc:"bytes, as listed"`
	}
)

// restoreRoutes is closed to narrow tokens, because the name of a disk in a backup does not prove who owns it.
func restoreRoutes(s api.RestoreService) []route {
	return []route{
		{viewer, wholeCluster, "GET /v1/backup-stores/{name}/backups", "list backups",
			result(func(ctx context.Context, in *byBackupSearch) ([]api.StoredBackup, error) {
				return s.StoredBackups(ctx, in.Name, in.BackupSearch)
			})},
		{operator, wholeCluster, "GET /v1/backup-stores/{name}/files", "list files of backup store",
			repetitive(download("application/x-ndjson", func(ctx context.Context, in *byPrefix, to io.Writer) error {
				out := json.NewEncoder(to)
				return s.StoredFiles(ctx, in.Name, in.Prefix, func(f api.StoredFile) error { return out.Encode(f) })
			}))},
		{operator, wholeCluster, "GET /v1/backup-stores/{name}/file", "read file of backup store",
			repetitive(download("application/octet-stream", func(ctx context.Context, in *byFile, to io.Writer) error {
				return s.ReadStoredFile(ctx, in.Name, api.StoredFile{Key: in.Key, Version: in.Version, Size: in.Size}, to)
			}))},
		{viewer, wholeCluster, "GET /v1/restores", "list restores", plain(s.ListRestores)},
		{creator, wholeCluster, "POST /v1/restores", "restore backup", body(s.StartRestore)},
		{operator, wholeCluster, "DELETE /v1/restores/{name}", "cancel restore", nameAction(s.CancelRestore)},
	}
}

// repetitive is for short downloads of which one command makes thousands. They would displace all other audit records, so
// only the first of each caller and path in repeatInterval is recorded, besides those that lack the permission.
func repetitive(h handler) handler {
	return func(r *router, route route) {
		h(r, route)
		o := r.operations[len(r.operations)-1]
		o.transfer, o.repeats = false, new(repeats)
	}
}

const (
	repeatInterval = 10 * time.Minute
	maxRepeats     = 1024
)

// repeats remembers recent requests. It is safe for concurrent use.
type repeats struct {
	mu    sync.Mutex
	since time.Time
	seen  map[string]bool
}

// has reports whether a call repeats a recent one, and remembers it. r may be nil.
func (r *repeats) has(c *call) bool {
	if r == nil || !c.reached {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.since) > repeatInterval || len(r.seen) >= maxRepeats {
		r.since, r.seen = time.Now(), map[string]bool{}
	}
	key := c.Name + " " + c.address.String() + " " + c.record.Request[0].Value.String()
	seen := r.seen[key]
	r.seen[key] = true
	return seen
}
