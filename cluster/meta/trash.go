package meta

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// An entry of the trash is an ordinary Disk whose field Trash is set. It keeps its ID, its epochs and its snapshots, so
// the code that stores and repairs data needs no knowledge of the trash. It is missing from the table of names, so
// State.Disk and State.Disks do not return it, and no command that names a disk can change it. Its Name is the former
// name followed by "~" and the number of the entry, which is not a valid name for a disk.
//
// The contents of a disk before a rollback or a shrink become a separate disk in the trash, which owns one snapshot.
// See "The trash" in docs/internals/protocol.md.

// TrashEntry describes why and for how long a disk is in the trash. It is replaced, not modified.
type TrashEntry struct {
	Number  TrashNumber
	Cause   TrashCause
	Of      ID // the disk that was rolled back or shrunk; zero for a deleted disk
	Since   time.Time
	Expires Deadline
	// Ending means that the entry has been removed and cannot be restored. It remains until the data that other disks
	// share with it through references has been copied to them.
	Ending bool
}

// TrashNumber identifies an entry of the trash. The numbers begin at 1, rise, and are never reused.
type TrashNumber uint64

// TrashCause is the operation that created an entry of the trash. The values are stored.
type TrashCause string

const (
	ByDeletion TrashCause = "delete"
	ByRollback TrashCause = "rollback"
	ByShrink   TrashCause = "shrink"
)

const (
	// MaxTrash is the number of entries at which each new entry displaces an old one that is not locked.
	MaxTrash = 4096
	// trashShare is the number of entries at which a token with a prefix displaces only its own.
	trashShare = MaxTrash / 16
	// TrashPercent is the usage of a brick, in percent, at which the trash gives way. It is below FullPercent, so that
	// the trash does not stop repairs and other background work.
	TrashPercent = 90

	trashMark = "~"
)

// trash is the part of the state that describes the trash.
type trash struct {
	TrashSettings
	entries table[TrashNumber, ID, byTrashNumber] // derived from disks
	last    TrashNumber
	gaveWay uint64 // number of entries that were removed early for lack of space
}

type byTrashNumber struct{}

func (byTrashNumber) compare(a, b TrashNumber) int { return cmp.Compare(a, b) }

// Trash returns the disks in the trash, oldest first.
func (s *State) Trash() []*Disk { return mapAll(s.trash.entries.values(), s.DiskByID) }

// AllDisks returns State.Disks followed by Trash. Code that is concerned with stored data must use it instead of State.Disks.
func (s *State) AllDisks() []*Disk { return append(s.Disks(), s.Trash()...) }

// TrashGaveWay returns how many entries have ever been removed early because a brick was short of space.
func (s *State) TrashGaveWay() uint64 { return s.trash.gaveWay }

// FormerName returns the name that a disk had before it went into the trash, or the name of any other disk.
func (d *Disk) FormerName() string {
	name, _, _ := strings.Cut(d.Name, trashMark)
	return name
}

// IsEntryName reports whether name has the form of the Name of a disk in the trash.
func IsEntryName(name string) bool { return strings.Contains(name, trashMark) }

// DiskOrEntry is like State.Disk, but also finds a disk in the trash by its Name. It is for petal's own maintenance of
// disks. CheckCut refuses snapshots and rollbacks of a disk in the trash.
func (s *State) DiskOrEntry(name string) *Disk {
	if !IsEntryName(name) {
		return s.Disk(name)
	}
	for _, id := range s.trash.entries.all() {
		if d := s.disks.get(id); d.Name == name {
			return d
		}
	}
	return nil
}

// FindInTrash returns the entry with the given Name, or the only entry with that former name.
func (s *State) FindInTrash(name string) (*Disk, error) {
	found := slices.DeleteFunc(s.Trash(), func(d *Disk) bool { return d.Name != name && d.FormerName() != name })
	switch len(found) {
	case 0:
		return nil, refuse(ErrNotFound, entryThing(name), "", "see `petal trash list`")
	case 1:
		return found[0], nil
	}
	return nil, refuse(ErrInvalid, "", fmt.Sprintf("the trash has %d entries of disk %q", len(found), name),
		fmt.Sprintf("name one of them; the newest is %s, and `petal trash list` shows all", found[len(found)-1].Name))
}

