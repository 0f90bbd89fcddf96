package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/backup"
	"petal/appliance/transfer"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/logins"
)

// The API server limits the routes and the fields of the role creator. This file has the limits that depend on the cluster
// state. Its methods of Service stand in front of the operations of the same names, and pass other roles through.

func isCreator(ctx context.Context) bool { return server.CallerOf(ctx).Role == api.Creator }

func needsOperator(ctx context.Context, what, advice string) error {
	e := server.NeedsRole(what, api.Operator, server.CallerOf(ctx))
	e.Advice = advice
	return e
}

// stateForCreator returns the current state, because a host may have just lost a disk through another node.
func (a *core) stateForCreator(ctx context.Context) (*meta.State, error) {
	err := a.node.Sync(ctx)
	return a.node.State(), apierr.From(err)
}

// CreateDisk lets a creator make a disk for a host or for nobody.
func (s *Service) CreateDisk(ctx context.Context, d api.NewDisk) (_ api.Disk, err error) {
	if isCreator(ctx) {
		if ctx, err = s.diskService.checkCreatorMayCreate(ctx, &d); err != nil {
			return api.Disk{}, err
		}
	}
	return s.diskService.CreateDisk(ctx, d)
}

// checkCreatorMayCreate returns a context that binds the name of the source to the disk that it has checked.
// It leaves the clone of an unexported disk unexported, because the stored rules may name hosts that have lost the disk.
func (a *core) checkCreatorMayCreate(ctx context.Context, d *api.NewDisk) (context.Context, error) {
	s, err := a.stateForCreator(ctx)
	if err := cmp.Or(err, checkNotTemporary(ctx, d.Name)); err != nil {
		return ctx, err
	}
	if server.CallerOf(ctx).Host != "" {
		if d.Host == "" {
			return ctx, needsOperator(ctx, "creating a disk without a host", "name the host that gets the disk with --host")
		}
		return ctx, checkNameForHost(s, d.Name)
	}
	if d.From == "" {
		return ctx, nil
	}
	name, _, _ := strings.Cut(d.From, "@")
	source := s.Disk(name)
	if source == nil {
		return ctx, apierr.NoDisk(name)
	}
	d.NoExport = d.NoExport || d.Host == "" && len(s.Exports(source.ID)) == 0
	return meta.BindNames(ctx, source), cmp.Or(checkNotTemporary(ctx, name), checkSameReaders(ctx, s, name, source, d.Name, d.Host))
}

// checkNameForHost keeps the token of a host out of the names of others.
func checkNameForHost(s *meta.State, name string) error {
	if _, foreign := tokenThatGains(s, "", name); foreign {
		return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("disk %q: the name is reserved for others", name), Advice: "choose another name"}
	}
	return nil
}

// ChangeDisk lets a creator grow a disk.
func (s *Service) ChangeDisk(ctx context.Context, name string, c api.DiskChange) (api.Disk, error) {
	if isCreator(ctx) {
		if err := checkNotTemporary(ctx, name); err != nil {
			return api.Disk{}, err
		}
	}
	return s.diskService.ChangeDisk(ctx, name, c)
}

// maxCreatorSnapshots is the number of a disk's manual snapshots from which a creator can take no more. The rest of
// disks.MaxSnapshots stays free for schedules, which a creator could otherwise stop.
const maxCreatorSnapshots = disks.MaxSnapshots / 8

// CreateSnapshots lets a creator take snapshots as long as that leaves room for schedules.
func (s *Service) CreateSnapshots(ctx context.Context, n api.NewSnapshots) ([]api.Snapshot, error) {
	if isCreator(ctx) {
		for _, name := range n.Disks {
			if err := cmp.Or(checkNotTemporary(ctx, name), checkRoomForSchedules(ctx, s.snapshots.node.State(), name)); err != nil {
				return nil, err
			}
		}
	}
	return s.snapshots.CreateSnapshots(ctx, n)
}

func checkRoomForSchedules(ctx context.Context, s *meta.State, name string) error {
	d := s.Disk(name)
	if d == nil {
		return nil
	}
	automatic := func(x *disks.Snapshot) bool { return slices.ContainsFunc(x.Labels, disks.IsAutomatic) }
	if manual := len(slices.DeleteFunc(s.Snapshots(d.ID), automatic)); manual >= maxCreatorSnapshots {
		return needsOperator(ctx, fmt.Sprintf("another snapshot of disk %s, which has %d that no schedule deletes", name, manual),
			"ask an operator to delete old snapshots")
	}
	return nil
}

// RestoreTrash lets a creator restore an entry for those who had its disk.
func (s *Service) RestoreTrash(ctx context.Context, entry string, r api.Restore) (_ api.Restored, err error) {
	if isCreator(ctx) {
		if entry, err = s.trash.checkCreatorMayUndelete(ctx, entry, r); err != nil {
			return api.Restored{}, err
		}
	}
	return s.trash.RestoreTrash(ctx, entry, r)
}

