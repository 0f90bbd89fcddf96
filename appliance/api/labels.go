package api

import (
	"context"
	"net/url"
	"slices"
	"strings"
)

// LabelsChange changes some labels of a disk, and keeps the others.
type LabelsChange struct {
	Set    map[string]string `json:"set,omitempty" scope:"-" doc:"labels to add or replace"`
	Remove []string          `json:"remove,omitempty" scope:"-" doc:"keys of the labels to remove; the disk need not have them"`
}

// DiskSearch selects disks. The zero value selects all.
type DiskSearch struct {
	Prefix string   `query:"prefix" scope:"-" doc:"list only the disks whose names begin with this text"`
	Labels []string `query:"label,explode" scope:"-" doc:"list only the disks that have this label, KEY=VALUE or KEY; may be repeated"`
}

// Filter removes the disks that the search does not select. It modifies its argument, like slices.DeleteFunc.
func (q DiskSearch) Filter(disks []Disk) []Disk {
	return slices.DeleteFunc(disks, func(d Disk) bool {
		return !strings.HasPrefix(d.Name, q.Prefix) || slices.ContainsFunc(q.Labels, func(label string) bool {
			key, want, exact := strings.Cut(label, "=")
			value, found := d.Labels[key]
			return !found || exact && value != want
		})
	})
}

// At returns the selected disks of the cluster that c talks to, sorted by name. It makes one request.
func (q DiskSearch) At(ctx context.Context, c *Client) ([]Disk, error) {
	found, err := get[[]Disk](ctx, c, "GET", "/v1/disks?"+url.Values{"prefix": {q.Prefix}, "label": q.Labels}.Encode(), nil)
	return q.Filter(found), err // a node of petal 0.2 ignores the search, and sends all disks
}
