package disks_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/meta/plans"
	"petal/placement"
	"petal/tools/testenv"
)

func keepCmd(keep time.Duration) *metapb.Command {
	return meta.Command(&metapb.SetTrash{KeepS: uint64(keep / time.Second)})
}

func deleteAllCmd(name string) *metapb.Command {
	return meta.Command(&metapb.DeleteDisk{Name: name, Snapshots: true})
}

func emptyCmd(s *meta.State, reason metapb.EmptyTrash_Reason) *metapb.Command {
	return meta.Command(disks.EmptyTrash(reason, s.Trash()))
}

// withTrash returns a state whose trash keeps entries for an hour, and that has the exported disk "data" with the snapshot "s".
func withTrash(t *testing.T) *meta.State {
	return withCut(t, With(t, ClusterOf(t, 3), keepCmd(time.Hour), CreateCmd("data", 1, "iqn.2026-11.petal:t")), "s")
}

// oneDiskCut returns the commands of a cut of one disk.
func oneDiskCut(s *meta.State, d *disks.Disk, id byte, x *metapb.CutDisk) []*metapb.Command {
	cut, gmap := meta.ID{0: 1, 15: id}, s.Family(d.Family).GMap
	x.Disk = d.ID[:]
	return []*metapb.Command{meta.Command(&metapb.Hold{Cut: cut[:], Disks: [][]byte{d.ID[:]}}),
		meta.Command(&metapb.Cut{Cut: cut[:], Disks: []*metapb.CutDisk{x}, Versions: []*metapb.GMapVersions{{Gmap: gmap, Sum: s.Versions(gmap)}}})}
}

func wantTrash(t *testing.T, s *meta.State, want ...string) {
	t.Helper()
	if got := conv.Map(s.Trash(), func(d *disks.Disk) string { return d.Name }); !slices.Equal(got, want) {
		t.Fatalf("the trash holds %q, want %q", got, want)
	}
}

// afterClock returns the state after the Clock has counted at least d.
func afterClock(t *testing.T, s *meta.State, d time.Duration) *meta.State {
	for until := s.Clock().Count + d; s.Clock().Count < until && s.ClockNeeded(); {
		s = With(t, s, s.Clock().Advance(disks.MaxClockStep))
	}
	return s
}

func proposedAt(at time.Duration, c *metapb.Command) *metapb.Command {
	c.UnixMs = at.Milliseconds()
	return c
}

// TestTrashHidesDeletedDisk checks that a disk in the trash frees its name, LUN and schedule, that commands cannot change
// it, and that it returns whole.
func TestTrashHidesDeletedDisk(t *testing.T) {
	s := withTrash(t)
	d := s.Disk("data")
	schedule := (&plans.Schedule{Name: "plan", Disks: []meta.ID{d.ID}, Every: time.Hour, Keep: plans.Keep{Last: 1}}).Command()
	Refused(t, s, DeleteCmd("data"), change.ErrInUse, "--snapshots")
	s = With(t, s, meta.Command(schedule), holdData(s), deleteAllCmd("data"))
	wantTrash(t, s, "data~1")
	entry := s.DiskByID(d.ID)
	if len(s.Disks())+len(s.Exports(d.ID))+len(s.Schedules())+s.SnapshotCount() > 0 || entry.Held || s.Family(d.Family).Dropped || entry.Revoked <= d.VVer {
		t.Fatalf("after the deletion: %+v in %s", entry, Encoded(s))
	}
	for _, c := range []*metapb.Command{deleteAllCmd("data~1"), meta.Command(schedule), meta.Command(&metapb.UpdateDisk{Name: "data~1", Rename: "x"}),
		meta.Command(&metapb.DeleteSnapshot{Disk: "data~1", Name: "s"}),
		meta.Command(&metapb.MapLun{Target: "iqn.2026-11.petal:t", Disk: "data~1", Auto: true}),
		meta.Command(&metapb.Replication{Disks: [][]byte{d.ID[:]}, Names: []string{"r"}, To: []string{"x"}, EncryptedToken: []byte{1}, Keep: 1})} {
		Refused(t, s, c, change.ErrNotFound)
	}
	late := oneDiskCut(s, d, 1, &metapb.CutDisk{BackTo: "s"})
	Refused(t, With(t, s, late[0]), late[1], change.ErrNotFound)

	s = With(t, s, CreateCmd("data", 2, "iqn.2026-11.petal:t"))
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Rename: "x.part-0123456789abcdef"}), change.ErrInvalid, "reserved")
	Refused(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Name: "data"}), change.ErrExists, "--as")
	Refused(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Name: "data~1"}), change.ErrInvalid)
	Refused(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Snapshot: "x"}), change.ErrStale)
	s = With(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Name: "old"}))
	if wantTrash(t, s); s.Disk("old").ID != d.ID || s.Disk("old").Epoch != d.Epoch || s.Snapshot(d.ID, "s") == nil {
		t.Errorf("restored: %+v", s.Disk("old"))
	}
	Refused(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Name: "again"}), change.ErrNotFound)
}

