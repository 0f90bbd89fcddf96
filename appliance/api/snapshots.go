package api

import (
	"context"
	"net/url"
	"strings"
	"time"
)

// Snapshot is a disk as it was at one moment.
type Snapshot struct {
	Disk    string            `json:"disk"`
	Name    string            `json:"name"`
	Size    uint64            `json:"size" doc:"size of the disk at that moment, in bytes"`
	Own     uint64            `json:"own" doc:"space in bytes that it takes by itself: what was written since the snapshot before it, and is still kept"`
	Shared  uint64            `json:"shared" doc:"space in bytes of the earlier snapshots on which it builds, deleted ones too"`
	Parent  string            `json:"parent,omitempty" doc:"the latest snapshot on which it builds, as DISK@NAME"`
	Created time.Time         `json:"created"`
	Labels  map[string]string `json:"labels"`
	Cut     string            `json:"cut" doc:"UUID; snapshots with the same one were made at the same moment"`
	Clones  []string          `json:"clones" doc:"disks that were made of this snapshot"`

	Contents string `json:"contents" doc:"identity of the contents: copies of this snapshot have the same one, in other clusters, too"`

	Referenced uint64 `json:"referenced,omitempty" doc:"bytes that hosts have copied from it by map, and that are read from it"`
	Deleting   bool   `json:"deleting,omitempty" doc:"it goes when these copies have their own data"`
}

// String is the snapshot as people write it.
func (s Snapshot) String() string { return s.Disk + "@" + s.Name }

// NewSnapshots asks for snapshots of disks, all at one moment.
type NewSnapshots struct {
	Disks  []string          `json:"disks" minItems:"1" maxItems:"256"`
	Name   string            `json:"name,omitempty" doc:"name of each snapshot; default: the time in UTC"`
	Labels map[string]string `json:"labels,omitempty"`
}

// Rollback takes a disk back to a snapshot.
type Rollback struct {
	Snapshot string `json:"snapshot" doc:"name of the snapshot"`
	KeepAs   string `json:"keep_as,omitempty" doc:"keep the present contents as a snapshot of this name; default: they are lost"`
	Force    bool   `json:"force,omitempty" doc:"roll back even if initiators use the disk"`
}

// SnapshotService is the part of Service that is about snapshots.
type SnapshotService interface {
	// Snapshots are those of a disk, oldest first; of all disks if it is empty.
	Snapshots(ctx context.Context, disk string) ([]Snapshot, error)
	Snapshot(ctx context.Context, disk, name string) (Snapshot, error)
	CreateSnapshots(ctx context.Context, n NewSnapshots) ([]Snapshot, error)
	DeleteSnapshot(ctx context.Context, disk, name string) error
	// RollBack refuses a disk that sessions use, unless that is forced.
	RollBack(ctx context.Context, disk string, r Rollback) (Disk, error)
}

// ParseSnapshot takes DISK@NAME apart.
func ParseSnapshot(text string) (disk, name string, err error) {
	disk, name, _ = strings.Cut(text, "@")
	if disk == "" || name == "" {
		return "", "", &Error{Kind: Invalid, Message: "snapshot \"" + text + "\": this is no DISK@NAME", Advice: "`petal snapshot list` shows those there are"}
	}
	return disk, name, nil
}

func snapshotPath(disk, name string) string {
	return diskPath(disk) + "/snapshots/" + url.PathEscape(name)
}

// Snapshots lists the snapshots of a disk, or of all if it is empty.
func (c *Client) Snapshots(ctx context.Context, disk string) ([]Snapshot, error) {
	return get[[]Snapshot](ctx, c, "GET", "/v1/snapshots?disk="+url.QueryEscape(disk), nil)
}

// Snapshot returns one snapshot.
func (c *Client) Snapshot(ctx context.Context, disk, name string) (Snapshot, error) {
	return get[Snapshot](ctx, c, "GET", snapshotPath(disk, name), nil)
}

// CreateSnapshots makes snapshots of disks at one moment.
func (c *Client) CreateSnapshots(ctx context.Context, n NewSnapshots) ([]Snapshot, error) {
	return get[[]Snapshot](ctx, c, "POST", "/v1/snapshots", n)
}

// DeleteSnapshot removes a snapshot. Clones of it stay.
func (c *Client) DeleteSnapshot(ctx context.Context, disk, name string) error {
	return c.call(ctx, "DELETE", snapshotPath(disk, name), nil, nil)
}

// RollBack takes a disk back to a snapshot.
func (c *Client) RollBack(ctx context.Context, disk string, r Rollback) (Disk, error) {
	return get[Disk](ctx, c, "POST", diskPath(disk)+"/rollback", r)
}
