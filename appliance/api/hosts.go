package api

import (
	"context"
	"fmt"
	"net/url"

	"petal/appliance/api/internal/protocol"
)

// Group is a named set of initiators. Its name can be used wherever an initiator's name can.
type Group struct {
	Name       string   `json:"name" scope:"group"`
	Initiators []string `json:"initiators" doc:"its members; an empty group matches no initiator"`
	Targets    []string `json:"targets" doc:"targets that use the group in their access lists, masks or accounts"`
}

// GroupChange adds and removes members of a group.
type GroupChange struct {
	Add    []string `json:"add,omitempty" scope:"-" maxItems:"1024" doc:"initiators to add; the group is created if necessary"`
	Remove []string `json:"remove,omitempty" scope:"-" maxItems:"1024"`
}

// CHAPUser is the account of an initiator or a group at a target.
type CHAPUser struct {
	For string `json:"for" doc:"the initiator or the group"`
	CHAP
}

// TargetLimits is a request to change the restrictions of a target. A nil field leaves that restriction
// unchanged, and an empty list removes it.
type TargetLimits struct {
	Subnets      *[]string `json:"subnets,omitempty" scope:"-" maxItems:"256" doc:"subnets that may log in, such as 192.0.2.0/24; empty: all"`
	Nodes        *[]string `json:"nodes,omitempty" scope:"-" maxItems:"256" doc:"nodes that offer the target; empty: all"`
	PortalGroups *[]uint16 `json:"portal_groups,omitempty" maxItems:"256" doc:"portal groups that offer the target; empty: all"`
}

// Rename is a request to rename a target.
type Rename struct {
	Name  string `json:"name" scope:"target"`
	Force bool   `json:"force,omitempty" doc:"rename it even if it is in use, or if hosts may remember other disks under the new name"`
}

// Share holds the settings that hosts need to use a shared disk.
type Share struct {
	Disk string `json:"disk"`
	WWID string `json:"wwid" doc:"the disk's WWID"`
	Export
	Portals    []string `json:"portals" doc:"ADDRESS:PORT of each portal that offers the target"`
	Initiators []string `json:"initiators" doc:"the initiators and groups that see the disk"`
	CHAP       bool     `json:"chap" doc:"the initiators need a CHAP account"`
}

// HostService controls which hosts can access which disks, and where. Lists of initiators may contain groups. A
// change that revokes access takes effect on existing sessions at all nodes.
type HostService interface {
	Groups(ctx context.Context) ([]Group, error)
	ChangeGroup(ctx context.Context, name string, c GroupChange) (Group, error)
	DeleteGroup(ctx context.Context, name string) error
	MaskLUN(ctx context.Context, target string, lun uint16, initiators []string) (Target, error)
	SetCHAPUser(ctx context.Context, target, who string, account CHAPAccount) (Target, error)
	ClearCHAP(ctx context.Context, target string) (Target, error)
	LimitTarget(ctx context.Context, target string, l TargetLimits) (Target, error)
	RenameTarget(ctx context.Context, target string, r Rename) (Target, error)
	ShareDisk(ctx context.Context, disk string, initiators []string) (Share, error)
}

// Groups lists the groups of initiators, sorted by name.
func (c *Client) Groups(ctx context.Context) ([]Group, error) {
	return get[[]Group](ctx, c, "GET", "/v1/groups", nil)
}

// ChangeGroup adds initiators to a group, or removes some.
func (c *Client) ChangeGroup(ctx context.Context, name string, change GroupChange) (Group, error) {
	return get[Group](ctx, c, "PATCH", "/v1/groups/"+url.PathEscape(name), change)
}

// DeleteGroup deletes a group. It refuses a group that a target uses.
func (c *Client) DeleteGroup(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", "/v1/groups/"+url.PathEscape(name), nil, nil)
}

// MaskLUN replaces the list of initiators and groups that see a LUN. If the list is empty, every initiator
// that may log in sees the LUN.
func (c *Client) MaskLUN(ctx context.Context, target string, lun uint16, initiators []string) (Target, error) {
	return get[Target](ctx, c, "PUT", fmt.Sprintf("%s/luns/%d/mask", targetPath(target), lun),
		protocol.HostsBody{Initiators: append([]string{}, initiators...)})
}

// SetCHAPUser sets or removes the account of an initiator or a group. It refuses to remove a target's last
// account; use ClearCHAP for that.
func (c *Client) SetCHAPUser(ctx context.Context, target, who string, account CHAPAccount) (Target, error) {
	return get[Target](ctx, c, "PUT", targetPath(target)+"/chap/"+url.PathEscape(who), account)
}

// ClearCHAP removes all accounts of a target.
func (c *Client) ClearCHAP(ctx context.Context, target string) (Target, error) {
	return get[Target](ctx, c, "DELETE", targetPath(target)+"/chap", nil)
}

// LimitTarget restricts the subnets from which initiators may log in to a target, and the portals that offer it.
func (c *Client) LimitTarget(ctx context.Context, target string, l TargetLimits) (Target, error) {
	return get[Target](ctx, c, "PATCH", targetPath(target)+"/limits", l)
}

// RenameTarget renames a target. It refuses a target that sessions use, unless r.Force is set.
func (c *Client) RenameTarget(ctx context.Context, target string, r Rename) (Target, error) {
	return get[Target](ctx, c, "POST", targetPath(target)+"/rename", r)
}

// ShareDisk prepares a disk for use by several hosts. It exports the disk, makes it write-through, and makes
// it visible to exactly these initiators.
func (c *Client) ShareDisk(ctx context.Context, disk string, initiators []string) (Share, error) {
	return get[Share](ctx, c, "POST", "/v1/disks/"+url.PathEscape(disk)+"/share", protocol.HostsBody{Initiators: append([]string{}, initiators...)})
}

// Mapping is a request to add a disk to a target.
type Mapping struct {
	Disk       string
	LUN        *uint16  // nil for the lowest free number
	Initiators []string // the initiators and groups that see the LUN
	Open       bool     // do not apply the stored access rules of the disk, and accept a target that does not restrict it
	Force      bool     // use the LUN even if hosts may still send the writes of another disk to it
}

// MapDisk adds a disk to a target. A disk that was in no target gets its stored access rules again, unless m gives it
// to other initiators or sets Open. MapDisk refuses a target to which these rules cannot be applied, and one that would show the disk
// to hosts that nobody has named.
func (c *Client) MapDisk(ctx context.Context, target string, m Mapping) (Target, error) {
	return get[Target](ctx, c, "POST", targetPath(target)+"/luns", protocol.MapBody(m))
}

// NotExported is the version with which ShareDisk expects that a disk is in no target.
const NotExported = "none"

// IfVersion returns a context under which SetACL, MaskLUN, ShareDisk and DeleteTarget fail with the kind Unavailable unless the target
// still has the given Target.Version. Use it to write back a list that you have read and changed. DeleteSnapshot fails with the kind InUse
// unless the version is Snapshot.Contents. So does ChangeDisk, unless the disk has received such a snapshot and is not Stale.
// An empty version sets no condition. Nodes before petal 0.4 ignore the condition, and for ChangeDisk those before 0.5.
func IfVersion(ctx context.Context, version string) context.Context {
	return context.WithValue(ctx, protocol.VersionKey{}, version)
}

// Forced returns a context under which SetACL, ShareDisk and ChangeGroup admit a host that has lost its access without logging out.
// They otherwise fail with the code HostShutOut or HostResumes, because that host may write old data.
func Forced(ctx context.Context) context.Context {
	return context.WithValue(ctx, protocol.ForceKey{}, true)
}