func entryThing(name string) string { return fmt.Sprintf("trash entry %q", name) }

// Removable reports whether an entry of the trash may be removed, which is the case unless it has a locked snapshot or
// has been removed already.
func (s *State) Removable(d *Disk) bool { return !d.Trash.Ending && !s.HasLocks(d.ID) }

// RemovableOn iterates over the removable entries whose placements use a brick, oldest first.
func (s *State) RemovableOn(b placement.Brick) iter.Seq[*Disk] {
	return func(yield func(*Disk) bool) {
		if s.trash.entries.len() == 0 {
			return
		}
		gmaps := map[uint32]bool{}
		for _, l := range s.PartsOn(b.Server, b.Number) {
			gmaps[l.GMap] = true
		}
		here := func(x *Snapshot) bool { return gmaps[s.families.get(x.Family).GMap] }
		for _, id := range s.trash.entries.all() {
			if d := s.disks.get(id); s.Removable(d) && (here(d.asSnapshot()) || slices.ContainsFunc(s.Snapshots(id), here)) && !yield(d) {
				return
			}
		}
	}
}

// ExpiredTrash returns the entries that are due for removal, oldest first.
func (s *State) ExpiredTrash(now time.Time) []*Disk {
	return slices.DeleteFunc(s.Trash(), func(d *Disk) bool { return !s.hasExpired(d, now) })
}

func (s *State) hasExpired(d *Disk, now time.Time) bool {
	switch {
	case s.HasLocks(d.ID): // an automatic lock can take effect even after the entry has been removed
		return false
	case d.Trash.Ending:
		return !slices.ContainsFunc(s.Sources(d.ID), func(x *Snapshot) bool { return x.Ending })
	}
	return s.Passed(d.Trash.Expires, now)
}

// TrashSizes returns, for each of the entries, the bytes that its removal frees once the earlier entries in the list have
// been removed. size returns the bytes of an epoch, or of a whole family for the epoch 0. The result omits the
// blocks that only a later merge frees.
func (s *State) TrashSizes(entries []*Disk, size func(placement.Family, placement.Epoch) uint64) []uint64 {
	sizes, counted, n := make([]uint64, len(entries)), map[placement.Family]uint64{}, s.clone()
	for i, d := range entries {
		before := *n
		n.dropSnapshots(append(n.Snapshots(d.ID), d.asSnapshot())...)
		n.FamiliesSince(&before, func(then, now *Family) {
			var bytes uint64
			if now.Dropped {
				bytes = max(size(now.ID, 0), counted[now.ID]) - counted[now.ID]
			}
			now.EpochsSince(then, func(was, is *Epoch) {
				if is.Dropped && !was.Dropped {
					bytes += size(now.ID, is.ID)
				}
			})
			sizes[i], counted[now.ID] = sizes[i]+bytes, counted[now.ID]+bytes
		})
	}
	return sizes
}

// usesTrash reports whether the trash keeps the data of a disk. Unfinished copies and partly received streams are
// left out, because their sources still have the data.
func (s *State) usesTrash(d *Disk) bool { return s.trash.Keep > 0 && d.Copy == nil && !IsPart(d.Name) }

// trashDisk moves a deleted disk into the trash. d must be a modifiable copy, and must be in no target.
func (n *State) trashDisk(d *Disk) {
	n.detachDisk(d)
	about, name := AboutDisk(d), d.Name
	d.Held, d.ReadsHeld = false, false
	n.addToTrash(d, ByDeletion, ID{})
	n.revoke(d) // writes that are still in flight must not be resent
	n.event("disk.deleted", about, "deleted disk %s (%s); it is in the trash as %s", name, phrase.Size(d.Size), d.Name)
}

