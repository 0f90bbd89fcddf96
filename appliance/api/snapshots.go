package api

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Snapshot is a disk as it was at one moment.
type Snapshot struct {
	Disk    string            `json:"disk" scope:"disk"`
	Name    string            `json:"name"`
	Size    uint64            `json:"size" doc:"size of the disk at that moment, in bytes"`
	Own     uint64            `json:"own" doc:"bytes that were written since the previous snapshot and are still stored"`
	Shared  uint64            `json:"shared" doc:"bytes of the earlier snapshots that it depends on, including deleted ones"`
	Parent  string            `json:"parent,omitempty" scope:"other-disk" doc:"the latest snapshot that it depends on, as DISK@NAME"`
	Created time.Time         `json:"created"`
	Labels  map[string]string `json:"labels"`
	Cut     string            `json:"cut" doc:"UUID that is shared by the snapshots created at the same moment"`
	Clones  []string          `json:"clones" scope:"other-disk" doc:"disks that were cloned from this snapshot"`

	Contents string `json:"contents" doc:"ID of the contents, which is the same for copies of the snapshot in any cluster"`

	Scheme string `json:"scheme,omitempty" doc:"the disk's scheme, or its old scheme if the snapshot was not converted; absent before petal 0.3"`
	Health string `json:"health,omitempty" doc:"healthy, degraded, unavailable, lost or unknown; absent before petal 0.3"`

	Referenced uint64 `json:"referenced,omitempty" doc:"bytes of the snapshot that offloaded copies refer to"`
	Deleting   bool   `json:"deleting,omitempty" doc:"the snapshot will be deleted as soon as the offloaded copies have their own data"`

	Arrived     *time.Time `json:"arrived,omitempty" doc:"when a token with the role replica delivered it, by the clock of this cluster"`
	Expires     *time.Time `json:"expires,omitempty" doc:"when the cluster will delete it; absent unless the sender of the replica no longer wants it"`
	LockedUntil *time.Time `json:"locked_until,omitempty" doc:"expected end of its lock; absent if it is not locked"`
}

// SnapshotLost is the Snapshot.Health of a snapshot that has permanently lost data. The other values are those
// of Health.State.
const SnapshotLost = "lost"

// String returns DISK@NAME.
func (s Snapshot) String() string { return s.Disk + "@" + s.Name }

// SnapshotSearch is a filter that is applied to the snapshots of all disks. At least one field must be set.
type SnapshotSearch struct {
	Name string // if not empty, only snapshots of this name
	Cut  string // if not empty, only snapshots with this Snapshot.Cut
}

// NewSnapshots is a request for snapshots of disks, all at the same moment.
type NewSnapshots struct {
	Disks  []string          `json:"disks" scope:"disk" minItems:"1" maxItems:"256"`
	Name   string            `json:"name,omitempty" scope:"-" doc:"name of each snapshot; default: the time in UTC"`
	Labels map[string]string `json:"labels,omitempty" scope:"-"`
}

// Rollback is a request to restore a disk to a snapshot.
type Rollback struct {
	Snapshot string `json:"snapshot" scope:"-" doc:"name of the snapshot"`
	KeepAs   string `json:"keep_as,omitempty" scope:"-" doc:"save the current contents as a snapshot with this name; default: they go into the trash"`
	Force    bool   `json:"force,omitempty" doc:"roll back even if initiators use the disk"`

	Permanently bool `json:"permanently,omitempty" doc:"bypass the trash; only on the admin socket"`
}

// SnapshotService manages snapshots.
type SnapshotService interface {
	Snapshots(ctx context.Context, disk string) ([]Snapshot, error)
	FindSnapshots(ctx context.Context, q SnapshotSearch) ([]Snapshot, error)
	Snapshot(ctx context.Context, disk, name string) (Snapshot, error)
	CreateSnapshots(ctx context.Context, n NewSnapshots) ([]Snapshot, error)
	DeleteSnapshot(ctx context.Context, disk, name string) error
	RollBack(ctx context.Context, disk string, r Rollback) (Disk, error)
}

// ParseSnapshot splits DISK@NAME. The error is an *Error.
func ParseSnapshot(text string) (disk, name string, err error) {
	disk, name, _ = strings.Cut(text, "@")
	if disk == "" || name == "" {
		return "", "", &Error{Kind: Invalid, Message: "snapshot \"" + text + "\": the form must be DISK@NAME",
			Advice: "`petal snapshot list` shows the snapshots"}
	}
	return disk, name, nil
}

func snapshotPath(disk, name string) string {
	return diskPath(disk) + "/snapshots/" + url.PathEscape(name)
}

// Snapshots lists the snapshots of a disk, oldest first, or those of all disks if disk is empty.
func (c *Client) Snapshots(ctx context.Context, disk string) ([]Snapshot, error) {
	return get[[]Snapshot](ctx, c, "GET", "/v1/snapshots?disk="+url.QueryEscape(disk), nil)
}

