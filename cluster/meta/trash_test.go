package meta

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

func keepCmd(keep time.Duration) *metapb.Command {
	return Command(&metapb.SetTrash{KeepS: uint64(keep / time.Second)})
}

func deleteAllCmd(name string) *metapb.Command {
	return Command(&metapb.DeleteDisk{Name: name, Snapshots: true})
}

func emptyCmd(s *State, reason metapb.EmptyTrash_Reason) *metapb.Command {
	return Command(EmptyTrash(reason, s.Trash()))
}

// withTrash returns a state whose trash keeps entries for an hour, and that has the exported disk "data" with the snapshot "s".
func withTrash(t *testing.T) *State {
	return clusterOf(t, 3).with(t, keepCmd(time.Hour), createCmd("data", 1, "iqn.2026-11.petal:t")).withCut(t, "s")
}

// oneDiskCut returns the commands of a cut of one disk.
func oneDiskCut(s *State, d *Disk, id byte, x *metapb.CutDisk) []*metapb.Command {
	cut, gmap := ID{0: 1, 15: id}, s.Family(d.Family).GMap
	x.Disk = d.ID[:]
	return []*metapb.Command{Command(&metapb.Hold{Cut: cut[:], Disks: [][]byte{d.ID[:]}}),
		Command(&metapb.Cut{Cut: cut[:], Disks: []*metapb.CutDisk{x}, Versions: []*metapb.GMapVersions{{Gmap: gmap, Sum: s.Versions(gmap)}}})}
}

func wantTrash(t *testing.T, s *State, want ...string) {
	t.Helper()
	if got := mapAll(s.Trash(), func(d *Disk) string { return d.Name }); !slices.Equal(got, want) {
		t.Fatalf("the trash holds %q, want %q", got, want)
	}
}

// afterClock returns the state after the Clock has counted at least d.
func afterClock(t *testing.T, s *State, d time.Duration) *State {
	for until := s.clock.Count + d; s.clock.Count < until && s.ClockNeeded(); {
		s = s.with(t, s.Clock().Advance(MaxClockStep))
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
	schedule := (&Schedule{Name: "plan", Disks: []ID{d.ID}, Every: time.Hour, Keep: Keep{Last: 1}}).Command()
	refused(t, s, deleteCmd("data"), ErrInUse, "--snapshots")
	s = s.with(t, Command(schedule), holdData(s), deleteAllCmd("data"))
	wantTrash(t, s, "data~1")
	entry := s.DiskByID(d.ID)
	if len(s.Disks())+len(s.Exports(d.ID))+len(s.Schedules())+s.SnapshotCount() > 0 || entry.Held || s.Family(d.Family).Dropped || entry.Revoked <= d.VVer {
		t.Fatalf("after the deletion: %+v in %s", entry, encoded(s))
	}
	for _, c := range []*metapb.Command{deleteAllCmd("data~1"), Command(schedule), Command(&metapb.UpdateDisk{Name: "data~1", Rename: "x"}),
		Command(&metapb.DeleteSnapshot{Disk: "data~1", Name: "s"}), Command(&metapb.MapLun{Target: "iqn.2026-11.petal:t", Disk: "data~1", Auto: true}),
		Command(&metapb.Replication{Disks: [][]byte{d.ID[:]}, Names: []string{"r"}, To: []string{"x"}, EncryptedToken: []byte{1}, Keep: 1})} {
		refused(t, s, c, ErrNotFound)
	}
	late := oneDiskCut(s, d, 1, &metapb.CutDisk{BackTo: "s"})
	refused(t, s.with(t, late[0]), late[1], ErrNotFound)

	s = s.with(t, createCmd("data", 2, "iqn.2026-11.petal:t"))
	refused(t, s, Command(&metapb.UpdateDisk{Name: "data", Rename: "x.part-0123456789abcdef"}), ErrInvalid, "reserved")
	refused(t, s, Command(&metapb.RestoreTrash{Entry: 1, Name: "data"}), ErrExists, "--as")
	refused(t, s, Command(&metapb.RestoreTrash{Entry: 1, Name: "data~1"}), ErrInvalid)
	refused(t, s, Command(&metapb.RestoreTrash{Entry: 1, Snapshot: "x"}), ErrStale)
	s = s.with(t, Command(&metapb.RestoreTrash{Entry: 1, Name: "old"}))
	if wantTrash(t, s); s.Disk("old").ID != d.ID || s.Disk("old").Epoch != d.Epoch || s.Snapshot(d.ID, "s") == nil {
		t.Errorf("restored: %+v", s.Disk("old"))
	}
	refused(t, s, Command(&metapb.RestoreTrash{Entry: 1, Name: "again"}), ErrNotFound)
}

// TestTrashSkips checks which deletions are final immediately.
func TestTrashSkips(t *testing.T) {
	const part = "data.part-0123456789abcdef"
	copied := Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 3), Name: "copy", FromDisk: "data", FromSnapshot: "s", Copy: true})
	wantTrash(t, withTrash(t).with(t, createCmd(part, 2, ""), deleteCmd(part), copied, deleteCmd("copy")))
	wantTrash(t, clusterOf(t, 1).with(t, createCmd("data", 1, ""), deleteCmd("data")))
}