// addToTrash stores d, which must be a modifiable copy, as the newest entry.
func (n *State) addToTrash(d *Disk, cause TrashCause, of ID) {
	if n.trash.entries.len() >= MaxTrash {
		if old := n.displacedBy(d.Name); old != nil {
			n.removeEntry(old)
			n.event(TrashGaveWayEvent, About{}, "deleted %s from the trash early, because the trash holds at most %d entries", old.Name, MaxTrash)
		}
	}
	n.trash.last++
	d.Name = fmt.Sprint(d.Name, trashMark, uint64(n.trash.last))
	d.Trash = &TrashEntry{Number: n.trash.last, Cause: cause, Of: of, Since: unixMs(n.now), Expires: n.newDeadline(n.trash.Keep)}
	n.disks.set(d.ID, d)
	n.trash.entries.set(n.trash.last, d.ID)
}

// displacedBy returns the entry that a full trash gives up for a new entry of the named disk, or nil. That is the oldest
// removable entry. However, if the name has the prefix of a token that has trashShare entries or more, it is the oldest of
// that token's entries. Otherwise the token could destroy all entries of others by creating and deleting disks.
func (s *State) displacedBy(name string) *Disk {
	removable := slices.DeleteFunc(s.Trash(), func(d *Disk) bool { return !s.Removable(d) })
	for _, a := range s.access.all() {
		if a.Prefix == "" || !strings.HasPrefix(name, a.Prefix) {
			continue
		}
		foreign := func(d *Disk) bool { return !strings.HasPrefix(d.Name, a.Prefix) }
		if own := slices.DeleteFunc(s.Trash(), foreign); len(own) >= trashShare {
			removable = slices.DeleteFunc(removable, foreign)
		}
	}
	if len(removable) == 0 {
		return nil
	}
	return removable[0]
}

// discardedBy returns the operation for which a cut must put the present contents of d into the trash, or "". A
// rollback that receives a stream or belongs to a replication discards nothing that a host has written.
func (s *State) discardedBy(d *Disk, c *metapb.CutDisk) TrashCause {
	switch {
	case !s.usesTrash(d) || d.Trash != nil || c.Snapshot != "" || len(c.TakenFrom) > 0 || c.Replica != metapb.ReplicaRule_NO_REPLICA:
		return ""
	case c.BackTo != "":
		return ByRollback
	case c.BeforeShrink:
		return ByShrink
	}
	return ""
}

// endEpochIntoTrash is like endEpoch, but gives the epoch that ends to a new entry of the trash, as its only snapshot.
func (n *State) endEpochIntoTrash(d *Disk, c *metapb.CutDisk, cut ID, cause TrashCause) error {
	old := *d
	f, err := n.addEpoch(d.Family, d.Epoch, d, false, nil) // the entry's own epoch, which keeps endEpoch from dropping its parent
	if err != nil {
		return err
	}
	n.setFamily(f)
	entry := old
	entry.ID, entry.Epoch, entry.FirstEpoch = derivedID(d.ID, cut), f.NextEpoch-1, f.NextEpoch-1
	entry.VVer, entry.Revoked, entry.Resets, entry.HardResets, entry.Slowed = 1, 0, 0, 0, 0
	if n.disks.get(entry.ID) != nil {
		return refuse(ErrExists, fmt.Sprintf("disk id %x", entry.ID), "", "")
	}
	if err := n.endEpoch(d, c, cut, nil); err != nil {
		return err
	}
	f = n.families.get(d.Family).clone()
	f.change(old.Epoch, func(x *Epoch) { x.Unnamed = false })
	n.setFamily(f)
	x := &Snapshot{Disk: entry.ID, Name: "before-" + string(cause), Family: old.Family, Epoch: old.Epoch, Size: old.Size, BlockSize: old.BlockSize,
		Loss: old.Loss, Created: unixMs(n.now), Cut: cut}
	n.snapshots.set(snapshotKey{x.Disk, x.Name}, x)
	if guards := n.Guards(d.ID); len(guards) > 0 {
		n.guards.set(entry.ID, guards[0])
	}
	n.addToTrash(&entry, cause, d.ID)
	n.event("trash.kept", AboutDisk(d), "the contents of disk %s before the %s are in the trash as %s", d.Name, cause, entry.Name)
	return nil
}

