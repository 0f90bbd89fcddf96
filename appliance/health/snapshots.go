package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/placement"
)

// A snapshot normally shares the placement of its disk, so the disk's conditions cover the snapshot too. This
// file reports on the two exceptions: snapshots that kept their old placement when the disk changed its
// scheme, and snapshots that have lost data.

// OfSnapshot returns the value of api.Snapshot.Health.
func (j Disks) OfSnapshot(x *disks.Snapshot) string {
	if j.lost()[contents{x.Disk, x.Name}] > 0 {
		return api.SnapshotLost
	}
	return j.OfParts(x)
}

// OfParts is like OfSnapshot, but ignores single lost blocks. These have their own condition, and do not prevent a copy.
func (j Disks) OfParts(x *disks.Snapshot) string {
	a := j.placed(j.gmapOf(x.Family))
	switch {
	case x.Loss != disks.Loss{} || slices.ContainsFunc(a.findings, func(f finding) bool { return Code(f.Code) == diskPartLost }):
		return api.SnapshotLost
	case !j.quorum:
		return api.DiskUnknown
	}
	return a.state()
}

// snapshotSet is a list of snapshots, sorted by disk.
type snapshotSet []*disks.Snapshot

// separateSnapshots returns the snapshots whose health can differ from that of their disks. It omits
// snapshots that have lost whole links, because checkGaps reports those.
func separateSnapshots(j Disks) snapshotSet {
	return slices.DeleteFunc(j.s.Unconverted(), func(x *disks.Snapshot) bool {
		d := j.s.DiskByID(x.Disk)
		return x.Gaps != nil || j.gmapOf(x.Family) == j.gmapOf(d.Family) && (x.LostSince.IsZero() || !d.LostSince.IsZero())
	})
}

// names returns the snapshots as DISK@NAME.
func (all snapshotSet) names(s *meta.State) (out []string) {
	for _, x := range all {
		out = append(out, s.DiskByID(x.Disk).Name+"@"+x.Name)
	}
	return out
}

// causes returns what is wrong with the placements of the snapshots, and the fixes that restore them.
func (all snapshotSet) causes(j Disks) (why []string, fixes []api.Fix) {
	seen := map[uint32]bool{}
	for _, x := range all {
		gmap := j.gmapOf(x.Family)
		if seen[gmap] {
			continue
		}
		seen[gmap] = true
		for _, f := range j.placed(gmap).findings {
			text := f.Message
			if f.buckets > 0 {
				text = fmt.Sprintf("%d%% of the data %s", Percent(f.buckets), text)
			}
			why, fixes = append(why, text), union(fixes, f.Fixes)
		}
	}
	return why, fixes
}

// conversions returns the fixes that give the snapshots the schemes of their disks.
func (all snapshotSet) conversions(s *meta.State) (fixes []api.Fix) {
	for _, x := range all {
		d := s.DiskByID(x.Disk)
		switch scheme := s.PlacementOf(d.Family).Scheme; {
		case !s.Supports(change.Conversions) || !x.Convertible() || d.Replica || !d.LostSince.IsZero():
		case x.Locked() && scheme.Copies() < s.PlacementOf(x.Family).Scheme.Copies(): // the lock forbids less redundancy
		case s.CopyOf(d.ID) != nil:
			fixes = union(fixes, []api.Fix{fix("wait until the copy of disk "+d.Name+" is complete", "")})
		default:
			fixes = union(fixes, []api.Fix{fix(fmt.Sprintf("convert the snapshots of disk %s to the disk's present scheme", d.Name),
				fmt.Sprintf("petal disk set %s --scheme %s", d.Name, scheme))})
		}
	}
	return fixes
}

// mostNamed limits the disks or snapshots for which a condition prints commands. The next ones follow when these are gone.
const mostNamed = 20

