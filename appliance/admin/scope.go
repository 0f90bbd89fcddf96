package admin

import (
	"context"
	"slices"
	"strings"
	"sync"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/internal/lists"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/plans"
	"petal/placement"
)

// scope decides which objects belong to a narrow token. An object that refers to others belongs to the token only if
// they all do. Otherwise the token could reach a foreign disk through a target or a schedule that has its prefix.
type scope struct {
	s       *meta.State
	who     api.Caller
	targets string // the text with which the names of the token's targets begin

	hostLUNs func() []exports.HostLUN // of the token's host; called only if it has one
}

// Scope returns the part of the cluster that a narrow token may use.
func (a tokens) Scope(who api.Caller) server.Scope {
	s := a.node.State()
	hostLUNs := sync.OnceValue(func() []exports.HostLUN {
		if s.HostNamed(who.Host) == nil { // a group may have the name
			return nil
		}
		return s.LUNsOfHost(who.Host)
	})
	return scope{s, who, access.Name(a.admit.DefaultTarget(who.Prefix)), hostLUNs}
}

func (scope) IsPart(disk string) bool { return disks.IsPart(disk) }

func (x scope) Includes(kind server.Kind, name string) bool {
	if x.who.Host != "" {
		return x.hostIncludes(kind, name)
	}
	if x.who.Role == api.Replica {
		d := x.s.Disk(name)
		return kind == server.Disk && x.hasPrefix(name) && (d == nil || d.SentBy(x.who.Access))
	}
	switch kind {
	case server.Disk:
		return x.hasPrefix(name)
	case server.Exports:
		d := x.s.Disk(name)
		return x.hasPrefix(name) && (d == nil || lists.Every(access.TargetsOf(x.s, d.ID), x.ownsTarget))
	case server.Replication:
		d := x.s.Disk(name)
		return x.hasPrefix(name) && (d == nil || x.s.Replication(d.ID) == nil || lists.Every(x.s.Replication(d.ID).Disks, x.ownsDisk))
	case server.Target:
		return x.ownsTarget(access.Name(name))
	case server.Schedule:
		return x.hasPrefix(name) && lists.Every(x.s.Schedules(), func(y *plans.Schedule) bool { return y.Name != name || lists.Every(y.Disks, x.ownsDisk) })
	case server.Group:
		name = access.Name(name)
		return x.hasPrefix(name) && lists.Every(x.s.TargetsNaming(name), func(t *exports.Target) bool { return x.ownsTarget(t.Name) })
	case server.Host:
		return !exports.IsGroupName(access.Name(name)) || x.hasPrefix(access.Name(name))
	}
	return false
}

// hostIncludes is Includes for the token of a host. It follows the access rules, so a disk that the host loses leaves the scope at once.
func (x scope) hostIncludes(kind server.Kind, name string) bool {
	switch kind {
	case server.Disk:
		d := x.s.Disk(name)
		return d != nil && slices.ContainsFunc(x.hostLUNs(), func(l exports.HostLUN) bool { return l.Disk == d.ID })
	case server.Target:
		t := x.s.Target(access.Name(name))
		if t == nil {
			return x.who.Role == api.Creator // a new disk needs a new target
		}
		return slices.ContainsFunc(x.hostLUNs(), func(l exports.HostLUN) bool { return l.Target.Name == t.Name })
	case server.Group:
		return access.Name(name) == x.who.Host && (x.s.HostNamed(x.who.Host) != nil || !isGroup(x.s, x.who.Host))
	case server.Host:
		return x.hostIncludes(server.Group, x.who.Host) && (name == x.who.Host || slices.Contains(x.s.Initiators(x.who.Host), name))
	}
	return false
}

func isGroup(s *meta.State, name string) bool { return s.CheckGroups([]string{name}) == nil }

// mayName reports whether messages may name a target that exports one of the token's disks.
func (x scope) mayName(target string) bool {
	if x.who.Host != "" {
		return x.hostIncludes(server.Target, target)
	}
	return strings.HasPrefix(target, x.targets)
}

// hasPrefix judges a temporary disk by the disk whose data it has. Otherwise the prefix "db." would cover those of the disk "db".
func (x scope) hasPrefix(name string) bool {
	if d := x.s.Disk(name); d != nil && d.Copy != nil && d.Copy.Replaces {
		if original := x.s.DiskByID(d.Copy.Of); original != nil && !strings.HasPrefix(original.Name, x.who.Prefix) {
			return false
		}
	}
	return strings.HasPrefix(disks.WithoutTemporarySuffix(name), x.who.Prefix)
}

func (x scope) ownsDisk(id meta.ID) bool { return x.Includes(server.Disk, x.s.DiskByID(id).Name) }

func (x scope) ownsTarget(name string) bool {
	t := x.s.Target(name)
	return strings.HasPrefix(name, x.targets) && (t == nil || lists.Every(t.LUNs, func(l exports.LUN) bool { return x.ownsDisk(l.Disk) }))
}

// Neighbours returns the foreign disks that share data with the token's disks, are copied from or to them, or are
// replicated with them. A disk in the trash has its former name. It also returns the foreign targets that export the
// token's disks.
func (x scope) Neighbours() (names []string) {
	families, related := map[placement.Family]bool{}, map[meta.ID]bool{}
	var foreign []*disks.Disk
	for _, d := range x.s.AllDisks() {
		if !x.ownsDisk(d.ID) {
			foreign = append(foreign, d)
			continue
		}
		families[d.Family] = true
		for _, y := range x.s.Snapshots(d.ID) {
			families[y.Family] = true
		}
		if d.Copy != nil {
			related[d.Copy.Of] = true
		}
		if to := x.s.CopyOf(d.ID); to != nil {
			related[to.ID] = true
		}
		names = append(names, slices.DeleteFunc(access.TargetsOf(x.s, d.ID), x.mayName)...)
	}
	for _, r := range x.s.Replications() {
		if slices.ContainsFunc(r.Disks, x.ownsDisk) {
			for _, id := range r.Disks {
				related[id] = true
			}
		}
	}
	for _, d := range foreign {
		if families[d.Family] || related[d.ID] {
			names = append(names, d.FormerName())
		}
	}
	return names
}

// mayUseDisk reports whether the named disk is in the caller's scope.
func (a *core) mayUseDisk(ctx context.Context, name string) bool {
	who := server.CallerOf(ctx)
	return !who.Narrow() || a.api.Scope(who).Includes(server.Disk, name)
}
