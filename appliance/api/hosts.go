package api

import (
	"context"
	"fmt"
	"net/url"

	"petal/appliance/api/internal/protocol"
)

// Group is a name for some initiators. It may stand wherever the name of an initiator may.
type Group struct {
	Name       string   `json:"name"`
	Initiators []string `json:"initiators" doc:"empty: the group stands for nobody"`
	Targets    []string `json:"targets" doc:"that name it in their access lists, masks or accounts"`
}

// GroupChange changes who is in a group.
type GroupChange struct {
	Add    []string `json:"add,omitempty" maxItems:"1024" doc:"makes the group if it is missing"`
	Remove []string `json:"remove,omitempty" maxItems:"1024"`
}

// CHAPUser is the account of an initiator or a group at a target.
type CHAPUser struct {
	For string `json:"for" doc:"the initiator or the group"`
	CHAP
}

// TargetLimits replaces those lists of a target that are not nil. An empty list is no limit.
type TargetLimits struct {
	Subnets      *[]string `json:"subnets,omitempty" maxItems:"256" doc:"from which initiators may log in, such as 192.0.2.0/24; empty: all"`
	Nodes        *[]string `json:"nodes,omitempty" maxItems:"256" doc:"that offer the target; empty: all"`
	PortalGroups *[]uint16 `json:"portal_groups,omitempty" maxItems:"256" doc:"of these nodes, that offer the target; empty: all"`
}

// Rename asks for another name of a target.
type Rename struct {
	Name  string `json:"name"`
	Force bool   `json:"force,omitempty" doc:"even if initiators use the target, or may remember other disks under the new name"`
}

// Share is what hosts need to know of a disk that they share.
type Share struct {
	Disk string `json:"disk"`
	WWID string `json:"wwid" doc:"as of the disk"`
	Export
	Portals    []string `json:"portals" doc:"ADDRESS:PORT of each portal of all nodes that offers the target"`
	Initiators []string `json:"initiators" doc:"the initiators and groups that see the disk"`
	CHAP       bool     `json:"chap" doc:"they need an account of the target"`
}

// HostService is the part of Service that says which hosts find what, and where. Lists of
// initiators may name groups. A change that takes a right away ends or narrows sessions at all nodes.
type HostService interface {
	Groups(ctx context.Context) ([]Group, error)
	ChangeGroup(ctx context.Context, name string, c GroupChange) (Group, error)
	// DeleteGroup refuses a group that a target names.
	DeleteGroup(ctx context.Context, name string) error
	// MaskLUN replaces the initiators that see a LUN; none means all that may log in.
	MaskLUN(ctx context.Context, target string, lun uint16, initiators []string) (Target, error)
	// SetCHAPUser sets or removes the account of an initiator or a group. It refuses to remove the
	// last account of a target; ClearCHAP removes all.
	SetCHAPUser(ctx context.Context, target, who string, account CHAPAccount) (Target, error)
	ClearCHAP(ctx context.Context, target string) (Target, error)
	LimitTarget(ctx context.Context, target string, l TargetLimits) (Target, error)
	// RenameTarget refuses a target that sessions use, unless that is forced.
	RenameTarget(ctx context.Context, target string, r Rename) (Target, error)
	// ShareDisk makes a disk exported, write-through and open to exactly these initiators.
	ShareDisk(ctx context.Context, disk string, initiators []string) (Share, error)
}

// Groups lists the groups of initiators by name.
func (c *Client) Groups(ctx context.Context) ([]Group, error) {
	return get[[]Group](ctx, c, "GET", "/v1/groups", nil)
}

// ChangeGroup adds initiators to a group, or removes some.
func (c *Client) ChangeGroup(ctx context.Context, name string, change GroupChange) (Group, error) {
	return get[Group](ctx, c, "PATCH", "/v1/groups/"+url.PathEscape(name), change)
}

// DeleteGroup removes a group that no target names.
func (c *Client) DeleteGroup(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", "/v1/groups/"+url.PathEscape(name), nil, nil)
}

// MaskLUN replaces the initiators and groups that see a LUN; none means all that may log in.
func (c *Client) MaskLUN(ctx context.Context, target string, lun uint16, initiators []string) (Target, error) {
	return get[Target](ctx, c, "PUT", fmt.Sprintf("%s/luns/%d/mask", targetPath(target), lun), protocol.HostsBody{Initiators: append([]string{}, initiators...)})
}

// SetCHAPUser sets or removes the account of an initiator or a group.
func (c *Client) SetCHAPUser(ctx context.Context, target, who string, account CHAPAccount) (Target, error) {
	return get[Target](ctx, c, "PUT", targetPath(target)+"/chap/"+url.PathEscape(who), account)
}

// ClearCHAP removes all accounts of a target.
func (c *Client) ClearCHAP(ctx context.Context, target string) (Target, error) {
	return get[Target](ctx, c, "DELETE", targetPath(target)+"/chap", nil)
}

// LimitTarget says from where initiators may log in to a target, and at which portals.
func (c *Client) LimitTarget(ctx context.Context, target string, l TargetLimits) (Target, error) {
	return get[Target](ctx, c, "PATCH", targetPath(target)+"/limits", l)
}

// RenameTarget gives a target another name.
func (c *Client) RenameTarget(ctx context.Context, target string, r Rename) (Target, error) {
	return get[Target](ctx, c, "POST", targetPath(target)+"/rename", r)
}

// ShareDisk makes a disk fit for several hosts at once.
func (c *Client) ShareDisk(ctx context.Context, disk string, initiators []string) (Share, error) {
	return get[Share](ctx, c, "POST", "/v1/disks/"+url.PathEscape(disk)+"/share", protocol.HostsBody{Initiators: append([]string{}, initiators...)})
}