// FindSnapshots lists the snapshots that match a search. It also works if the cluster has too many snapshots
// to list them all.
func (c *Client) FindSnapshots(ctx context.Context, q SnapshotSearch) ([]Snapshot, error) {
	found, err := get[[]Snapshot](ctx, c, "GET", "/v1/snapshots?"+url.Values{"name": {q.Name}, "cut": {q.Cut}}.Encode(), nil)
	// A node of petal 0.2 ignores the search, and sends all snapshots.
	return slices.DeleteFunc(found, func(s Snapshot) bool { return q.Name != "" && s.Name != q.Name || q.Cut != "" && s.Cut != q.Cut }), err
}

// Snapshot returns one snapshot.
func (c *Client) Snapshot(ctx context.Context, disk, name string) (Snapshot, error) {
	return get[Snapshot](ctx, c, "GET", snapshotPath(disk, name), nil)
}

// CreateSnapshots creates snapshots of disks at the same moment.
func (c *Client) CreateSnapshots(ctx context.Context, n NewSnapshots) ([]Snapshot, error) {
	return get[[]Snapshot](ctx, c, "POST", "/v1/snapshots", n)
}

// DeleteSnapshot deletes a snapshot. Its clones remain.
func (c *Client) DeleteSnapshot(ctx context.Context, disk, name string) error {
	return c.call(ctx, "DELETE", snapshotPath(disk, name), nil, nil)
}

// RollBack restores a disk to a snapshot. Unless r.Force is set, it refuses a disk that a host may have mounted.
func (c *Client) RollBack(ctx context.Context, disk string, r Rollback) (Disk, error) {
	return get[Disk](ctx, c, "POST", diskPath(disk)+"/rollback", r)
}

// Schedule creates and deletes snapshots automatically.
type Schedule struct {
	Name  string   `json:"name" scope:"schedule"`
	Disks []string `json:"disks" scope:"disk" minItems:"1" maxItems:"256" doc:"disks whose snapshots are created at the same moment"`
	Every uint64   `json:"every_seconds" minimum:"60" doc:"interval between snapshots, counted from the time of day in the field at"`
	At    string   `json:"at,omitempty" scope:"-" doc:"time of day of a snapshot, such as 02:00; absent means midnight"`
	Zone  string   `json:"zone,omitempty" scope:"-" doc:"time zone for the fields at and keep, such as Europe/Berlin; absent means UTC"`
	Keep  Keep     `json:"keep"`

	Lock      uint64       `json:"lock_seconds,omitempty" doc:"each snapshot is locked for this time; a change that weakens such a schedule takes effect after 24 hours"`
	Pending   *PendingLock `json:"pending,omitempty" doc:"a change that has not taken effect yet; ignored in requests"`
	DeleteNow bool         `json:"delete_now,omitempty" doc:"apply a shorter retention immediately instead of after 24 hours; on the admin socket only"`

	Last *time.Time `json:"last,omitempty" doc:"creation time of the newest snapshot that all disks have"`

	Error string `json:"error,omitempty" scope:"-" doc:"why the schedule is failing or late, and what to do; ignored in requests"`
}

// Keep is the retention policy of a schedule. Last is the number of most recent snapshots to keep. In
// addition, if Hourly is N, the schedule finds the N most recent hours that have snapshots, and keeps the
// newest snapshot of each of these hours. Daily, Weekly and Monthly do the same for days, weeks and months.
type Keep struct {
	Last    int `json:"last" minimum:"0"`
	Hourly  int `json:"hourly" minimum:"0"`
	Daily   int `json:"daily" minimum:"0"`
	Weekly  int `json:"weekly" minimum:"0"`
	Monthly int `json:"monthly" minimum:"0"`
}

// ScheduleService manages snapshot schedules.
type ScheduleService interface {
	Schedules(ctx context.Context) ([]Schedule, error)
	SetSchedule(ctx context.Context, s Schedule) (Schedule, error)
	DeleteSchedule(ctx context.Context, name string) error
}

// Schedules lists the schedules of snapshots.
func (c *Client) Schedules(ctx context.Context) ([]Schedule, error) {
	return get[[]Schedule](ctx, c, "GET", "/v1/schedules", nil)
}

// SetSchedule creates a schedule, or replaces the one with the same name. A shorter retention takes effect after 24 hours.
func (c *Client) SetSchedule(ctx context.Context, s Schedule) (Schedule, error) {
	return get[Schedule](ctx, c, "PUT", "/v1/schedules", s)
}

// DeleteSchedule deletes a schedule. Its snapshots remain. A schedule that locks its snapshots is deleted after 24 hours.
func (c *Client) DeleteSchedule(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", "/v1/schedules/"+url.PathEscape(name), nil, nil)
}