// checkCreatorMayUndelete returns the full name of the entry, which no other entry can take.
func (a *core) checkCreatorMayUndelete(ctx context.Context, entry string, r api.Restore) (string, error) {
	s, err := a.stateForCreator(ctx)
	if err != nil {
		return "", err
	}
	d, err := s.FindInTrash(entry)
	if err != nil {
		return "", apierr.From(err)
	}
	name := cmp.Or(r.As, d.FormerName())
	source := cmp.Or(s.DiskByID(d.Trash.Of), d) // the contents before a rollback are for those who have the disk today
	return d.Name, cmp.Or(checkNotTemporary(ctx, name), checkSameReaders(ctx, s, source.FormerName(), source, name, r.Host))
}

// checkCreatorMayRestore lets a creator restore a backup for those who have its disk. The ID identifies that disk,
// because another one may have taken its name.
func checkCreatorMayRestore(ctx context.Context, s *meta.State, n api.NewRestore, b backup.Backup) error {
	if !isCreator(ctx) {
		return nil
	}
	id, _ := transfer.ParseDiskID(b.DiskID) // an invalid ID matches no disk
	source, name := s.DiskByID(id), b.Disk
	if source != nil {
		name = source.FormerName()
	}
	return checkSameReaders(ctx, s, name, source, n.Name, n.Host)
}

// checkSameReaders refuses to put the data of a disk into a new disk if somebody could read it there who cannot read the source.
// That may be the host, or a token whose prefix covers only the new name. source is nil if the disk no longer exists.
func checkSameReaders(ctx context.Context, s *meta.State, sourceName string, source *disks.Disk, name, host string) error {
	if host != "" {
		h, err := access.FindHost(s, host)
		if err != nil {
			return err
		}
		if source == nil || !hostHas(s, h.Name, source) {
			return needsOperator(ctx, fmt.Sprintf("giving the data of disk %s to host %s, which does not have that disk", sourceName, h.Name),
				"name a host that has the disk; or do not export the new disk, and ask an operator to give it to the host")
		}
	}
	if t, gains := tokenThatGains(s, sourceName, name); gains {
		return needsOperator(ctx, fmt.Sprintf("putting the data of disk %s under the prefix of another token", sourceName),
			fmt.Sprintf("choose a name that does not begin with %q", t.Prefix))
	}
	return nil
}

// hostHas reports whether a host has a disk, or had it when the disk went into the trash.
func hostHas(s *meta.State, host string, d *disks.Disk) bool {
	if d.Trash != nil {
		return slices.ContainsFunc(s.FormerExports(d.ID), func(x exports.FormerExport) bool { return slices.Contains(x.Guard.ACL, host) })
	}
	return slices.ContainsFunc(s.LUNsOfHost(host), func(l exports.HostLUN) bool { return l.Disk == d.ID })
}

// tokenThatGains returns a token that can read the disks under a prefix which covers the name to, but not the name from.
func tokenThatGains(s *meta.State, from, to string) (logins.Access, bool) {
	for _, t := range s.Access() {
		reads := api.Role(t.Role).May(api.Operator) && !t.Expired(time.Now())
		if reads && strings.HasPrefix(to, t.Prefix) && !strings.HasPrefix(from, t.Prefix) {
			return t, true
		}
	}
	return logins.Access{}, false
}

// checkNotTemporary keeps a creator away from transfers, which would have to start over.
func checkNotTemporary(ctx context.Context, name string) error {
	if disks.IsTemporary(name) {
		return needsOperator(ctx, fmt.Sprintf("using the name %q, which is reserved for incomplete transfers", name), "name another disk")
	}
	return nil
}

// AddHost lets the token of a host add that host, with one machine that no other host or group has. If the host exists,
// the cluster refuses a request with another machine.
func (s *Service) AddHost(ctx context.Context, h api.NewHost) (api.Host, error) {
	if server.CallerOf(ctx).Host != "" {
		if err := s.tokens.checkOwnMachine(ctx, h); err != nil {
			return api.Host{}, err
		}
	}
	return s.Service.AddHost(ctx, h)
}

func (a *core) checkOwnMachine(ctx context.Context, h api.NewHost) error {
	s, err := a.stateForCreator(ctx)
	if err != nil {
		return err
	}
	initiators, err := access.Names(h.Initiators)
	if err != nil {
		return err
	}
	const advice = "ask an operator to add the host with `petal host add`"
	if len(initiators) != 1 {
		return &api.Error{Kind: api.Forbidden, Message: "the token of a host can add it only with exactly one initiator", Advice: advice}
	}
	for _, g := range s.InitiatorGroups() {
		own := g.Name == access.Name(h.Name)
		if own && s.HostNamed(g.Name) == nil || !own && slices.Contains(g.Initiators, initiators[0]) {
			return &api.Error{Kind: api.Forbidden, Message: "another host or group has this initiator, or the name of the host", Advice: advice}
		}
	}
	names := func(t *exports.Target) bool {
		return slices.Contains(t.Named(), initiators[0]) || t.Account(initiators[0]).Enabled()
	}
	if s.HostNamed(access.Name(h.Name)) == nil && slices.ContainsFunc(s.Targets(), names) {
		return &api.Error{Kind: api.Forbidden, Message: "the rules of a target name this initiator", Advice: advice}
	}
	return nil
}
