package meta

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

// Package disks keeps the trash. The commands that delete an entry permanently are here, because the entry can still
// have access rules and an automatic lock.

func (n edit) restoreTrash(c *metapb.RestoreTrash) error {
	d := n.InTrash(disks.TrashNumber(c.Entry))
	if d == nil {
		return change.Refuse(change.ErrNotFound, fmt.Sprintf("trash entry %d", c.Entry), "", "see `petal disk trash list`")
	}
	if d.Trash.Ending {
		return change.Refuse(change.ErrNotFound, disks.EntryThing(d.Name), "it has been removed, and its space is being freed", "")
	}
	n.exports().DropFormerExports(d.ID)
	if c.Snapshot == "" {
		if err := n.disks().RestoreAsDisk(new(*d), c.Name); err != nil {
			return err
		}
		n.plans().RejoinPlans(d.ID)
		return nil
	}
	to, err := n.disks().RestoreAsSnapshot(d, c.Snapshot)
	if err != nil {
		return err
	}
	n.forgetDisk(d)
	n.Log("trash.restored", disks.AboutDisk(to), "restored %s from the trash as snapshot %s@%s", d.Name, to.Name, c.Snapshot)
	return nil
}

// emptyTrash removes entries permanently. It skips those that are gone, because several nodes may ask for the same ones.
func (n edit) emptyTrash(c *metapb.EmptyTrash) error {
	var names []string
	for _, number := range c.Entries {
		switch d := n.InTrash(disks.TrashNumber(number)); {
		case d == nil:
		case c.Reason == metapb.EmptyTrash_REQUESTED && n.HasLocks(d.ID):
			return change.Refuse(change.ErrInUse, disks.EntryThing(d.Name), "it has a locked snapshot, so it stays in the trash until the lock ends",
				"`petal disk trash list` shows when")
		case c.Reason == metapb.EmptyTrash_EXPIRED && !n.HasExpired(d, n.Now()):
		case c.Reason == metapb.EmptyTrash_EXPIRED && d.Trash.Ending: // its removal has been reported
			n.removeEntry(d)
		case n.Removable(d):
			n.removeEntry(d)
			names = append(names, d.Name)
		}
	}
	n.disks().ReportEmptied(c, names)
	return nil
}

// removeEntry deletes a disk that is in the trash, unless other disks must first get the data that they share with it.
func (n edit) removeEntry(d *disks.Disk) {
	if n.disks().FreeEntry(d) {
		n.forgetDisk(d)
	}
}

// makeRoomInTrash prepares the trash for a new entry of the named disk. If it is full, the rule decides whether the command is
// refused, or an old entry is removed.
func (n edit) makeRoomInTrash(name string, rule metapb.TrashRule) error {
	if !n.TrashFull() {
		return nil
	}
	if rule == metapb.TrashRule_TRASH_KEEP {
		return n.checkRoomInTrash(name)
	}
	if old := n.displacedBy(name); old != nil {
		n.removeEntry(old)
		n.Log(disks.TrashGaveWayEvent, change.About{}, "deleted %s from the trash early, because the trash holds at most %d entries", old.Name, disks.MaxTrash)
	}
	return nil
}

// checkRoomInTrash refuses a new entry of the named disk if its owner has disks.MaxTrash entries. Each prefix of a token is an
// owner, and all other names are one. A token could otherwise stop the deletions of others by creating and deleting disks.
func (s *State) checkRoomInTrash(name string) error {
	tokens := s.Access()
	prefixOf := func(name string) (longest string) {
		for _, a := range tokens {
			if strings.HasPrefix(name, a.Prefix) && len(a.Prefix) > len(longest) {
				longest = a.Prefix
			}
		}
		return longest
	}
	owner := prefixOf(name)
	entries := slices.DeleteFunc(s.Trash(), func(d *disks.Disk) bool { return prefixOf(d.Name) != owner })
	if len(entries) < disks.MaxTrash {
		return nil
	}
	return change.Refuse(change.ErrInUse, disks.DiskThing(name),
		fmt.Sprintf("the trash cannot keep its data, because it has reached its limit of %d entries", disks.MaxTrash),
		"wait until entries expire, or have an admin run `petal disk trash empty`; to discard the data for good, add --permanently as root on a node")
}

// trashShare is the number of entries at which a token with a prefix displaces only its own, under the rule TRASH_DISPLACE.
const trashShare = disks.MaxTrash / 16

// displacedBy returns the entry that a full trash gives up for a new entry of the named disk, or nil. That is the oldest
// removable entry. However, if the name has the prefix of a token that has trashShare entries or more, it is the oldest of
// that token's entries. Otherwise the token could destroy all entries of others by creating and deleting disks.
func (s *State) displacedBy(name string) *disks.Disk {
	removable := slices.DeleteFunc(s.Trash(), func(d *disks.Disk) bool { return !s.Removable(d) })
	for _, a := range s.Access() {
		if a.Prefix == "" || !strings.HasPrefix(name, a.Prefix) {
			continue
		}
		foreign := func(d *disks.Disk) bool { return !strings.HasPrefix(d.Name, a.Prefix) }
		if own := slices.DeleteFunc(s.Trash(), foreign); len(own) >= trashShare {
			removable = slices.DeleteFunc(removable, foreign)
		}
	}
	if len(removable) == 0 {
		return nil
	}
	return removable[0]
}