// TestTrashSkips checks which deletions are final immediately.
func TestTrashSkips(t *testing.T) {
	const part = "data.part-0123456789abcdef"
	copied := meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 3), Name: "copy", FromDisk: "data", FromSnapshot: "s", Copy: true})
	wantTrash(t, With(t, withTrash(t), CreateCmd(part, 2, ""), DeleteCmd(part), copied, DeleteCmd("copy")))
	wantTrash(t, With(t, ClusterOf(t, 1), CreateCmd("data", 1, ""), DeleteCmd("data")))
}

// TestTrashKeepsRolledBackContents checks that the contents before a rollback return as a snapshot or as a disk.
func TestTrashKeepsRolledBackContents(t *testing.T) {
	s := withTrash(t)
	d := s.Disk("data")
	wantTrash(t, With(t, s, oneDiskCut(s, d, 1, &metapb.CutDisk{BackTo: "s", Snapshot: "kept"})...))
	s = With(t, s, oneDiskCut(s, d, 1, &metapb.CutDisk{BackTo: "s"})...)
	if wantTrash(t, s, "data~1"); len(s.Snapshots(d.ID)) != 1 || !s.Family(d.Family).Keeps(d.Epoch) {
		t.Fatalf("after the rollback: %s", Encoded(s))
	}
	asSnapshot := With(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Snapshot: "undo"}))
	if wantTrash(t, asSnapshot); asSnapshot.Snapshot(d.ID, "undo").Epoch != d.Epoch || len(asSnapshot.AllDisks()) != 1 {
		t.Errorf("restored as a snapshot: %s", Encoded(asSnapshot))
	}
	other := With(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Name: "other"})).Disk("other")
	if s.Family(d.Family).Epoch(other.Epoch).Parent != d.Epoch || other.ID == d.ID {
		t.Errorf("restored as a disk: %+v", other)
	}
	if With(t, s, emptyCmd(s, metapb.EmptyTrash_REQUESTED)).Family(d.Family).Keeps(d.Epoch) {
		t.Error("the contents outlive their entry")
	}
}

// TestTrashExpiry checks that an entry expires only when both the calendar and the Clock agree.
func TestTrashExpiry(t *testing.T) {
	s := With(t, withTrash(t), deleteAllCmd("data"))
	expire := func(s *meta.State, at time.Duration) *meta.State {
		return With(t, s, proposedAt(at, emptyCmd(s, metapb.EmptyTrash_EXPIRED)))
	}
	wantTrash(t, expire(s, 1000*time.Hour), "data~1")
	s = afterClock(t, s, time.Hour)
	wantTrash(t, expire(s, time.Minute), "data~1")
	if wantTrash(t, expire(s, time.Hour)); !expire(s, time.Hour).Families()[0].Dropped {
		t.Error("the space is not freed")
	}
}

// TestTrashKeepsLockedDisk checks that nothing removes an entry before the lock of its snapshot has ended.
func TestTrashKeepsLockedDisk(t *testing.T) {
	s := With(t, withTrash(t), meta.Command(&metapb.LockSnapshot{Disk: "data", Name: "s", ForS: 7200}), deleteAllCmd("data"))
	s = afterClock(t, s, time.Hour)
	Refused(t, s, emptyCmd(s, metapb.EmptyTrash_REQUESTED), change.ErrInUse, "stays in the trash")
	wantTrash(t, With(t, s, emptyCmd(s, metapb.EmptyTrash_SPACE), proposedAt(time.Hour, emptyCmd(s, metapb.EmptyTrash_EXPIRED))), "data~1")
	if got := slices.Collect(s.RemovableOn(placement.Brick{Server: 1})); len(got) > 0 {
		t.Errorf("%s counts as removable", got[0].Name)
	}
	for s.ClockNeeded() && s.Clock().Count < 3*time.Hour {
		s = With(t, s, proposedAt(3*time.Hour, s.Clock().Advance(disks.MaxClockStep)))
	}
	wantTrash(t, With(t, s, proposedAt(3*time.Hour, emptyCmd(s, metapb.EmptyTrash_EXPIRED))))
}

