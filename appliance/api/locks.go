package api

import (
	"context"
	"time"
)

// Lock is the length of a lock, in a request.
type Lock struct {
	For uint64 `json:"for_seconds" doc:"length of the lock"`
}

// Locks describes the locks of the cluster.
type Locks struct {
	Limit uint64      `json:"limit_seconds" doc:"the longest lock that may be requested"`
	Disks []DiskLocks `json:"disks" doc:"the disks that have locked snapshots or an automatic lock, by name"`
}

// DiskLocks describes the locks of one disk.
type DiskLocks struct {
	Disk      string     `json:"disk" scope:"disk"`
	Snapshots int        `json:"snapshots" doc:"number of locked snapshots"`
	Bytes     uint64     `json:"bytes" doc:"size of one copy of the data that the locked snapshots keep, including data that the disk still uses"`
	Until     *time.Time `json:"until,omitempty" doc:"expected end of the last lock"`
	Auto      *AutoLock  `json:"auto,omitempty" doc:"absent if the disk has no automatic lock"`
}

// AutoLock locks the snapshots of a disk when hosts overwrite much more of its data than usual.
type AutoLock struct {
	For       uint64       `json:"for_seconds" doc:"length of the locks"`
	Learning  bool         `json:"learning" doc:"the history is shorter than two days, so only the overwriting of more than half of the data raises an alarm"`
	Rewritten float64      `json:"rewritten" doc:"part of the data that was overwritten or discarded in about the last day, from 0 to 1"`
	Alarm     string       `json:"alarm,omitempty" doc:"the reason for the present alarm"`
	Pending   *PendingLock `json:"pending,omitempty"`
}

// PendingLock is a change that weakens the protection of disks. It takes effect 24 hours after the request.
type PendingLock struct {
	Change string    `json:"change" scope:"-" doc:"describes the change, for people"`
	At     time.Time `json:"at" doc:"when it is expected to take effect"`
}

// DismissAlarm is a request to end the alarm of an automatic lock. The snapshots stay locked.
type DismissAlarm struct {
	Forget bool `json:"forget,omitempty" doc:"forget what is usual for the disk, because the history includes a real attack"`
}

// LockService manages the locks of snapshots. Implementing it is optional for a Service.
type LockService interface {
	Locks(ctx context.Context) (Locks, error)
	LockSnapshot(ctx context.Context, disk, name string, l Lock) (Snapshot, error)
	SetLockLimit(ctx context.Context, l Lock) error
	SetAutoLock(ctx context.Context, disk string, l Lock) (DiskLocks, error)
	DismissAlarm(ctx context.Context, disk string, d DismissAlarm) (DiskLocks, error)
}

// Locks returns the limit of locks, and the locks of each disk.
func (c *Client) Locks(ctx context.Context) (Locks, error) {
	return get[Locks](ctx, c, "GET", "/v1/locks", nil)
}

// LockSnapshot locks a snapshot for l.For seconds from now. It refuses to shorten an existing lock. Until the lock
// ends, requests to delete the snapshot fail with the kind InUse.
func (c *Client) LockSnapshot(ctx context.Context, disk, name string, l Lock) (Snapshot, error) {
	return get[Snapshot](ctx, c, "PUT", snapshotPath(disk, name)+"/lock", l)
}

// SetLockLimit sets the longest lock that may be requested. It does not affect existing locks, schedules or automatic
// locks.
func (c *Client) SetLockLimit(ctx context.Context, l Lock) error {
	return c.call(ctx, "PUT", "/v1/locks/limit", l, nil)
}

// SetAutoLock turns on the automatic lock of a disk, or turns it off if l.For is 0. Turning it off or shortening it
// takes effect after 24 hours.
func (c *Client) SetAutoLock(ctx context.Context, disk string, l Lock) (DiskLocks, error) {
	return get[DiskLocks](ctx, c, "PUT", diskPath(disk)+"/auto-lock", l)
}

// DismissAlarm ends the alarm of a disk's automatic lock.
func (c *Client) DismissAlarm(ctx context.Context, disk string, d DismissAlarm) (DiskLocks, error) {
	return get[DiskLocks](ctx, c, "POST", diskPath(disk)+"/auto-lock/dismiss", d)
}
