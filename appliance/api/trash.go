package api

import (
	"context"
	"net/url"
	"time"
)

// Trash holds the settings and the size of the trash, which keeps deleted disks and the contents of disks before a
// rollback or a shrink.
type Trash struct {
	Keep uint64       `json:"keep_seconds" doc:"how long new entries are kept; 0: the trash is off"`
	Next *PendingKeep `json:"next,omitempty" doc:"a shorter time that has been requested and is not in effect yet"`

	Entries int    `json:"entries"`
	Used    uint64 `json:"used" doc:"bytes of data that only the trash holds, not counting redundancy; an estimate"`
	Locked  uint64 `json:"locked" doc:"the part of used that belongs to entries with locked snapshots, and cannot be deleted early"`
	GaveWay uint64 `json:"gave_way" doc:"entries that petal 0.3 or 0.4 has deleted early because a brick was short of space"`
}

// PendingKeep is a change of Trash.Keep that takes effect later.
type PendingKeep struct {
	Keep uint64    `json:"keep_seconds" doc:"0: the trash will be off"`
	From time.Time `json:"from" doc:"later if the cluster is stopped meanwhile"`
}

// TrashEntry is a deleted disk, or the earlier contents of a disk.
type TrashEntry struct {
	Name      string    `json:"name" doc:"DISK~NUMBER"`
	Disk      string    `json:"disk" scope:"disk" doc:"the name that the disk had"`
	ID        string    `json:"id" doc:"the UUID that the entry has if it is restored as a disk"`
	Cause     string    `json:"cause" enum:"delete,rollback,shrink"`
	Size      uint64    `json:"size" doc:"bytes"`
	Used      uint64    `json:"used" doc:"bytes that are freed when it is deleted after the older entries; an estimate"`
	Snapshots int       `json:"snapshots"`
	Health    string    `json:"health" enum:"healthy,degraded,unavailable,unknown"`
	DataLost  bool      `json:"data_lost,omitempty" doc:"a part of it is permanently lost"`
	Since     time.Time `json:"since"`
	Expires   time.Time `json:"expires" doc:"when it is deleted permanently; later if the cluster is stopped meanwhile"`
	Locked    bool      `json:"locked,omitempty" doc:"it has a locked snapshot, so nothing deletes it before the lock ends"`
	Deleting  bool      `json:"deleting,omitempty" doc:"it cannot be restored, and remains until offloaded copies of its data have their own data"`
}

// TrashChange sets the time for which the trash keeps new entries.
type TrashChange struct {
	Keep uint64 `json:"keep_seconds" doc:"at most 366 days; 0 turns the trash off; a shorter time than the present one takes effect after 24 hours"`
}

// Restore is a request to restore an entry of the trash.
type Restore struct {
	As   string `json:"as,omitempty" scope:"disk" doc:"restore it as a disk of this name"`
	Host string `json:"host,omitempty" scope:"group" doc:"host that gets the disk, with CHAP; default: a deleted disk returns to the hosts that it had"`

	NoExport bool `json:"no_export,omitempty" doc:"do not return the disk to its hosts"`
}

// Restored names the result of a Restore.
type Restored struct {
	Disk     string `json:"disk"`
	Snapshot string `json:"snapshot,omitempty" doc:"present if the contents before a rollback or shrink became a snapshot of their disk"`

	Exports []Export `json:"exports,omitempty" doc:"where the disk is exported"`
}

// Emptied lists the entries that were deleted from the trash.
type Emptied struct {
	Deleted []string `json:"deleted"`
}

// TrashService manages the trash. An entry is named by TrashEntry.Name, or by TrashEntry.Disk if no other entry has that name.
type TrashService interface {
	Trash(ctx context.Context) (Trash, error)
	SetTrash(ctx context.Context, c TrashChange) (Trash, error)
	TrashEntries(ctx context.Context) ([]TrashEntry, error)
	RestoreTrash(ctx context.Context, entry string, r Restore) (Restored, error)
	EmptyTrash(ctx context.Context, entry string) (Emptied, error)
}

// Trash returns the settings and the size of the trash.
func (c *Client) Trash(ctx context.Context) (Trash, error) {
	return get[Trash](ctx, c, "GET", "/v1/trash", nil)
}

// SetTrash changes how long the trash keeps new entries.
func (c *Client) SetTrash(ctx context.Context, change TrashChange) (Trash, error) {
	return get[Trash](ctx, c, "PUT", "/v1/trash", change)
}

const trashEntriesPath = "/v1/trash/entries"

// TrashEntries lists the entries of the trash, oldest first.
func (c *Client) TrashEntries(ctx context.Context) ([]TrashEntry, error) {
	return get[[]TrashEntry](ctx, c, "GET", trashEntriesPath, nil)
}

// RestoreTrash takes an entry out of the trash. A deleted disk returns to its targets, LUNs and hosts. Without r.As, the contents before a
// rollback or shrink become a snapshot of their disk, if that disk still has the same name and scheme.
func (c *Client) RestoreTrash(ctx context.Context, entry string, r Restore) (Restored, error) {
	return get[Restored](ctx, c, "POST", trashEntriesPath+"/"+url.PathEscape(entry)+"/restore", r)
}

// EmptyTrash deletes an entry of the trash permanently. If entry is empty, it deletes all entries that have no locked snapshot.
func (c *Client) EmptyTrash(ctx context.Context, entry string) (Emptied, error) {
	if entry == "" {
		return get[Emptied](ctx, c, "DELETE", trashEntriesPath, nil)
	}
	return get[Emptied](ctx, c, "DELETE", trashEntriesPath+"/"+url.PathEscape(entry), nil)
}
