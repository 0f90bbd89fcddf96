package disks

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// An entry of the trash is an ordinary Disk whose field Trash is set. It keeps its ID, its epochs and its snapshots, so
// the code that stores and repairs data needs no knowledge of the trash. It is missing from the table of names, so
// Disk and Disks do not return it, and no command that names a disk can change it. Its Name is the former
// name followed by "~" and the number of the entry, which is not a valid name for a disk.
//
// The contents of a disk before a rollback or a shrink become a separate disk in the trash, which owns one snapshot.
// See "The trash" in docs/internals/protocol.md.

// TrashEntry describes why and for how long a disk is in the trash. It is replaced, not modified.
type TrashEntry struct {
	Number  TrashNumber
	Cause   TrashCause
	Of      uuid.ID // the disk that was rolled back or shrunk; zero for a deleted disk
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

// The operations that put data into the trash.
const (
	ByDeletion TrashCause = "delete"
	ByRollback TrashCause = "rollback"
	ByShrink   TrashCause = "shrink"
)

const (
	// MaxTrash limits the entries of the trash. The disks of each token with a prefix count separately.
	MaxTrash = 4096

	// ViewLabel is the key of the label on the read-only clones through which the Proxmox plugin reads snapshots.
	ViewLabel = "pve-view"

	trashMark = "~"
)

// trash is the part of the state that describes the trash.
type trash struct {
	TrashSettings
	entries table.Table[TrashNumber, uuid.ID, byTrashNumber] // derived from disks
	last    TrashNumber
	gaveWay uint64 // number of entries that petal 0.3 or 0.4 has removed early for lack of space
}

type byTrashNumber struct{}

func (byTrashNumber) Compare(a, b TrashNumber) int { return cmp.Compare(a, b) }

// Trash returns the disks in the trash, oldest first.
func (s *Catalog) Trash() []*Disk { return conv.Map(s.trash.entries.Values(), s.DiskByID) }

// TrashFull reports whether the trash has at least MaxTrash entries in all.
func (s *Catalog) TrashFull() bool { return s.trash.entries.Len() >= MaxTrash }

// InTrash returns the disk that is the entry with the given number, or nil.
func (s *Catalog) InTrash(number TrashNumber) *Disk {
	if id, found := s.trash.entries.Find(number); found {
		return s.disks.Get(id)
	}
	return nil
}

// AllDisks returns Disks followed by Trash. Code that is concerned with stored data must use it instead of Disks.
func (s *Catalog) AllDisks() []*Disk { return append(s.Disks(), s.Trash()...) }

// TrashGaveWay returns how many entries petal 0.3 or 0.4 has removed early because a brick was short of space.
func (s *Catalog) TrashGaveWay() uint64 { return s.trash.gaveWay }

// FormerName returns the name that a disk had before it went into the trash, or the name of any other disk.
func (d *Disk) FormerName() string {
	name, _, _ := strings.Cut(d.Name, trashMark)
	return name
}

// IsEntryName reports whether name has the form of the Name of a disk in the trash.
func IsEntryName(name string) bool { return strings.Contains(name, trashMark) }

// DiskOrEntry is like Disk, but also finds a disk in the trash by its Name. It is for petal's own maintenance of
// disks. CheckCut refuses snapshots and rollbacks of a disk in the trash.
func (s *Catalog) DiskOrEntry(name string) *Disk {
	if !IsEntryName(name) {
		return s.Disk(name)
	}
	for _, id := range s.trash.entries.All() {
		if d := s.disks.Get(id); d.Name == name {
			return d
		}
	}
	return nil
}

// FindInTrash returns the entry with the given Name, or the only entry with that former name.
func (s *Catalog) FindInTrash(name string) (*Disk, error) {
	found := slices.DeleteFunc(s.Trash(), func(d *Disk) bool { return d.Name != name && d.FormerName() != name })
	switch len(found) {
	case 0:
		return nil, change.Refuse(change.ErrNotFound, EntryThing(name), "", "see `petal disk trash list`")
	case 1:
		return found[0], nil
	}
	return nil, change.Refuse(change.ErrInvalid, "", fmt.Sprintf("the trash has %d entries of disk %q", len(found), name),
		fmt.Sprintf("name one of them; the newest is %s, and `petal disk trash list` shows all", found[len(found)-1].Name))
}

// EntryThing names an entry of the trash for change.Error.Thing.
func EntryThing(name string) string { return fmt.Sprintf("trash entry %q", name) }

// Removable reports whether an entry of the trash may be removed, which is the case unless it has a locked snapshot or
// has been removed already.
func (s *Catalog) Removable(d *Disk) bool { return !d.Trash.Ending && !s.HasLocks(d.ID) }

// RemovableOn iterates over the removable entries whose placements use a brick, oldest first.
func (s *Catalog) RemovableOn(b placement.Brick) iter.Seq[*Disk] {
	return func(yield func(*Disk) bool) {
		if s.trash.entries.Len() == 0 {
			return
		}
		gmaps := map[uint32]bool{}
		for _, l := range s.PartsOn(b.Server, b.Number) {
			gmaps[l.GMap] = true
		}
		here := func(x *Snapshot) bool { return gmaps[s.families.Get(x.Family).GMap] }
		for _, id := range s.trash.entries.All() {
			if d := s.disks.Get(id); s.Removable(d) && (here(d.asSnapshot()) || slices.ContainsFunc(s.Snapshots(id), here)) && !yield(d) {
				return
			}
		}
	}
}

// ExpiredTrash returns the entries that are due for removal, oldest first.
func (s *Catalog) ExpiredTrash(now time.Time) []*Disk {
	return slices.DeleteFunc(s.Trash(), func(d *Disk) bool { return !s.HasExpired(d, now) })
}

// HasExpired reports whether an entry of the trash is due for removal at the time now.
func (s *Catalog) HasExpired(d *Disk, now time.Time) bool {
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
func (s *Catalog) TrashSizes(entries []*Disk, size func(placement.Family, placement.Epoch) uint64) []uint64 {
	sizes, counted, n := make([]uint64, len(entries)), map[placement.Family]uint64{}, s.trial()
	for i, d := range entries {
		before := *n.Catalog
		n.DropData(d)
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

// trial returns a copy in which data can be dropped to see what that would free. It shares the layout and has no Change,
// so it is good for nothing else.
func (s *Catalog) trial() Edit { return Edit{Catalog: new(*s)} }

// UsesTrash reports whether the trash keeps the data of a disk. Unfinished copies, streams and restores are
// left out, because their sources still have the data.
func (s *Catalog) UsesTrash(d *Disk) bool {
	if d.InTransfer() && s.Supports(change.ProvenTransfers) {
		return false
	}
	return s.trash.Keep > 0 && d.Copy == nil && !IsPart(d.Name)
}

// TrashRule returns the rule for a command that discards data. The cluster refuses a permanent one until all nodes know the rules.
func (s *Catalog) TrashRule(permanently bool) metapb.TrashRule {
	switch {
	case permanently:
		return metapb.TrashRule_TRASH_BYPASS
	case s.Supports(change.TrashRules):
		return metapb.TrashRule_TRASH_KEEP
	}
	return metapb.TrashRule_TRASH_DISPLACE
}

// IsView reports whether d only shows a snapshot that still exists, so that the trash has nothing to keep. The label is no proof
// of that, because a token can set it. The version is: it rises when a disk becomes writable or read-only, or gets a snapshot.
func (s *Catalog) IsView(d *Disk) bool {
	labelled := slices.ContainsFunc(d.Labels, func(l string) bool { return strings.HasPrefix(l, ViewLabel+"=") })
	if !labelled || !d.ReadOnly || d.VVer != 1 {
		return false
	}
	f := s.Family(d.Family)
	origin := s.SnapshotAt(f, f.Epoch(d.Epoch).Parent)
	return origin != nil && origin.Disk != d.ID
}

// TrashDisk moves a deleted disk into the trash. d must be a modifiable copy, and must be in no target.
func (n Edit) TrashDisk(d *Disk) {
	n.detachDisk(d)
	about, name := AboutDisk(d), d.Name
	d.Held, d.ReadsHeld = false, false
	n.addToTrash(d, ByDeletion, uuid.ID{})
	n.revoke(d) // writes that are still in flight must not be resent
	n.Log("disk.deleted", about, "deleted disk %s (%s); it is in the trash as %s", name, phrase.Size(d.Size), d.Name)
}

// addToTrash stores d, which must be a modifiable copy, as the newest entry.
func (n Edit) addToTrash(d *Disk, cause TrashCause, of uuid.ID) {
	n.trash.last++
	d.Name = fmt.Sprint(d.Name, trashMark, uint64(n.trash.last))
	d.Trash = &TrashEntry{Number: n.trash.last, Cause: cause, Of: of, Since: n.Now(), Expires: n.NewDeadline(n.trash.Keep)}
	n.disks.Set(d.ID, d)
	n.trash.entries.Set(n.trash.last, d.ID)
}

// discardedBy returns the operation for which a cut must put the present contents of d into the trash, or "". A
// rollback that receives a stream or belongs to a replication discards nothing that a host has written.
func (s *Catalog) discardedBy(d *Disk, c *metapb.CutDisk) TrashCause {
	switch {
	case c.Trash == metapb.TrashRule_TRASH_BYPASS:
		return ""
	case !s.UsesTrash(d) || d.Trash != nil || c.Snapshot != "" || len(c.TakenFrom) > 0 || c.Replica != metapb.ReplicaRule_NO_REPLICA:
		return ""
	case c.BackTo != "":
		return ByRollback
	case c.BeforeShrink:
		return ByShrink
	}
	return ""
}

// endEpochIntoTrash is like endEpoch, but gives the epoch that ends to a new entry of the trash, as its only snapshot.
func (n Edit) endEpochIntoTrash(d *Disk, c *metapb.CutDisk, cut uuid.ID, cause TrashCause) (*Discarded, error) {
	old := *d
	f, err := n.addEpoch(d.Family, d.Epoch, d, false, nil) // the entry's own epoch, which keeps endEpoch from dropping its parent
	if err != nil {
		return nil, err
	}
	n.setFamily(f)
	entry := old
	entry.ID, entry.Epoch, entry.FirstEpoch = derivedID(d.ID, cut), f.NextEpoch-1, f.NextEpoch-1
	entry.VVer, entry.Revoked, entry.Resets, entry.HardResets, entry.Slowed = 1, 0, 0, 0, 0
	if n.disks.Get(entry.ID) != nil {
		return nil, change.Refuse(change.ErrExists, fmt.Sprintf("disk id %x", entry.ID), "", "")
	}
	if err := n.endEpoch(d, c, cut, nil); err != nil {
		return nil, err
	}
	f = n.families.Get(d.Family).clone()
	f.change(old.Epoch, func(x *Epoch) { x.Unnamed = false })
	n.setFamily(f)
	x := &Snapshot{Disk: entry.ID, Name: "before-" + string(cause), Family: old.Family, Epoch: old.Epoch, Size: old.Size, BlockSize: old.BlockSize,
		Loss: old.Loss, Created: n.Now(), Cut: cut}
	n.snapshots.Set(snapshotKey{x.Disk, x.Name}, x)
	return &Discarded{&entry, cause}, nil
}

// Discarded holds the contents of a disk before a rollback or a shrink, on their way into the trash.
type Discarded struct {
	Entry *Disk // owns the contents as its only snapshot; not stored yet
	cause TrashCause
}

// KeepDiscarded stores the former contents of d as the newest entry of the trash.
func (n Edit) KeepDiscarded(d *Disk, x *Discarded) {
	n.addToTrash(x.Entry, x.cause, d.ID)
	n.Log("trash.kept", AboutDisk(d), "the contents of disk %s before the %s are in the trash as %s", d.Name, x.cause, x.Entry.Name)
}

// derivedID returns a UUID that depends only on two others.
func derivedID(a, b uuid.ID) uuid.ID {
	sum := sha256.Sum256(append(a[:], b[:]...))
	sum[6], sum[8] = sum[6]&0x0f|0x40, sum[8]&0x3f|0x80
	return uuid.ID(sum[:len(uuid.ID{})])
}

// RestoreTarget returns the disk to which an entry returns as a snapshot if it is restored without a new name. The
// result is nil if the entry returns as a separate disk.
func (s *Catalog) RestoreTarget(entry *Disk) *Disk {
	if d := s.Disk(entry.FormerName()); d != nil && entry.Trash.Cause != ByDeletion && d.ID == entry.Trash.Of && d.Family == entry.Family && !d.Replica {
		return d
	}
	return nil
}

// RestoreAsDisk takes d, which must be a modifiable copy, out of the trash, and gives it a name.
func (n Edit) RestoreAsDisk(d *Disk, name string) error {
	if err := CheckDiskName(name); err != nil {
		return err
	}
	if err := cmp.Or(n.checkKeepsTrash(d, name), n.checkNotDisguised(d, &Disk{Name: name, Labels: d.Labels})); err != nil {
		return err
	}
	if n.Disk(name) != nil {
		return change.Refuse(change.ErrExists, DiskThing(name), "", fmt.Sprintf("choose another name: `petal disk trash restore %s --as NEW`", d.Name))
	}
	entry := d.Name
	n.trash.entries.Remove(d.Trash.Number)
	d.Name, d.Trash = name, nil
	n.disks.Set(d.ID, d)
	n.diskNames.Set(d.Name, d.ID)
	n.Log("trash.restored", AboutDisk(d), "restored %s from the trash as disk %s", entry, d.Name)
	return nil
}

// RestoreAsSnapshot gives the only snapshot of an entry to the disk that it was taken from, and returns that disk.
// The caller must then forget the entry.
func (n Edit) RestoreAsSnapshot(entry *Disk, name string) (*Disk, error) {
	d := n.RestoreTarget(entry)
	if d == nil {
		return nil, change.Refuse(change.ErrStale, EntryThing(entry.Name), "another request has changed its disk", "try again")
	}
	if x := n.replacement(d.ID); x != nil {
		return nil, beingCopied(DiskThing(d.Name), x)
	}
	if n.SnapshotsLeft(d) == 0 {
		return nil, change.Refuse(change.ErrInUse, DiskThing(d.Name), fmt.Sprintf("it has reached the limit of %d snapshots", MaxSnapshots),
			fmt.Sprintf("delete a snapshot, or restore a separate disk: `petal disk trash restore %s --as NEW`", entry.Name))
	}
	if err := n.CheckCut(d, name, ""); err != nil {
		return nil, err
	}
	x := *n.Snapshots(entry.ID)[0]
	n.snapshots.Remove(snapshotKey{x.Disk, x.Name})
	x.Disk, x.Name = d.ID, name
	n.snapshots.Set(snapshotKey{x.Disk, x.Name}, &x)
	n.dropSnapshots(entry.asSnapshot())
	return d, nil
}

// checkKeepsTrash refuses a new name for d under which its deletion would bypass the trash.
func (s *Catalog) checkKeepsTrash(d *Disk, name string) error {
	if s.trash.Keep == 0 || !IsPart(name) || IsPart(d.Name) {
		return nil
	}
	return change.Refuse(change.ErrInvalid, DiskThing(name), "such names are reserved for incomplete transfers, which do not go into the trash",
		"choose another name")
}

// EmptyTrash returns the command that removes entries from the trash.
func EmptyTrash(reason metapb.EmptyTrash_Reason, entries []*Disk) *metapb.EmptyTrash {
	return &metapb.EmptyTrash{Reason: reason, Entries: conv.Map(entries, func(d *Disk) uint64 { return uint64(d.Trash.Number) })}
}

// ReportEmptied logs and counts the entries that the command c has removed.
func (n Edit) ReportEmptied(c *metapb.EmptyTrash, names []string) {
	switch node := placement.NodeID(c.Node); {
	case len(names) == 0:
	case c.Reason == metapb.EmptyTrash_EXPIRED:
		n.Log("trash.expired", change.About{}, "the time in the trash has ended for %s, whose data is deleted permanently", change.SomeOf(names))
	case c.Reason == metapb.EmptyTrash_SPACE:
		n.trash.gaveWay += uint64(len(names))
		n.Log(TrashGaveWayEvent, change.AboutNode(node), "deleted %s from the trash early, because a brick of node %s is more than 90%% full",
			change.SomeOf(names), n.NameOf(node))
	default:
		n.Log("trash.emptied", change.About{}, "deleted %s from the trash permanently", change.SomeOf(names))
	}
}

// FreeEntry drops the data of a disk that is in the trash. If other disks still refer to its data, it starts to give them their
// own data instead, and marks the entry as Ending. It returns true if the caller must now forget the disk.
func (n Edit) FreeEntry(d *Disk) (freed bool) {
	all := append(n.Snapshots(d.ID), d.asSnapshot())
	if sources := n.Sources(d.ID); len(sources) > 0 {
		without := n.trial() // the references of the disk itself do not count
		without.dropSnapshots(all...)
		used := without.Referenced()
		if sources = slices.DeleteFunc(sources, func(x *Snapshot) bool { return used[Source{x.Disk, x.Name}] == 0 }); len(sources) > 0 {
			for _, x := range sources {
				n.endReferences(x)
			}
			d = new(*d)
			d.Trash = new(*d.Trash)
			d.Trash.Ending = true
			n.disks.Set(d.ID, d)
			return false
		}
	}
	n.dropSnapshots(all...)
	return true
}

func (x *TrashEntry) encode() *metapb.TrashEntry {
	if x == nil {
		return nil
	}
	return &metapb.TrashEntry{Number: uint64(x.Number), Cause: string(x.Cause), Of: x.Of[:], SinceMs: conv.Millis(x.Since),
		Expires: x.Expires.Encode(), Ending: x.Ending}
}

// indexDisk adds a decoded disk to the trash if p is not nil, and otherwise to the table of names.
func (n Edit) indexDisk(d *Disk, p *metapb.TrashEntry) error {
	if p == nil {
		n.diskNames.Set(d.Name, d.ID)
		return nil
	}
	of, err := uuid.Decode(p.Of, "disk id")
	d.Trash = &TrashEntry{Number: TrashNumber(p.Number), Cause: TrashCause(p.Cause), Of: of, Since: conv.Time(p.SinceMs),
		Expires: DecodeDeadline(p.Expires), Ending: p.Ending}
	n.trash.entries.Set(d.Trash.Number, d.ID)
	return err
}