// deletion returns the fixes that get rid of the snapshots. Their commands name only the snapshots that petal would delete
// at present. The argument begins the description.
func (all snapshotSet) deletion(s *meta.State, why string) (fixes []api.Fix) {
	var free, needed, locked, copied snapshotSet
	var pins plans.Pins
	for i, x := range all {
		if i == 0 || x.Disk != all[i-1].Disk {
			pins = s.Pins(x.Disk)
		}
		backups := pins.On(x, plans.PinBackup)
		switch policyPlan := slices.IndexFunc(backups, func(p plans.Pin) bool { return p.Plan.Policy != "" }); {
		case pins.Has(x, plans.PinLock):
			locked = append(locked, x)
		case pins.Has(x, plans.PinCopy|plans.PinWaitingCopy):
			copied = append(copied, x)
		case policyPlan >= 0: // it cannot be stopped, but a full backup needs no base
			fixes = append(fixes, look("snapshot "+snapshotSet{x}.names(s)[0]+" expires after the next backup",
				backupCommand(s, backups[policyPlan].Plan, x, " --full")))
		case pins.Has(x, plans.PinReplication|plans.PinBackup):
			needed = append(needed, x)
		default:
			free = append(free, x)
		}
	}
	if free = free[:min(len(free), mostNamed)]; len(free) > 0 {
		fixes = append(fixes, lossyFix(why+phrase.Pick(len(free), "the snapshot", "the snapshots"), "petal snapshot delete "+strings.Join(free.names(s), " ")))
	}
	if needed = needed[:min(len(needed), mostNamed)]; len(needed) > 0 {
		fixes = append(fixes, needed.forcedDeletion(s, why))
	}
	if len(locked) > 0 {
		fixes = append(fixes, look(phrase.Named("snapshot", locked.names(s))+" can be deleted only after the end of "+
			phrase.Pick(len(locked), "its lock", "their locks"), "petal snapshot lock list"))
	}
	if len(copied) > 0 {
		fixes = append(fixes, look(phrase.Named("snapshot", copied.names(s))+" can be deleted only after the copy of the disk has ended", "petal status jobs"))
	}
	return fixes
}

// nextBackups returns the fixes that replace the snapshots which backup plans hold, and leave the plans running. It omits the plans of
// policies, for which deletion has a fix.
func (all snapshotSet) nextBackups(s *meta.State) (fixes []api.Fix) {
	var pins plans.Pins
	for i, x := range all {
		if i == 0 || x.Disk != all[i-1].Disk {
			pins = s.Pins(x.Disk)
		}
		for _, pin := range pins.On(x, plans.PinBackup) {
			if pin.Plan.Policy == "" && !s.AwaitsFull(pin.Plan, x) && len(fixes) < mostNamed {
				fixes = append(fixes, look("once the disk is repaired, the next backup replaces snapshot "+snapshotSet{x}.names(s)[0],
					backupCommand(s, pin.Plan, x, "")))
			}
		}
	}
	return fixes
}

// backupCommand returns the command that starts the plan's next backup of the snapshot's disk. A plan of replicas has to wait for
// a snapshot to arrive, so the command then only shows the plans.
func backupCommand(s *meta.State, plan *plans.BackupPlan, x *disks.Snapshot, flags string) string {
	if s.PlanFollows(plan) {
		return "petal backup plan list"
	}
	return fmt.Sprintf("petal backup now %s --store %s%s", s.DiskByID(x.Disk).Name, plan.Store, flags)
}

// forcedDeletion returns the fix that deletes snapshots on which replications or backups depend, together with those.
func (all snapshotSet) forcedDeletion(s *meta.State, why string) api.Fix {
	var commands []string
	var ended []*plans.Replication
	var stopped []*plans.BackupPlan
	for _, x := range all {
		for _, pin := range s.Pins(x.Disk).On(x, plans.PinReplication|plans.PinBackup) {
			switch {
			case pin.Replication != nil && !slices.Contains(ended, pin.Replication):
				ended, commands = append(ended, pin.Replication), append(commands, pin.Release)
			case pin.Plan != nil && !slices.Contains(stopped, pin.Plan):
				stopped, commands = append(stopped, pin.Plan), append(commands, pin.Release)
			}
		}
	}
	description := why + phrase.Pick(len(all), "the snapshot", "the snapshots")
	if len(ended) > 0 {
		description += ", and the replication that depends on " + phrase.Pick(len(all), "it", "them")
	}
	for _, plan := range stopped {
		description += "; this stops backups, so afterwards run `" + planCommand(s, plan) + "`"
	}
	return lossyFix(description, strings.Join(append(commands, "petal snapshot delete "+strings.Join(all.names(s), " ")), " && "))
}

const ifUnneeded = "if nobody needs that data, delete "

// checkSnapshots reports the snapshots that are less healthy than their disks, and the drains that they block.
func (c *checker) checkSnapshots() {
	if !c.Cluster.Quorum { // the state may be outdated
		return
	}
	j := NewDisks(c.s, true)
	all := separateSnapshots(j)
	for rest := all; len(rest) > 0; {
		d, byState := c.s.DiskByID(rest[0].Disk), map[string]snapshotSet{}
		for ; len(rest) > 0 && rest[0].Disk == d.ID; rest = rest[1:] {
			state := j.OfParts(rest[0])
			byState[state] = append(byState[state], rest[0])
		}
		for _, state := range []string{api.SnapshotLost, api.DiskUnavailable, api.DiskDegraded} {
			if set := byState[state]; len(set) > 0 {
				c.found = append(c.found, set.condition(j, d, state))
			}
		}
	}
	for _, node := range c.s.Nodes() {
		if !node.Draining {
			continue
		}
		if why, fixes := all.obstacle(j, node, c.Now); why != "" {
			c.add(drainBlocked, subjectOf(c.s, change.AboutNode(node.ID)), fmt.Sprintf("the drain of %s cannot finish: %s", node.Name, why), fixes...)
		}
	}
}

