package api

import (
	"context"
	"net/url"
	"time"
)

// Schedule creates and deletes snapshots automatically.
type Schedule struct {
	Name  string   `json:"name"`
	Disks []string `json:"disks" minItems:"1" maxItems:"256" doc:"disks whose snapshots are created at the same moment"`
	Every uint64   `json:"every_seconds" minimum:"60" doc:"interval; snapshots are created at its multiples in UTC"`
	Keep  Keep     `json:"keep"`

	Last *time.Time `json:"last,omitempty" doc:"creation time of the newest snapshot that all disks have"`

	Error string `json:"error,omitempty" doc:"why the schedule is failing or late, and what to do; ignored in requests"`
}

// Keep is the retention of a schedule. It keeps the newest Last snapshots, and the newest snapshot of each of the
// last Hourly hours that have one, and likewise for days, weeks and months.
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

// SetSchedule creates a schedule, or changes the one with the same name.
func (c *Client) SetSchedule(ctx context.Context, s Schedule) (Schedule, error) {
	return get[Schedule](ctx, c, "PUT", "/v1/schedules", s)
}

// DeleteSchedule deletes a schedule. Its snapshots remain.
func (c *Client) DeleteSchedule(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", "/v1/schedules/"+url.PathEscape(name), nil, nil)
}
