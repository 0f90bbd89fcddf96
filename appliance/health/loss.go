package health

import (
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
	"petal/placement"
)

// Lost lists the unreadable ranges of all disks and snapshots.
func Lost(s *meta.State) (out []api.LostData) {
	for _, x := range s.ListLost() {
		one, size := api.LostData{Disk: x.Disk.Name, Ranges: []api.LostRange{}, Awaited: s.BrickNames(x.Awaited)}, x.Disk.Size
		if x.Snapshot != nil {
			one.Snapshot, size = x.Snapshot.Name, x.Snapshot.Size
		}
		one.Bytes = min(size, x.Blocks*placement.BlockSize)
		for _, r := range x.Runs {
			if off := r.First * placement.BlockSize; off < size {
				one.Ranges = append(one.Ranges, api.LostRange{Offset: off, Length: min(size-off, r.Count*placement.BlockSize)})
			}
		}
		out = append(out, one)
	}
	return out
}

// acceptLoss returns the fix that gives up bricks that are out of service. If one of them lacks only its journal, the fix
// gives up no more than that. If one is only full, the fix gives up nothing.
func acceptLoss(s *meta.State, bricks []placement.Brick) api.Fix {
	for _, b := range bricks {
		if lacksOnlySpace(s, b) {
			return makeRoomToOpen(s.NameOf(b.Server), s.Node(b.Server).Brick(b.Number).Path)
		}
	}
	var nodes []string
	for _, b := range bricks {
		if onlyJournalFailed(s, b) {
			return giveUpJournal(s, b)
		}
		nodes = append(nodes, s.NameOf(b.Server))
	}
	slices.Sort(nodes)
	return lossyFix(fmt.Sprintf("if %s will never return, give up that data so that the rest can be rebuilt (the command first shows what would be lost)",
		phrase.And(slices.Sorted(slices.Values(s.BrickNames(bricks))))), "petal cluster accept-loss "+strings.Join(slices.Compact(nodes), " "))
}

// checkAwaited reports damaged blocks whose only good copy may be on a brick that is out of service.
func (c *checker) checkAwaited() {
	var bricks []placement.Brick
	blocks := uint64(0)
	for _, id := range c.s.Links() {
		if awaited := c.s.AwaitedForRepair(id); len(awaited) > 0 {
			bricks, blocks = append(bricks, awaited...), blocks+c.s.Scrubbed(id).Awaited
		}
	}
	if blocks == 0 {
		return
	}
	who := c.s.BrickNames(bricks)
	c.add(copyAwaited, wholeCluster, fmt.Sprintf("only %s may have a good copy of some damaged data (%s): hosts that read it must wait or get an I/O error, "+
		"and rebuilds and drains cannot finish", phrase.Or(who), phrase.Size(blocks*placement.BlockSize)),
		fix("bring "+phrase.Or(who)+" back into service", ""), acceptLoss(c.s, bricks))
}

// checkGaps reports the disks and snapshots that have lost all data of one or more links.
func (c *checker) checkGaps() {
	var names []string
	var lost []api.LostData
	for _, x := range c.Lost {
		d := c.s.Disk(x.Disk)
		if x.Snapshot != "" {
			d = c.s.Snapshot(d.ID, x.Snapshot).AsDisk()
		}
		if d.Gaps.Lost() != nil { // the conditions of a found disk describe its gap
			names, lost = append(names, lostName(x)), append(lost, x)
		}
	}
	if len(lost) > 0 {
		c.add(rangesLost, wholeCluster, fmt.Sprintf("parts of %s are permanently lost: hosts get an I/O error when they read them", phrase.Some(names)),
			lossFixes(c.s, lost, "")...)
	}
}

func lostName(x api.LostData) string { return strings.TrimSuffix(x.Disk+"@"+x.Snapshot, "@") }

// lossFixes returns the fixes for data that is permanently lost: overwriting the lost ranges of disks, and
// deleting damaged snapshots. If command is not empty, the administrator should run it after overwriting the
// ranges.
func lossFixes(s *meta.State, lost []api.LostData, command string) (fixes []api.Fix) {
	var damaged snapshotSet
	for _, x := range lost {
		if d := s.Disk(x.Disk); d != nil && len(x.Awaited) == 0 && s.Snapshot(d.ID, x.Snapshot) != nil {
			damaged = append(damaged, s.Snapshot(d.ID, x.Snapshot))
		}
	}
	if len(damaged) == 0 || lost[0].Snapshot == "" {
		fixes = append(fixes, overwrite(command))
	}
	return slices.Concat(fixes, damaged.nextBackups(s), damaged.deletion(s, "a snapshot cannot be overwritten: save what you need, then delete "))
}

func overwrite(command string) api.Fix {
	text := "on a host, overwrite the ranges that `petal status` lists, for example from a backup, or discard them"
	if command != "" {
		text += "; then scrub again"
	}
	return api.Fix{Description: text, Command: command, Needs: api.NeedsBackup}
}

// withGaps adds a finding to the assessment if the disk has lost all data of one or more links. The last argument
// is the number of all lost blocks of the disk, including those outside its gaps, or 0 if that number is not final.
func (a assessment) withGaps(s *meta.State, d *disks.Disk, blocks uint64) assessment {
	if d.Gaps == nil {
		return a
	}
	message, share := lostMessage(d, blocks), shareOfBlocks(d, blocks)
	if blocks == 0 {
		message = "was lost: hosts get an I/O error when they read blocks that have not been overwritten since"
		share = shareOf(s, d, func(p uint32) bool { return d.Gaps.In(p) != nil })
	}
	loss := rangesLost.of(api.Subject{}, message, overwrite(""))
	forAway := awaitOrGiveUp(s, d)
	if forAway == nil || len(s.NeededBy(d)) > 0 {
		loss.Fixes = append(loss.Fixes, useOlderData(s, d))
	}
	loss.Fixes = append(loss.Fixes, forAway...)
	if d.Gaps.Lost() == nil {
		loss.Message = "was never written, or is on bricks that the recovery could not identify: hosts get an I/O error when they read these blocks"
		loss.Fixes = []api.Fix{lossyFix("check the disk from a host; then let hosts read zeros there, without an error",
			"petal disk set "+d.Name+" --clear-loss")}
	} else if d.Replica && s.HasLocks(d.ID) {
		loss.Fixes = []api.Fix{look("if the original disk is intact, replicate it again under another name; "+
			"this replica can be deleted when its locks have ended", "petal snapshot lock list")}
	} else if d.Replica {
		loss.Fixes = []api.Fix{lossyFix("if the original disk is intact, delete this replica, and replicate the disk again",
			"petal disk delete "+d.Name+" --snapshots")}
	}
	a.findings = append(findings{{Condition: loss, buckets: share}}, a.findings...)
	return a
}