// TestTrashKeepsRolledBackContents checks that the contents before a rollback return as a snapshot or as a disk.
func TestTrashKeepsRolledBackContents(t *testing.T) {
	s := withTrash(t)
	d := s.Disk("data")
	wantTrash(t, s.with(t, oneDiskCut(s, d, 1, &metapb.CutDisk{BackTo: "s", Snapshot: "kept"})...))
	s = s.with(t, oneDiskCut(s, d, 1, &metapb.CutDisk{BackTo: "s"})...)
	if wantTrash(t, s, "data~1"); len(s.Snapshots(d.ID)) != 1 || !s.Family(d.Family).Keeps(d.Epoch) {
		t.Fatalf("after the rollback: %s", encoded(s))
	}
	asSnapshot := s.with(t, Command(&metapb.RestoreTrash{Entry: 1, Snapshot: "undo"}))
	if wantTrash(t, asSnapshot); asSnapshot.Snapshot(d.ID, "undo").Epoch != d.Epoch || len(asSnapshot.AllDisks()) != 1 {
		t.Errorf("restored as a snapshot: %s", encoded(asSnapshot))
	}
	other := s.with(t, Command(&metapb.RestoreTrash{Entry: 1, Name: "other"})).Disk("other")
	if s.Family(d.Family).Epoch(other.Epoch).Parent != d.Epoch || other.ID == d.ID {
		t.Errorf("restored as a disk: %+v", other)
	}
	if s.with(t, emptyCmd(s, metapb.EmptyTrash_REQUESTED)).Family(d.Family).Keeps(d.Epoch) {
		t.Error("the contents outlive their entry")
	}
}

