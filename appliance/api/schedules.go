package api

import (
	"context"
	"net/url"
	"time"
)

// Schedule has snapshots made and deleted by themselves.
type Schedule struct {
	Name  string   `json:"name"`
	Disks []string `json:"disks" minItems:"1" maxItems:"256" doc:"all are cut at one moment"`
	Every uint64   `json:"every_seconds" minimum:"60" doc:"between two snapshots; times are multiples of it in UTC"`
	Keep  Keep     `json:"keep"`

	Last *time.Time `json:"last,omitempty" doc:"when the newest snapshot was made that all disks have"`

	Error string `json:"error,omitempty" doc:"why the schedule fails or is late, and what to do; absent if it works; ignored in requests"`
}

// Keep says which snapshots of a schedule stay: the newest of each of the last so many hours,
// days, weeks and months that have one, and so many of the newest.
type Keep struct {
	Last    int `json:"last" minimum:"0"`
	Hourly  int `json:"hourly" minimum:"0"`
	Daily   int `json:"daily" minimum:"0"`
	Weekly  int `json:"weekly" minimum:"0"`
	Monthly int `json:"monthly" minimum:"0"`
}

// ScheduleService is the part of Service that is about schedules of snapshots.
type ScheduleService interface {
	Schedules(ctx context.Context) ([]Schedule, error)
	// SetSchedule makes a schedule, or changes the one of that name.
	SetSchedule(ctx context.Context, s Schedule) (Schedule, error)
	// DeleteSchedule leaves the snapshots.
	DeleteSchedule(ctx context.Context, name string) error
}

// Schedules lists the schedules of snapshots.
func (c *Client) Schedules(ctx context.Context) ([]Schedule, error) {
	return get[[]Schedule](ctx, c, "GET", "/v1/schedules", nil)
}

// SetSchedule makes a schedule, or changes the one of that name.
func (c *Client) SetSchedule(ctx context.Context, s Schedule) (Schedule, error) {
	return get[Schedule](ctx, c, "PUT", "/v1/schedules", s)
}

// DeleteSchedule removes a schedule. Its snapshots stay.
func (c *Client) DeleteSchedule(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", "/v1/schedules/"+url.PathEscape(name), nil, nil)
}
