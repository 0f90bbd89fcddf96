package access

import (
	"context"
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/phrase"
)

// Some systems cannot use every disk. A host is refused such a disk, and an empty one is not even created for it. Requests
// that change a disk or the rules of a target only warn. The host lists the problem for as long as it lasts, however it has
// come about.

const (
	esxiMaxSize   = 64 << 40 // bytes; the largest LUN and the largest VMFS volume
	windowsMaxLUN = 254      // Storport addresses 255 LUNs of a target
)

// checkUsable returns an error if a system cannot use a disk at any LUN.
func checkUsable(system string, d *disks.Disk) *api.Error {
	refuse := func(why, advice string) *api.Error {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("ESXi cannot use disk %s, because %s", d.Name, why), Advice: advice}
	}
	switch {
	case system != api.ESXi:
	case d.BlockSize > 512: // ESXi supports such blocks only on local hard disks
		return refuse(fmt.Sprintf("it has blocks of %d bytes", d.BlockSize), "create a disk with the default block size of 512 bytes")
	case d.Size > esxiMaxSize:
		return refuse("it is larger than "+phrase.Size(uint64(esxiMaxSize)), "use several smaller disks")
	case d.WriteBack && !d.ReadOnly:
		return refuse("it is write-back, and ESXi takes every acknowledged write to be durable", "run `petal disk set "+d.Name+" --write through`")
	}
	return nil
}

// CheckWriteBack refuses to make a disk write-back while a host would send no flushes. That is ESXi, or a host that is logged in and
// so may still take the disk for write-through.
func (a Admission) CheckWriteBack(ctx context.Context, d *disks.Disk) error {
	const harm = "a crash can then lose data that the host has synced"
	s := a.node.State()
	names, _, _ := Audience(s, d)
	if checkUsableBy(s, names, &disks.Disk{Name: d.Name, WriteBack: true, ReadOnly: d.ReadOnly}) != nil {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q: it belongs to an ESXi host, which sends no flushes", d.Name),
			Advice: "keep it write-through, or use --force: " + harm}
	}
	return a.CheckDiskUnused(ctx, d, harm)
}

// checkUsableBy is checkUsable for the hosts in a list of hosts, groups and initiators.
func checkUsableBy(s *meta.State, names []string, d *disks.Disk) error {
	for _, name := range names {
		if h := s.HostNamed(name); h != nil {
			if err := checkUsable(h.System, d); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkHostCanUse checks the disks that a host does not have yet. The argument system is empty if the host keeps its own.
func checkHostCanUse(s *meta.State, host, system string, added []string) error {
	if h := s.HostNamed(host); h != nil && system == "" {
		system = h.System
	}
	had := s.LUNsOfHost(host)
	for _, name := range added {
		if d := s.Disk(name); d != nil && !slices.ContainsFunc(had, func(x exports.HostLUN) bool { return x.Disk == d.ID }) {
			if err := checkUsable(system, d); err != nil {
				return err
			}
		}
	}
	return nil
}

// lunProblem returns why a system cannot use a LUN, or not safely, and what to do. It returns "" if there is no problem.
func lunProblem(s *meta.State, system string, t *exports.Target, l exports.LUN) string {
	d := s.DiskByID(l.Disk)
	switch err := checkUsable(system, d); {
	case err != nil:
		return err.Message + "; " + err.Advice
	case system == api.Windows && l.Number > windowsMaxLUN:
		return fmt.Sprintf("Windows cannot use disk %s, because it is LUN %d of %s; map it to a lower number, or to another target", d.Name, l.Number, t.Name)
	}
	return ""
}

// diskProblems returns the lunProblem of each disk of a host that has one.
func diskProblems(s *meta.State, h api.Host) (out []string) {
	for _, x := range s.LUNsOfHost(h.Name) { // h.Disks may come from an earlier state
		if problem := lunProblem(s, h.System, x.Target, x.LUN); problem != "" {
			out = append(out, problem)
		}
	}
	return out
}

// WarnUnusable reports the problems that hosts have with the LUNs of a target. If the argument disk is not empty, it checks
// only that disk.
func (a Admission) WarnUnusable(ctx context.Context, target, disk string) {
	s := a.node.State()
	t := s.Target(target)
	if t == nil {
		return
	}
	for _, h := range a.visibleHosts(ctx, s) {
		for _, l := range t.LUNs {
			if disk != "" && s.DiskByID(l.Disk).Name != disk {
				continue
			}
			named := len(l.Mask)+len(t.ACL) > 0 || t.Account(h.Name).Enabled() // an open disk is not meant for any host
			if problem := lunProblem(s, h.System, t, l); problem != "" && named && s.Reaches(t, h.Name, []exports.LUN{l}) {
				api.Warn(ctx, "host "+h.Name+": "+problem)
			}
		}
	}
}