// TestTrashIsShortenedAfterDelay checks that a shorter time alerts immediately, takes effect after WeakeningDelay, and can be canceled.
func TestTrashIsShortenedAfterDelay(t *testing.T) {
	s := With(t, withTrash(t), keepCmd(0))
	if last := s.Events()[len(s.Events())-1]; last.Code != disks.TrashShortenedEvent {
		t.Errorf("the last event is %+v", last)
	}
	wantTrash(t, With(t, s, deleteAllCmd("data")), "data~1")
	shorten := proposedAt(disks.WeakeningDelay, meta.Command(&metapb.ShortenTrash{}))
	Refused(t, s, shorten, change.ErrStale)
	s = afterClock(t, s, disks.WeakeningDelay)
	Refused(t, With(t, s, keepCmd(time.Hour)), shorten, change.ErrStale)
	Refused(t, With(t, s, keepCmd(time.Minute)), shorten, change.ErrStale)
	s = With(t, s, keepCmd(0), shorten)
	wantTrash(t, With(t, s, deleteAllCmd("data")))
	Refused(t, s, keepCmd(disks.MaxTrashKeep+time.Second), change.ErrInvalid)
}

// TestInitialTrash checks that the trash is turned on once all nodes are upgraded, unless somebody has set it.
func TestInitialTrash(t *testing.T) {
	s := With(t, ClusterOf(t, 1), CreateCmd("a", 1, ""))
	initial := s.InitialTrash(time.Hour)
	if old := AtRelease(s, 5); old.InitialTrash(time.Hour) != nil {
		t.Error("the trash is turned on while a node runs petal 0.4")
	} else {
		Refused(t, old, initial, change.ErrInvalid, "upgrade")
	}
	wantTrash(t, With(t, s, initial, DeleteCmd("a")), "a~1")
	for _, off := range []*metapb.Command{keepCmd(0), s.InitialTrash(0)} {
		set := Reread(t, With(t, s, off))
		if set.InitialTrash(time.Hour) != nil || With(t, set, initial).TrashSettings().Keep != 0 {
			t.Errorf("the trash is turned on after %v", off)
		}
	}
}

// TestInitialTrashKeepsEntries checks that a new entry does not take the number of one from the time when the trash was not set.
func TestInitialTrashKeepsEntries(t *testing.T) {
	s := Clone(With(t, withTrash(t), deleteAllCmd("data")))
	Alter(s, func(p *metapb.Snapshot) { p.State.Trash = nil })
	wantTrash(t, With(t, s, s.InitialTrash(time.Hour), CreateCmd("b", 2, ""), DeleteCmd("b")), "data~1", "b~2")
}

// TestTrashSizes checks that shared data counts for the entry that is removed last.
func TestTrashSizes(t *testing.T) {
	clone := meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 2), Name: "clone", FromDisk: "data", FromSnapshot: "s"})
	s := With(t, withTrash(t), clone, deleteAllCmd("data"))
	size := func(_ placement.Family, at placement.Epoch) uint64 { return []uint64{111, 100, 10, 1}[at] }
	if got := s.TrashSizes(s.Trash(), size); !slices.Equal(got, []uint64{10}) {
		t.Errorf("with a live clone: %v", got)
	}
	s = With(t, s, DeleteCmd("clone"))
	if got := s.TrashSizes(s.Trash(), size); !slices.Equal(got, []uint64{10, 101}) {
		t.Errorf("with the clone in the trash: %v", got)
	}
}

// TestTrashWaitsForReferences checks that an entry keeps its data while another disk refers to it.
func TestTrashWaitsForReferences(t *testing.T) {
	s := referring(t)
	s = With(t, s, keepCmd(time.Hour), refer(s, 0, "s", 0))
	alone := With(t, s, DeleteCmd("data"))
	wantTrash(t, With(t, alone, emptyCmd(alone, metapb.EmptyTrash_REQUESTED)))

	s = With(t, s, oneDiskCut(s, s.Disk("data"), 1, &metapb.CutDisk{BeforeShrink: true})...)
	s = With(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Name: "other"}), DeleteCmd("data"))
	s = With(t, s, emptyCmd(s, metapb.EmptyTrash_REQUESTED))
	wantTrash(t, s, "data~2")
	Refused(t, s, meta.Command(&metapb.RestoreTrash{Entry: 2, Name: "data"}), change.ErrNotFound, "being freed")
	if len(s.ExpiredTrash(time.Time{})) > 0 {
		t.Error("the entry is due while its data is in use")
	}
	merge := s.Merges(s.Family(s.Disk("other").Family))[0]
	s = With(t, s, meta.Command(&metapb.MergeEpoch{Family: uint32(merge.Family), Into: uint32(merge.Into), From: uint32(merge.From), Round: merge.Round}),
		meta.Command(&metapb.DeleteSnapshot{Disk: "data~2", Name: "s"}))
	wantTrash(t, With(t, s, emptyCmd(s, metapb.EmptyTrash_EXPIRED)))
}