// derivedID returns a UUID that depends only on two others.
func derivedID(a, b ID) ID {
	sum := sha256.Sum256(append(a[:], b[:]...))
	sum[6], sum[8] = sum[6]&0x0f|0x40, sum[8]&0x3f|0x80
	return ID(sum[:len(ID{})])
}

// RestoreTarget returns the disk to which an entry returns as a snapshot if it is restored without a new name. The
// result is nil if the entry returns as a separate disk.
func (s *State) RestoreTarget(entry *Disk) *Disk {
	if d := s.Disk(entry.FormerName()); d != nil && entry.Trash.Cause != ByDeletion && d.ID == entry.Trash.Of && d.Family == entry.Family && !d.Replica {
		return d
	}
	return nil
}

func (n *State) restoreTrash(c *metapb.RestoreTrash) error {
	id, found := n.trash.entries.find(TrashNumber(c.Entry))
	if !found {
		return refuse(ErrNotFound, fmt.Sprintf("trash entry %d", c.Entry), "", "see `petal trash list`")
	}
	d := new(*n.disks.get(id))
	if d.Trash.Ending {
		return refuse(ErrNotFound, entryThing(d.Name), "it has been removed, and its space is being freed", "")
	}
	if c.Snapshot != "" {
		return n.restoreAsSnapshot(d, c.Snapshot)
	}
	if err := CheckDiskName(c.Name); err != nil {
		return err
	}
	if err := n.checkKeepsTrash(d, c.Name); err != nil {
		return err
	}
	if n.Disk(c.Name) != nil {
		return refuse(ErrExists, diskThing(c.Name), "", fmt.Sprintf("choose another name: `petal trash restore %s --as NEW`", d.Name))
	}
	entry := d.Name
	n.trash.entries.remove(d.Trash.Number)
	d.Name, d.Trash = c.Name, nil
	n.disks.set(d.ID, d)
	n.diskNames.set(d.Name, d.ID)
	n.event("trash.restored", AboutDisk(d), "restored %s from the trash as disk %s", entry, d.Name)
	return nil
}

// restoreAsSnapshot gives the only snapshot of an entry to the disk that it was taken from, and deletes the entry.
func (n *State) restoreAsSnapshot(entry *Disk, name string) error {
	d := n.RestoreTarget(entry)
	if d == nil {
		return refuse(ErrStale, entryThing(entry.Name), "another request has changed its disk", "try again")
	}
	if x := n.replacement(d.ID); x != nil {
		return beingCopied(diskThing(d.Name), x)
	}
	if n.SnapshotsLeft(d) == 0 {
		return refuse(ErrInUse, diskThing(d.Name), fmt.Sprintf("it has reached the limit of %d snapshots", MaxSnapshots),
			fmt.Sprintf("delete a snapshot, or restore a separate disk: `petal trash restore %s --as NEW`", entry.Name))
	}
	if err := n.CheckCut(d, name, ""); err != nil {
		return err
	}
	x := *n.Snapshots(entry.ID)[0]
	n.snapshots.remove(snapshotKey{x.Disk, x.Name})
	x.Disk, x.Name = d.ID, name
	n.snapshots.set(snapshotKey{x.Disk, x.Name}, &x)
	n.dropSnapshots(entry.asSnapshot())
	n.forgetDisk(entry)
	n.event("trash.restored", AboutDisk(d), "restored %s from the trash as snapshot %s@%s", entry.Name, d.Name, name)
	return nil
}

// checkKeepsTrash refuses a new name for d under which its deletion would bypass the trash.
func (s *State) checkKeepsTrash(d *Disk, name string) error {
	if s.trash.Keep == 0 || !IsPart(name) || IsPart(d.Name) {
		return nil
	}
	return refuse(ErrInvalid, diskThing(name), "such names are reserved for incomplete transfers, which do not go into the trash", "choose another name")
}

