package api

import (
	"context"
	"net/url"
	"time"
)

// NewPolicy is a request to protect all disks that have certain names or labels, including those that are created later.
type NewPolicy struct {
	Name   string   `json:"name"`
	Match  []string `json:"match,omitempty" maxItems:"16" doc:"patterns with * and ?, of which the name of a disk must match one; absent means any name"`
	Except []string `json:"except,omitempty" maxItems:"16" doc:"patterns that the name must not match"`
	Labels []string `json:"labels,omitempty" maxItems:"16" doc:"labels that the disk must all have, each KEY=VALUE or KEY"`

	Every uint64 `json:"every_seconds,omitempty" maximum:"31622400" doc:"interval between snapshots; default: an hour"`
	At    string `json:"at,omitempty" doc:"time of day of a snapshot and a backup, such as 02:00; absent means midnight"`
	Zone  string `json:"zone,omitempty" doc:"time zone for the fields at and keep; absent means UTC"`
	Keep  Keep   `json:"keep" doc:"the snapshots to keep; if that is none, the policy only makes backups"`
	Lock  uint64 `json:"lock_seconds,omitempty" maximum:"316224000" doc:"each snapshot is locked for this time"`

	Store       string `json:"store,omitempty" doc:"the store for backups; absent means that the policy makes none"`
	BackupEvery uint64 `json:"backup_every_seconds,omitempty" maximum:"31622400" doc:"interval between backups; default: a day"`
	BackupKeep  uint64 `json:"backup_keep_seconds,omitempty" maximum:"316224000" doc:"minimum time for which each backup is kept; default: 30 days"`
	BackupLock  bool   `json:"backup_lock,omitempty" doc:"make the store refuse to delete a backup during that time"`

	Add       []string `json:"add,omitempty" scope:"disk" doc:"disks that join although the policy does not select them; absent in responses"`
	DeleteNow bool     `json:"delete_now,omitempty" doc:"apply a shorter retention immediately instead of after 24 hours; on the admin socket only"`
}

// Policy is a policy with its members. All lists are sorted by name.
type Policy struct {
	NewPolicy
	Disks     []string        `json:"disks" doc:"the members, except for those in the trash"`
	Unmatched []string        `json:"unmatched,omitempty" doc:"members that the policy no longer selects; they stay until they are released"`
	OtherPlan []string        `json:"other_plan,omitempty" doc:"members that a manual plan or another policy backs up to the store instead"`
	Behind    []string        `json:"behind,omitempty" doc:"members whose snapshots or backups are failing or late"`
	Deleted   []DeletedMember `json:"deleted,omitempty" doc:"former members that have left the trash, and whose backups will expire"`
	Pending   *PendingLock    `json:"pending,omitempty" doc:"a change that has not taken effect yet"`
	Paused    *PendingLock    `json:"paused,omitempty" doc:"present while the earlier snapshots of new members do not expire"`
}

// DeletedMember is a disk that no longer exists, and whose backups a policy will delete.
type DeletedMember struct {
	ID      string    `json:"id"`
	Name    string    `json:"name"`
	Expires time.Time `json:"expires" doc:"when its backups will be deleted"`
}

// PolicyRelease is a request to take disks out of a policy.
type PolicyRelease struct {
	Disks []string `json:"disks" minItems:"1" maxItems:"4096" doc:"members that the policy does not select, or the names or IDs of deleted members"`
}

// PolicyService manages policies.
type PolicyService interface {
	Policies(ctx context.Context) ([]Policy, error)
	SetPolicy(ctx context.Context, n NewPolicy) (Policy, error)
	DeletePolicy(ctx context.Context, name string) error
	ReleaseDisks(ctx context.Context, policy string, r PolicyRelease) (Policy, error)
}

func policyPath(name string) string { return "/v1/policies/" + url.PathEscape(name) }

// Policies lists the policies, sorted by name.
func (c *Client) Policies(ctx context.Context) ([]Policy, error) {
	return get[[]Policy](ctx, c, "GET", "/v1/policies", nil)
}

// SetPolicy creates a policy, or replaces all settings of the one with the same name. Its members stay. A change that shortens the
// retention, or weakens a policy with locks, takes effect after 24 hours. Any other change cancels a pending one.
func (c *Client) SetPolicy(ctx context.Context, n NewPolicy) (Policy, error) {
	return get[Policy](ctx, c, "PUT", "/v1/policies", n)
}

// DeletePolicy deletes a policy, after 24 hours if it has locks. Its snapshots and backups remain, and no longer expire.
func (c *Client) DeletePolicy(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", policyPath(name), nil, nil)
}

// ReleaseDisks takes disks out of a policy, after 24 hours if it has locks. Their snapshots and backups remain, and no longer expire.
func (c *Client) ReleaseDisks(ctx context.Context, policy string, r PolicyRelease) (Policy, error) {
	return get[Policy](ctx, c, "POST", policyPath(policy)+"/release", r)
}