// condition returns one condition for the whole set. All snapshots in the set must belong to the disk d and have
// the given state of health.
func (all snapshotSet) condition(j Disks, d *disks.Disk, state string) api.Condition {
	subject, which := subjectOf(j.s, disks.AboutDisk(d)), phrase.Named("snapshot", all.names(j.s))
	why, fixes := all.causes(j)
	because := ", from before the disk's change of scheme, " + phrase.Pick(len(all), "is ", "are ") + state + ": " + strings.Join(why, "; ")
	switch {
	case state == api.DiskDegraded:
		return snapshotDegraded.of(subject, which+because, union(fixes, all.conversions(j.s))...)
	case state == api.DiskUnavailable:
		return snapshotUnavailable.of(subject, which+because, append(fixes, all.deletion(j.s, ifUnneeded)...)...)
	case slices.ContainsFunc(all, func(x *disks.Snapshot) bool { return x.LostSince.IsZero() }):
		return snapshotLost.of(subject, which+because, append(fixes, all.deletion(j.s, ifUnneeded)...)...)
	case !slices.ContainsFunc(all, func(x *disks.Snapshot) bool { return !x.LastWrites }):
		return snapshotLost.of(subject, which+" may lack the last writes before the loss of a journal or of most nodes; to check that, clone "+
			phrase.Pick(len(all), "it", "them")+" and check the file system of the clone", all.deletion(j.s, ifUnneeded)...)
	}
	return snapshotLost.of(subject, which+phrase.Pick(len(all), " has", " have")+" permanently lost data; a clone or a rollback would lack the same data",
		all.deletion(j.s, ifUnneeded)...)
}

// SnapshotObstacle returns why the drain of a node is blocked by snapshots that predate a change of scheme,
// and the possible fixes. The reason is "" if no such snapshot blocks the drain.
func SnapshotObstacle(s *meta.State, node *layout.Node, now time.Time) (why string, fixes []api.Fix) {
	j := NewDisks(s, true)
	return separateSnapshots(j).obstacle(j, node, now)
}

func (all snapshotSet) obstacle(j Disks, node *layout.Node, now time.Time) (why string, fixes []api.Fix) {
	if len(all) == 0 {
		return "", nil
	}
	parts := j.s.PartsOf(node.ID)
	var lacking placement.Class
	lacks := func(g *placement.GMap, class placement.Class) bool {
		if nodesNeeded(g, class) <= len(DestinationsWithout(j.s, node, class, now)) {
			return false
		}
		lacking = class
		return true
	}
	held, unserved := map[uint32]bool{}, map[uint32]bool{}
	for _, id := range parts {
		if !held[id.GMap] {
			held[id.GMap], unserved[id.GMap] = true, anyUnserved(j.s, id.GMap, parts)
		}
	}
	var unreadable, tooWide snapshotSet
	for _, x := range all {
		switch gmap := j.gmapOf(x.Family); {
		case !held[gmap] || gmap == j.gmapOf(j.s.DiskByID(x.Disk).Family):
		case unserved[gmap]:
			unreadable = append(unreadable, x)
		case lacks(j.s.GMap(gmap), j.s.GMap(gmap).Classes.Shards) || lacks(j.s.GMap(gmap), j.s.GMap(gmap).Classes.Copies):
			tooWide = append(tooWide, x)
		}
	}
	switch {
	case len(unreadable) > 0:
		_, fixes = unreadable.causes(j)
		return fmt.Sprintf("it holds a part of %s that cannot be read, and so cannot be moved", phrase.Named("snapshot", unreadable.names(j.s))),
			append(fixes, unreadable.deletion(j.s, ifUnneeded)...)
	case len(tooWide) > 0:
		return "too few nodes would remain for the earlier scheme of " + phrase.Named("snapshot", tooWide.names(j.s)),
			slices.Concat(tooWide.conversions(j.s), []api.Fix{ofClass(j.s, lacking, newNode("start a node that is down, or add a node"))},
				tooWide.deletion(j.s, ifUnneeded))
	}
	return "", nil
}

// anyUnserved reports whether the list contains an unreadable link of the placement gmap.
func anyUnserved(s *meta.State, gmap uint32, list []placement.LinkID) bool {
	return slices.ContainsFunc(viewLinks(s, gmap), func(l linkView) bool {
		return (!l.isServed("") || !l.shards.isServed("")) && slices.Contains(list, l.id)
	})
}