// TestTrashRecordsLoss checks that a disk that loses data while it is in the trash returns with the record of that loss.
func TestTrashRecordsLoss(t *testing.T) {
	s := Clone(With(t, withTrash(t), deleteAllCmd("data")))
	links := s.LinksIn(s.Family(s.Trash()[0].Family).GMap)
	EditDisks(s).MarkLost(false, links...)
	EditDisks(s).AddGaps(links)
	if d := With(t, s, meta.Command(&metapb.RestoreTrash{Entry: 1, Name: "data"})).Disk("data"); d.LostSince.IsZero() || d.Gaps == nil {
		t.Errorf("restored: %+v", d)
	}
}

// fullTrash returns a state whose trash holds precious~1, and then MaxTrash deletions of a disk of the token "pve". The result add
// creates a disk and deletes it.
func fullTrash(t *testing.T, rule metapb.TrashRule) (s *meta.State, add func(s *meta.State, name string) *meta.State) {
	s = With(t, withTrash(t), meta.Command(logins.Access{Name: "pve", Role: "operator", Prefix: "pve."}.Command()))
	add = func(s *meta.State, name string) *meta.State {
		s = Clone(s)
		d := &disks.Disk{ID: meta.ID{1: 1, 2: byte(s.LastTrashNumber() >> 8), 3: byte(s.LastTrashNumber())}, Name: name, Family: s.Disk("data").Family}
		f := new(*s.Family(d.Family))
		d.Epoch = f.AddEpoch(1)
		s.PutFamily(f)
		s.PutDisk(d)
		return With(t, s, ruledDeletion(name, rule))
	}
	s = add(s, "precious")
	for range disks.MaxTrash {
		s = add(s, "pve.d")
	}
	return s, add
}

func ruledDeletion(name string, rule metapb.TrashRule) *metapb.Command {
	return meta.Command(&metapb.DeleteDisk{Name: name, Snapshots: true, Trash: rule})
}

// TestFullTrashRefuses checks that no deletion, rollback or shrink displaces an entry, and that a token stops only its own.
func TestFullTrashRefuses(t *testing.T) {
	testenv.PastLoss(t)
	const keep, bypass = metapb.TrashRule_TRASH_KEEP, metapb.TrashRule_TRASH_BYPASS
	s, add := fullTrash(t, keep)
	if all := add(s, "other").Trash(); len(all) != disks.MaxTrash+2 || all[1].Name != "pve.d~2" {
		t.Errorf("%d entries, of which the second is %s", len(all), all[1].Name)
	}
	s = With(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Rename: "pve.data"}))
	Refused(t, s, ruledDeletion("pve.data", keep), change.ErrInUse, "--permanently")
	for _, x := range []*metapb.CutDisk{{BackTo: "s", Trash: keep}, {BeforeShrink: true, Trash: keep}} {
		cut := oneDiskCut(s, s.Disk("pve.data"), 1, x)
		Refused(t, With(t, s, cut[0]), cut[1], change.ErrInUse, "--permanently")
	}
	s = With(t, s, oneDiskCut(s, s.Disk("pve.data"), 1, &metapb.CutDisk{BackTo: "s", Trash: bypass})...)
	if all := With(t, s, ruledDeletion("pve.data", bypass)).AllDisks(); len(all) != disks.MaxTrash+1 {
		t.Errorf("after a permanent rollback and deletion, there are %d disks and entries", len(all))
	}
}

// TestPermanentDeletion checks that a permanent deletion respects locks, and waits for the upgrade.
func TestPermanentDeletion(t *testing.T) {
	s, remove := withTrash(t), ruledDeletion("data", metapb.TrashRule_TRASH_BYPASS)
	Refused(t, With(t, s, meta.Command(&metapb.LockSnapshot{Disk: "data", Name: "s", ForS: 7200})), remove, change.ErrInUse, "locked")
	Refused(t, AtRelease(s, 5), remove, change.ErrInvalid, "upgrade")
}