// EmptyTrash returns the command that removes entries from the trash.
func EmptyTrash(reason metapb.EmptyTrash_Reason, entries []*Disk) *metapb.EmptyTrash {
	return &metapb.EmptyTrash{Reason: reason, Entries: mapAll(entries, func(d *Disk) uint64 { return uint64(d.Trash.Number) })}
}

// emptyTrash removes entries permanently. It skips those that are gone, because several nodes may ask for the same ones.
func (n *State) emptyTrash(c *metapb.EmptyTrash) error {
	var names []string
	for _, number := range c.Entries {
		switch d := n.disks.get(n.trash.entries.get(TrashNumber(number))); {
		case d == nil || d.Trash == nil:
		case c.Reason == metapb.EmptyTrash_REQUESTED && n.HasLocks(d.ID):
			return refuse(ErrInUse, entryThing(d.Name), "it has a locked snapshot, so it stays in the trash until the lock ends",
				"`petal trash list` shows when")
		case c.Reason == metapb.EmptyTrash_EXPIRED && !n.hasExpired(d, unixMs(n.now)):
		case c.Reason == metapb.EmptyTrash_EXPIRED && d.Trash.Ending: // its removal has been reported
			n.removeEntry(d)
		case n.Removable(d):
			n.removeEntry(d)
			names = append(names, d.Name)
		}
	}
	switch node := placement.NodeID(c.Node); {
	case len(names) == 0:
	case c.Reason == metapb.EmptyTrash_EXPIRED:
		n.event("trash.expired", About{}, "the time in the trash has ended for %s, whose data is deleted permanently", someOf(names))
	case c.Reason == metapb.EmptyTrash_SPACE:
		n.trash.gaveWay += uint64(len(names))
		n.event(TrashGaveWayEvent, AboutNode(node), "deleted %s from the trash early, because a brick of node %s is more than %d%% full",
			someOf(names), n.NameOf(node), TrashPercent)
	default:
		n.event("trash.emptied", About{}, "deleted %s from the trash permanently", someOf(names))
	}
	return nil
}

// removeEntry deletes a disk that is in the trash. If other disks still refer to its data, it starts to give them their
// own data instead, and marks the entry as Ending.
func (n *State) removeEntry(d *Disk) {
	all := append(n.Snapshots(d.ID), d.asSnapshot())
	if sources := n.Sources(d.ID); len(sources) > 0 {
		without := n.clone() // the references of the disk itself do not count
		without.dropSnapshots(all...)
		used := without.Referenced()
		if sources = slices.DeleteFunc(sources, func(x *Snapshot) bool { return used[Source{x.Disk, x.Name}] == 0 }); len(sources) > 0 {
			for _, x := range sources {
				n.endReferences(x)
			}
			d = new(*d)
			d.Trash = new(*d.Trash)
			d.Trash.Ending = true
			n.disks.set(d.ID, d)
			return
		}
	}
	n.dropSnapshots(all...)
	n.forgetDisk(d)
}

func (x *TrashEntry) encode() *metapb.TrashEntry {
	if x == nil {
		return nil
	}
	return &metapb.TrashEntry{Number: uint64(x.Number), Cause: string(x.Cause), Of: x.Of[:], SinceMs: toMs(x.Since),
		Expires: x.Expires.encode(), Ending: x.Ending}
}

// indexDisk adds a decoded disk to the trash if p is not nil, and otherwise to the table of names.
func (s *State) indexDisk(d *Disk, p *metapb.TrashEntry) error {
	if p == nil {
		s.diskNames.set(d.Name, d.ID)
		return nil
	}
	of, err := idOf(p.Of, "disk id")
	d.Trash = &TrashEntry{Number: TrashNumber(p.Number), Cause: TrashCause(p.Cause), Of: of, Since: unixMs(p.SinceMs),
		Expires: deadlineOf(p.Expires), Ending: p.Ending}
	s.trash.entries.set(d.Trash.Number, d.ID)
	return err
}