// TestTrashExpiry checks that an entry expires only when both the calendar and the Clock agree.
func TestTrashExpiry(t *testing.T) {
	s := withTrash(t).with(t, deleteAllCmd("data"))
	expire := func(s *State, at time.Duration) *State {
		return s.with(t, proposedAt(at, emptyCmd(s, metapb.EmptyTrash_EXPIRED)))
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
	s := withTrash(t).with(t, Command(&metapb.LockSnapshot{Disk: "data", Name: "s", ForS: 7200}), deleteAllCmd("data"))
	s = afterClock(t, s, time.Hour)
	refused(t, s, emptyCmd(s, metapb.EmptyTrash_REQUESTED), ErrInUse, "stays in the trash")
	wantTrash(t, s.with(t, emptyCmd(s, metapb.EmptyTrash_SPACE), proposedAt(time.Hour, emptyCmd(s, metapb.EmptyTrash_EXPIRED))), "data~1")
	if got := slices.Collect(s.RemovableOn(placement.Brick{Server: 1})); len(got) > 0 {
		t.Errorf("%s would give way", got[0].Name)
	}
	for s.ClockNeeded() && s.clock.Count < 3*time.Hour {
		s = s.with(t, proposedAt(3*time.Hour, s.Clock().Advance(MaxClockStep)))
	}
	wantTrash(t, s.with(t, proposedAt(3*time.Hour, emptyCmd(s, metapb.EmptyTrash_EXPIRED))))
}

// TestTrashIsShortenedAfterDelay checks that a shorter time alerts immediately, takes effect after WeakeningDelay, and can be canceled.
func TestTrashIsShortenedAfterDelay(t *testing.T) {
	s := withTrash(t).with(t, keepCmd(0))
	if last := s.events[len(s.events)-1]; last.Code != TrashShortenedEvent {
		t.Errorf("the last event is %+v", last)
	}
	wantTrash(t, s.with(t, deleteAllCmd("data")), "data~1")
	shorten := proposedAt(WeakeningDelay, Command(&metapb.ShortenTrash{}))
	refused(t, s, shorten, ErrStale)
	s = afterClock(t, s, WeakeningDelay)
	refused(t, s.with(t, keepCmd(time.Hour)), shorten, ErrStale)
	refused(t, s.with(t, keepCmd(time.Minute)), shorten, ErrStale)
	s = s.with(t, keepCmd(0), shorten)
	wantTrash(t, s.with(t, deleteAllCmd("data")))
	refused(t, s, keepCmd(MaxTrashKeep+time.Second), ErrInvalid)
}

// TestInitialTrash checks that the configuration turns the trash on only in a new cluster.
func TestInitialTrash(t *testing.T) {
	s := clusterOf(t, 1)
	if s.InitialTrash(0) != nil || s.with(t, s.InitialTrash(time.Hour)).TrashSettings().Keep != time.Hour {
		t.Error("a new cluster does not follow the configuration")
	}
	if s.with(t, keepCmd(0)).InitialTrash(time.Hour) != nil || s.with(t, createCmd("a", 1, ""), deleteCmd("a")).InitialTrash(time.Hour) != nil {
		t.Error("the configuration changes an existing cluster")
	}
}

// TestTrashSizes checks that shared data counts for the entry that is removed last.
func TestTrashSizes(t *testing.T) {
	clone := Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 2), Name: "clone", FromDisk: "data", FromSnapshot: "s"})
	s := withTrash(t).with(t, clone, deleteAllCmd("data"))
	size := func(_ placement.Family, at placement.Epoch) uint64 { return []uint64{111, 100, 10, 1}[at] }
	if got := s.TrashSizes(s.Trash(), size); !slices.Equal(got, []uint64{10}) {
		t.Errorf("with a live clone: %v", got)
	}
	s = s.with(t, deleteCmd("clone"))
	if got := s.TrashSizes(s.Trash(), size); !slices.Equal(got, []uint64{10, 101}) {
		t.Errorf("with the clone in the trash: %v", got)
	}
}

// TestTrashWaitsForReferences checks that an entry keeps its data while another disk refers to it.
func TestTrashWaitsForReferences(t *testing.T) {
	s := referring(t)
	s = s.with(t, keepCmd(time.Hour), refer(s, 0, "s", 0))
	alone := s.with(t, deleteCmd("data"))
	wantTrash(t, alone.with(t, emptyCmd(alone, metapb.EmptyTrash_REQUESTED)))

	s = s.with(t, oneDiskCut(s, s.Disk("data"), 1, &metapb.CutDisk{BeforeShrink: true})...)
	s = s.with(t, Command(&metapb.RestoreTrash{Entry: 1, Name: "other"}), deleteCmd("data"))
	s = s.with(t, emptyCmd(s, metapb.EmptyTrash_REQUESTED))
	wantTrash(t, s, "data~2")
	refused(t, s, Command(&metapb.RestoreTrash{Entry: 2, Name: "data"}), ErrNotFound, "being freed")
	if len(s.ExpiredTrash(time.Time{})) > 0 {
		t.Error("the entry is due while its data is in use")
	}
	merge := s.Merges(s.Family(s.Disk("other").Family))[0]
	s = s.with(t, Command(&metapb.MergeEpoch{Family: uint32(merge.Family), Into: uint32(merge.Into), From: uint32(merge.From), Round: merge.Round}),
		Command(&metapb.DeleteSnapshot{Disk: "data~2", Name: "s"}))
	wantTrash(t, s.with(t, emptyCmd(s, metapb.EmptyTrash_EXPIRED)))
}

// TestTrashRecordsLoss checks that a disk that loses data while it is in the trash returns with the record of that loss.
func TestTrashRecordsLoss(t *testing.T) {
	s := withTrash(t).with(t, deleteAllCmd("data")).clone()
	links := s.LinksIn(s.Family(s.Trash()[0].Family).GMap)
	s.recordLoss(links...)
	s.addGaps(links)
	if d := s.with(t, Command(&metapb.RestoreTrash{Entry: 1, Name: "data"})).Disk("data"); d.LostSince.IsZero() || d.Gaps == nil {
		t.Errorf("restored: %+v", d)
	}
}

