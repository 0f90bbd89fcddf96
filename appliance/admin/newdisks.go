package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// Every request that makes or restores a disk can name a host. The request calls checkHost before it changes anything,
// makes the disk in no target, and then calls giveNewDisk. That is one command of the cluster state, which maps the disk
// and sets the access list and the CHAP account. An interruption therefore leaves a disk that nobody can use, never an open one.
// The check is repeated at that point, because a target may have appeared during a transfer. A restore that the client runs
// reaches it through HostChange.RequireCHAP. The command itself refuses to give the disk without CHAP, in case another request
// changes the target after the check.

// checkHost refuses a request whose host could not get the named disks with CHAP. The host may be empty. otherRules
// reports that the request also says in another way how to export the disks.
func (a hosts) checkHost(ctx context.Context, host string, otherRules bool, names ...string) error {
	if host == "" {
		return nil
	}
	if otherRules {
		return &api.Error{Kind: api.Invalid, Message: "a disk for a host gets its own target, with the access rules of that host",
			Advice: "omit the field `host`, or omit the fields `initiators`, `open`, `no_export`, `target`, `lun` and `replica`"}
	}
	if err := a.node.Sync(ctx); err != nil { // the host may have just been added through another node
		return apierr.From(err)
	}
	s := a.node.State()
	if err := s.CheckSupported(change.RequiredCHAP); err != nil {
		return &api.Error{Kind: api.Invalid, Message: "a disk cannot be made for a host in one step: " + err.Error(),
			Advice: "until then, name no host and do not export the disk; " + adviceGive("DISK")}
	}
	h, err := findHost(s, host)
	if err != nil {
		return err
	}
	for _, name := range names {
		t := s.Target(targetName(a.defaultTarget(name)))
		if d := s.Disk(name); t == nil || d != nil && len(s.Exports(d.ID)) > 0 {
			continue
		}
		why, advice := "has other disks", "choose another name for the disk, or rename the target with `petal target rename`"
		if len(t.LUNs) == 0 {
			if t.NeedsCHAP() || every(t.ACL, func(x string) bool { return x == h.Name || slices.Contains(h.Initiators, x) }) {
				continue
			}
			why, advice = "admits other initiators without CHAP", fmt.Sprintf("it has no disks; delete it with `petal target delete %s`", t.Name)
		}
		return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("disk %q: its target %s already exists, and %s", name, t.Name, why), Advice: advice}
	}
	return nil
}

// giveNewDisk gives a disk that a request has just made to a host. It does nothing if the host is empty.
func (a hosts) giveNewDisk(ctx context.Context, host string, d *disks.Disk) error {
	if host == "" {
		return nil
	}
	_, err := a.ChangeHost(meta.BindNames(ctx, d), host, api.HostChange{AddDisks: []string{d.Name}, RequireCHAP: []string{d.Name}})
	if e, ok := errors.AsType[*api.Error](err); ok {
		return &api.Error{Kind: e.Kind, Code: e.Code, Message: fmt.Sprintf("disk %q exists, but host %s did not get it: %s", d.Name, host, e.Message),
			Advice: fmt.Sprintf("%s; then run `petal host set %s --add-disk %s`", cmp.Or(e.Advice, "check `petal status`"), host, d.Name)}
	}
	return err
}

// adviceGive returns the command that gives an existing disk to a host.
func adviceGive(disk string) string {
	return "`petal host set HOST --add-disk " + disk + "` gives it to a host, with CHAP"
}

// warnOneCopy warns if the named disk has no redundancy. It skips replicas and the temporary disks of restores.
func (a *core) warnOneCopy(ctx context.Context, name string) {
	s := a.node.State()
	if d := s.Disk(name); d != nil && !d.Replica && !disks.IsRestoring(name) {
		warnAboutScheme(ctx, s, name, s.PlacementOf(d.Family).Scheme)
	}
}

// warnAboutScheme warns if a disk that has or will have the given scheme has no redundancy.
func warnAboutScheme(ctx context.Context, s *meta.State, disk string, scheme placement.Scheme) {
	if scheme.Copies() > 1 {
		return
	}
	when := ""
	if len(s.DataNodes()) < 2 {
		when = "once there is a second node, "
	}
	api.Warn(ctx, fmt.Sprintf("disk %s has no redundancy, so it loses data if a drive fails; "+
		"%s`petal disk set %[1]s --scheme mirror` adds a second copy", disk, when))
}
