package rebuild

import (
	"cmp"
	"slices"

	"petal/appliance/backup"
)

// history is a disk with its backups that have a complete chain, oldest first.
type history struct {
	disk    *Disk
	backups []backup.Backup
}

// cut is a set of backups of the same moment.
type cut struct {
	backups []backup.Backup
	lacks   []string // the disks that were to be backed up with them, but have no such backup
}

// chooseCuts selects one backup of each disk that has any. The disks are those of one plan, or all that had none. It selects
// the last complete cut of a disk, and otherwise its last backup.
//
// The plan may have gained and lost disks, so a cut is judged by the disks that its own backups name.
func chooseCuts(disks []history) (chosen []cut) {
	all := cutsOf(disks)
	taken := map[string]bool{}
	for _, complete := range []bool{true, false} {
		for _, c := range all {
			if (len(c.lacks) == 0) != complete {
				continue
			}
			if c.backups = slices.DeleteFunc(slices.Clone(c.backups), func(b backup.Backup) bool { return taken[b.DiskID] }); len(c.backups) > 0 {
				chosen = append(chosen, c)
			}
			for _, b := range c.backups {
				taken[b.DiskID] = true
			}
		}
	}
	return chosen
}

// cutsOf returns all cuts of some disks. The cuts of each disk are ordered from newest to oldest by their sequence numbers,
// because the clock may have jumped.
func cutsOf(disks []history) (all []cut) {
	byID, had := map[string][]backup.Backup{}, map[string][]history{} // had lists the disks that have had a name
	ofDisk := map[string][]backup.Backup{}
	for _, h := range disks {
		ofDisk[h.disk.ID] = h.backups
		names := []string{h.disk.Name}
		for _, b := range slices.Backward(h.backups) {
			if same := byID[cutID(b)]; len(same) == 0 || same[len(same)-1].DiskID != b.DiskID { // a damaged backup may have been repeated
				byID[cutID(b)] = append(same, b)
			}
			names = append(names, b.Disk)
		}
		for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
			had[name] = append(had[name], h)
		}
	}
	later := map[string][]string{} // the cuts that directly follow a cut at some disk
	for _, h := range disks {
		for i := 1; i < len(h.backups); i++ {
			later[cutID(h.backups[i-1])] = append(later[cutID(h.backups[i-1])], cutID(h.backups[i]))
		}
	}
	var add func(id string)
	add = func(id string) {
		backups, pending := byID[id]
		if delete(byID, id); !pending {
			return
		}
		for _, next := range later[id] {
			add(next)
		}
		all = append(all, cut{backups, lacking(backups, had, ofDisk[backups[0].DiskID])})
	}
	for _, h := range disks {
		for _, b := range slices.Backward(h.backups) {
			add(cutID(b))
		}
	}
	return all
}

func cutID(b backup.Backup) string { return cmp.Or(b.Cut, b.ID) }

// lacking returns the disks that the backups of a cut name as their companions, but that are not among them. The last
// argument has all backups of the cut's first disk.
func lacking(backups []backup.Backup, had map[string][]history, ofFirst []backup.Backup) (lacks []string) {
	first := backups[0]
	if len(backups) > len(first.With) {
		return nil
	}
	for _, name := range first.With {
		var absent []string
		found := false
		for _, h := range had[name] {
			at := slices.IndexFunc(backups, func(b backup.Backup) bool { return b.DiskID == h.disk.ID })
			switch {
			case at > 0: // it stands for this name, unless it had another one of the cut
				found = found || backups[at].Disk == name || !slices.Contains(first.With, backups[at].Disk)
			case at < 0 && h.existedAt(first, ofFirst):
				absent = append(absent, h.disk.Name)
			}
		}
		if !found && len(absent) > 0 {
			lacks = append(lacks, absent[0])
		}
	}
	return lacks
}

// existedAt reports whether the disk may have existed when the snapshot of b was taken. The date of b may be too early, so an earlier
// backup of both disks also proves it. The list has all backups of the disk of b.
func (h history) existedAt(b backup.Backup, list []backup.Backup) bool {
	if !h.disk.Created.After(b.Created) {
		return true
	}
	own := map[string]bool{}
	for _, x := range h.backups {
		own[cutID(x)] = true
	}
	for _, x := range list {
		if cutID(x) == cutID(b) || own[cutID(x)] {
			return own[cutID(x)]
		}
	}
	return false
}