// TestTrashIsBounded checks that a new entry displaces the oldest one at the limit, that this alerts, and that a token with
// a prefix cannot push the entries of others out of the trash.
func TestTrashIsBounded(t *testing.T) {
	s := withTrash(t).with(t, Command(Access{Name: "pve", Role: "operator", Prefix: "pve."}.Command())).clone()
	add := func(name string) {
		d := &Disk{ID: ID{1: 1, 2: byte(s.trash.last >> 8), 3: byte(s.trash.last)}, Name: name, Family: s.Disk("data").Family}
		f := s.Family(d.Family).clone()
		d.Epoch = f.add(1)
		s.setFamily(f)
		s.addToTrash(d, ByDeletion, ID{})
	}
	add("precious")
	for range MaxTrash {
		add("pve.d")
	}
	if all := s.Trash(); len(all) != MaxTrash || all[0].Name != "precious~1" || all[1].Name != "pve.d~3" {
		t.Errorf("%d entries, beginning with %s and %s", len(all), all[0].Name, all[1].Name)
	}
	if last := s.events[len(s.events)-1]; last.Code != TrashGaveWayEvent {
		t.Errorf("the last event is %+v", last)
	}
	if add("other"); len(s.Trash()) != MaxTrash || s.Trash()[0].Name != "pve.d~3" {
		t.Errorf("%d entries, beginning with %s", len(s.Trash()), s.Trash()[0].Name)
	}
}

// TestLockedEndingEntry checks that a removed entry that an alarm has locked does not block the expiry of other entries.
func TestLockedEndingEntry(t *testing.T) {
	s := withTrash(t).with(t, Command(&metapb.LockSnapshot{Disk: "data", Name: "s", ForS: 86400}), deleteAllCmd("data"),
		createCmd("other", 2, ""), deleteCmd("other"))
	s = afterClock(t, s, time.Hour).clone()
	d := *s.Trash()[0]
	d.Trash = new(*d.Trash)
	d.Trash.Ending = true
	s.disks.set(d.ID, &d)
	wantTrash(t, s.with(t, proposedAt(time.Hour, emptyCmd(s, metapb.EmptyTrash_EXPIRED))), "data~1")
}

// TestTrashAtRandom mixes the commands of the trash with random commands on disks, and checks the state after each.
func TestTrashAtRandom(t *testing.T) {
	first := withTrash(t).with(t, Command(&metapb.UpdateDisk{Name: "data", Rename: "d0"}), Command(&metapb.RenameSnapshot{Disk: "d0", Name: "s", To: "s0"}))
	rapid.Check(t, func(t *rapid.T) {
		s, d := first, drawn{t}
		for i := range 25 {
			entry, cmds := uint64(d.n(0, int(s.trash.last), "entry")), []*metapb.Command{d.diskCommand(s)}
			switch kind, disk := d.n(0, 7, "trash"), s.Disk(d.disk()); {
			case kind == 0:
				cmds[0] = Command(&metapb.RestoreTrash{Entry: entry, Name: d.disk(), Snapshot: []string{"", fmt.Sprint("r", i)}[d.n(0, 1, "as")]})
			case kind == 1:
				cmds[0] = Command(&metapb.EmptyTrash{Entries: []uint64{entry}})
			case kind == 2:
				cmds[0] = deleteAllCmd(d.disk())
			case kind < 5 && disk != nil:
				cmds = oneDiskCut(s, disk, byte(i), &metapb.CutDisk{BackTo: []string{"", "s0"}[kind-3], BeforeShrink: true})
			}
			for _, c := range cmds {
				s, _ = apply(s, c)
			}
			checkSnapshots(t, s)
			if len(s.AllDisks()) != s.disks.len() {
				t.Fatalf("%d disks have a name or are in the trash, of %d", len(s.AllDisks()), s.disks.len())
			}
		}
		if again := reread(t, s); len(again.Trash()) != len(s.Trash()) || again.trash.TrashSettings != s.trash.TrashSettings ||
			again.trash.last != s.trash.last {
			t.Fatalf("the trash %+v is read as %+v", s.trash, again.trash)
		}
	})
}