// TestViewsSkipTheTrash checks that a view of a snapshot leaves no entry, and that the label does not make a disk a view.
func TestViewsSkipTheTrash(t *testing.T) {
	labels, remove := []string{disks.ViewLabel + "=data"}, ruledDeletion("view", metapb.TrashRule_TRASH_KEEP)
	clone := func(readOnly bool) *meta.State {
		return With(t, withTrash(t), meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 2), Name: "view", FromDisk: "data", FromSnapshot: "s",
			ReadOnly: readOnly, Labels: labels}))
	}
	wantTrash(t, With(t, clone(true), remove))
	wantTrash(t, With(t, clone(true), meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "s"}), remove), "view~1")
	wantTrash(t, With(t, clone(false), meta.Command(&metapb.UpdateDisk{Name: "view", ReadOnly: new(true)}), remove), "view~1")
}

// TestTrashIsBounded checks that a command of petal 0.4 displaces the oldest entry at the limit, that this alerts, and that a token with
// a prefix cannot push the entries of others out of the trash.
func TestTrashIsBounded(t *testing.T) {
	testenv.PastLoss(t)
	s, add := fullTrash(t, metapb.TrashRule_TRASH_DISPLACE)
	if all := s.Trash(); len(all) != disks.MaxTrash || all[0].Name != "precious~1" || all[1].Name != "pve.d~3" {
		t.Errorf("%d entries, beginning with %s and %s", len(all), all[0].Name, all[1].Name)
	}
	if last := s.Events()[len(s.Events())-2]; last.Code != disks.TrashGaveWayEvent {
		t.Errorf("the event before the deletion is %+v", last)
	}
	if s = add(s, "other"); len(s.Trash()) != disks.MaxTrash || s.Trash()[0].Name != "pve.d~3" {
		t.Errorf("%d entries, beginning with %s", len(s.Trash()), s.Trash()[0].Name)
	}
}

// TestLockedEndingEntry checks that a removed entry that an alarm has locked does not block the expiry of other entries.
func TestLockedEndingEntry(t *testing.T) {
	s := With(t, withTrash(t), meta.Command(&metapb.LockSnapshot{Disk: "data", Name: "s", ForS: 86400}), deleteAllCmd("data"),
		CreateCmd("other", 2, ""), DeleteCmd("other"))
	s = Clone(afterClock(t, s, time.Hour))
	d := *s.Trash()[0]
	d.Trash = new(*d.Trash)
	d.Trash.Ending = true
	s.PutDisk(&d)
	wantTrash(t, With(t, s, proposedAt(time.Hour, emptyCmd(s, metapb.EmptyTrash_EXPIRED))), "data~1")
}

// TestTrashAtRandom mixes the commands of the trash with random commands on disks, and checks the state after each.
func TestTrashAtRandom(t *testing.T) {
	first := With(t, withTrash(t), meta.Command(&metapb.UpdateDisk{Name: "data", Rename: "d0"}),
		meta.Command(&metapb.RenameSnapshot{Disk: "d0", Name: "s", To: "s0"}))
	rapid.Check(t, func(t *rapid.T) {
		s, d := first, Drawn{T: t}
		for i := range 25 {
			entry, cmds := uint64(d.N(0, int(s.LastTrashNumber()), "entry")), []*metapb.Command{d.DiskCommand(s)}
			switch kind, disk := d.N(0, 7, "trash"), s.Disk(d.Disk()); {
			case kind == 0:
				cmds[0] = meta.Command(&metapb.RestoreTrash{Entry: entry, Name: d.Disk(), Snapshot: []string{"", fmt.Sprint("r", i)}[d.N(0, 1, "as")]})
			case kind == 1:
				cmds[0] = meta.Command(&metapb.EmptyTrash{Entries: []uint64{entry}})
			case kind == 2:
				cmds[0] = deleteAllCmd(d.Disk())
			case kind < 5 && disk != nil:
				cmds = oneDiskCut(s, disk, byte(i), &metapb.CutDisk{BackTo: []string{"", "s0"}[kind-3], BeforeShrink: true})
			}
			for _, c := range cmds {
				s, _ = s.Apply(c)
			}
			CheckSnapshots(t, s)
			if len(s.AllDisks()) != s.StoredDisks() {
				t.Fatalf("%d disks have a name or are in the trash, of %d", len(s.AllDisks()), s.StoredDisks())
			}
		}
		if again := Reread(t, s); len(again.Trash()) != len(s.Trash()) || again.TrashSettings() != s.TrashSettings() ||
			again.LastTrashNumber() != s.LastTrashNumber() {
			t.Fatalf("the trash %+v is read as %+v", s.TrashSettings(), again.TrashSettings())
		}
	})
}
