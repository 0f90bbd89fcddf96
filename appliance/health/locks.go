package health

import (
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/placement"
)

// idleAfter is how old the newest snapshot of a disk may be before its automatic lock is reported as idle.
const idleAfter = 2 * plans.RewriteWindow

// checkLocks reports alarms, pending weakenings, automatic locks without snapshots, and locked space on full bricks.
func checkLocks(c *checker) {
	s := c.s
	for _, x := range s.AutoLocks() {
		d := s.DiskByID(x.Disk)
		subject := subjectOf(s, disks.AboutDisk(d))
		restore := "" // the other commands do not find a disk in the trash
		if d.Trash != nil {
			restore = "petal disk trash restore " + d.Name + " && "
		}
		if x.Alarm != "" {
			c.add(diskOverwritten, subject, fmt.Sprintf("disk %s may be under attack by ransomware: %s; its earlier snapshots are locked until %s",
				d.Name, x.Alarm, localTime(s.ExpectedEnd(x.AlarmUntil, c.Now))),
				look("check the files on the hosts; if they are encrypted, disconnect the hosts and restore a snapshot",
					restore+"petal snapshot list "+d.FormerName()),
				look("if the writes were intended, end the alarm", restore+"petal snapshot lock dismiss "+d.FormerName()))
		}
		c.addPending(disks.AboutDisk(d), s.AutoLockChange(d.ID),
			look("to cancel the change", fmt.Sprintf("%spetal snapshot lock auto %s --for %s", restore, d.FormerName(), phrase.Duration(x.For))))
		if idle, ok := IdleAutoLock(s, d, c.Now); ok && c.Now.Sub(c.Started) > lateAfter { // schedules catch up after a start
			c.found = append(c.found, idle)
		}
	}
	for _, x := range s.PendingSchedules() {
		c.addPending(change.AboutName("schedule", x.Name), s.ScheduleChange(x.Name),
			look("to cancel the change, set the schedule again with its present settings", "petal snapshot schedule list"))
	}
	checkLockedSpace(c)
}

var whoAsked = look("if nobody has planned this, see which token has requested it, and remove that token", "petal status events")

// IdleAutoLock reports whether the automatic lock of a disk lacks a recent snapshot, and returns the condition for that case.
func IdleAutoLock(s *meta.State, d *disks.Disk, now time.Time) (api.Condition, bool) {
	held := s.AutoLockHeld(d.ID)
	if d.Trash != nil || len(held) > 0 && now.Sub(held[len(held)-1].Created) <= idleAfter {
		return api.Condition{}, false
	}
	next := look("create snapshots at least daily, and preferably every hour", "petal snapshot schedule set NAME "+d.Name+" --every 1h --keep-hourly 24")
	if d.Replica {
		next = look("check the replication in the other cluster", "petal replicate list")
	}
	return autoLockIdle.of(subjectOf(s, disks.AboutDisk(d)),
		"disk "+d.Name+" has no snapshot from the last two days that its automatic lock could protect", next), true
}

// checkLockedSpace reports the locked snapshots that have data on a brick that is filling up.
func checkLockedSpace(c *checker) {
	filling := map[uint32]bool{}
	for _, node := range c.s.Nodes() {
		for _, b := range node.AllBricks() {
			if b.Full == 0 {
				continue
			}
			for _, id := range c.s.PartsOn(node.ID, b.Number) {
				filling[id.GMap] = true
			}
		}
	}
	if len(filling) == 0 {
		return
	}
	locked := slices.DeleteFunc(c.s.AllLockedSnapshots(), func(x *disks.Snapshot) bool { return !filling[c.s.Family(x.Family).GMap] })
	if len(locked) == 0 {
		return
	}
	var disks []string
	var ends []time.Time
	for _, x := range locked {
		disks, ends = append(disks, c.s.DiskByID(x.Disk).Name), append(ends, c.s.ExpectedEnd(x.Lock, c.Now))
	}
	slices.Sort(disks)
	c.add(lockedSpace, wholeCluster, fmt.Sprintf("a brick is filling up, and locked snapshots of %s keep about %s of data that nobody can delete; "+
		"the first lock ends at %s, and the last at %s", phrase.Named("disk", slices.Compact(disks)), phrase.Size(KeptBytes(c.s, locked, c.Stored)),
		localTime(slices.MinFunc(ends, time.Time.Compare)), localTime(slices.MaxFunc(ends, time.Time.Compare))),
		fix("add a drive or a node, or delete disks and snapshots that are not locked", ""),
		look("see how much the locks of each disk keep", "petal snapshot lock list"))
}

// KeptBytes returns the size of one copy of all data on which some snapshots depend. The function "stored" returns the
// size of an epoch.
func KeptBytes(s *meta.State, snapshots []*disks.Snapshot, stored func(placement.Family, placement.Epoch) uint64) (bytes uint64) {
	type key struct {
		family placement.Family
		epoch  placement.Epoch
	}
	counted := map[key]bool{}
	for _, x := range snapshots {
		f := s.Family(x.Family)
		for at := (key{f.ID, x.Epoch}); at.epoch != 0 && !counted[at]; at.epoch = f.Epoch(at.epoch).Parent {
			counted[at], bytes = true, bytes+stored(f.ID, at.epoch)
		}
	}
	return bytes
}
