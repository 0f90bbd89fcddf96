package disks_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/phrase"
	"petal/tools/testenv"
)

func step(d *disks.Disk, c *metapb.StepCopy) *metapb.Command {
	c.Disk, c.Run = d.ID[:], d.Copy.Run
	return &metapb.Command{UnixMs: 1000, Kind: &metapb.Command_StepCopy{StepCopy: c}}
}

// TestCopy checks that a running copy blocks conflicting changes, that a superseded run cannot continue, and
// that the result is an ordinary disk.
func TestCopy(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"))
	size := s.Disk("data").Size
	Refused(t, s, CopyOf("new", 2, "none", ""), change.ErrNotFound, `disk "none"`)
	s = With(t, s, CopyOf("new", 2, "data", "mirror3"))
	d := s.Disk("new")
	if d.Size != size || s.GMap(s.Family(d.Family).GMap).Copies != 3 || d.Family == s.Disk("data").Family {
		t.Fatalf("%+v", d)
	}
	for _, c := range []*metapb.Command{CopyOf("more", 3, "data", ""), DeleteCmd("data")} {
		Refused(t, s, c, change.ErrInUse, `disk "data"`, `copied to disk "new"`, "petal disk delete new")
	}
	for _, c := range []*metapb.Command{CopyOf("more", 3, "new", ""),
		{Kind: &metapb.Command_UpdateDisk{UpdateDisk: &metapb.UpdateDisk{Name: "new", Size: proto.Uint64(size * 2)}}}} {
		Refused(t, s, c, change.ErrNotYet, `disk "new"`, "still being copied")
	}
	if s.CheckCut(d, "early", "") == nil {
		t.Error("a snapshot can be made of what is not whole")
	}

	first := step(d, &metapb.StepCopy{At: 512})
	s = With(t, s, step(d, &metapb.StepCopy{Begin: true}))
	Refused(t, s, first, change.ErrStale, "another node has taken it over")
	now := s.Disk("new")
	if !d.Copy.TakenOver(now.Copy) || now.Revoked != now.VVer || now.VVer <= d.VVer {
		t.Errorf("what the server before had sent would still be taken: %+v", now)
	}
	s = With(t, s, step(now, &metapb.StepCopy{Pass: 1, At: 512, Waits: "the moon is full"}))
	if now = s.Disk("new"); now.Copy.At != 512 || !slices.ContainsFunc(s.Events(),
		func(e *change.Event) bool { return strings.Contains(e.Text, "the moon is full") }) {
		t.Errorf("%+v", now.Copy)
	}
	s = With(t, s, step(now, &metapb.StepCopy{Whole: true}))
	if d = s.Disk("new"); d.Copy != nil || len(s.Copies()) > 0 || !now.Copy.TakenOver(nil) {
		t.Errorf("%+v", d)
	}
	With(t, s, DeleteCmd("data"))
}

// TestNeedlessSnapshots checks that a copy's snapshots become needless two passes later or when it is
// canceled.
func TestNeedlessSnapshots(t *testing.T) {
	s := With(t, ClusterOf(t, 2), DiskOf("data", 1, "mirror"), CopyOf("new", 2, "data", ""))
	d, from := s.Disk("new"), s.Disk("data")
	for _, x := range []disks.Snapshot{{Name: d.PassSnapshot(1), Labels: []string{d.CopyLabel()}},
		{Name: d.PassSnapshot(2), Labels: []string{d.CopyLabel()}}, {Name: "copy-1"}} {
		x.Disk, x.Family, x.Epoch, x.Created = from.ID, from.Family, 1, time.Unix(100, 0)
		s.PutSnapshot(&x)
	}
	at := func(pass uint32) *meta.State {
		return With(t, s, step(s.Disk("new"), &metapb.StepCopy{Pass: pass}))
	}
	for _, c := range []struct {
		s       *meta.State
		seconds int64
		want    int
	}{{at(1), 200, 1}, {at(2), 200, 0}, {at(3), 200, 1}, {at(9), 200, 2}, {at(9), 109, 0}, {at(9), 50, 2}, {With(t, s, DeleteCmd("new")), 200, 2}} {
		if got := c.s.NeedlessSnapshots(time.Unix(c.seconds, 0)); len(got) != c.want {
			t.Errorf("%d, not %d: %+v", len(got), c.want, c.s.Copies())
		}
	}
}

// TestSlowedWhileCopied checks that the write delay changes from pass to pass, causes one event, and ends
// with the copy.
func TestSlowedWhileCopied(t *testing.T) {
	c := CopyOf("new", 2, "data", "mirror3")
	c.GetCreateDisk().Replaces = true
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"), c)
	s = readBack(t, s, "new") // hosts are not slowed until then
	for pass, us := range []uint64{0, 1000, 2000, 1e9} {
		s = With(t, s, step(s.Disk("new"), &metapb.StepCopy{Pass: uint32(pass + 2), SlowedUs: us}))
		if got := s.Disk("data").Slowed; got != min(time.Duration(us)*time.Microsecond, disks.MaxSlowed) {
			t.Errorf("%v after %d us", got, us)
		}
		s = With(t, s, step(s.Disk("new"), &metapb.StepCopy{Pass: uint32(pass + 2), At: 512}))
	}
	if got := s.Disk("data").Slowed; got != disks.MaxSlowed {
		t.Errorf("progress has changed it: %v", got)
	}
	resized := func(size uint64) *metapb.Command {
		return meta.Command(&metapb.UpdateDisk{Name: "data", Size: &size, AllowShrink: true})
	}
	Refused(t, s, resized(512), change.ErrInUse, `copied to disk "new"`)
	if more := With(t, s, resized(1<<30)); more.Disk("new").Size != 1<<30 {
		t.Error("the copy is too short for the disk")
	}
	if waits := With(t, s, step(s.Disk("new"), &metapb.StepCopy{Pass: 5, Waits: "there is no space left"})); waits.Disk("data").Slowed != 0 {
		t.Error("the disk is slow while nothing is copied")
	}
	told := 0
	for _, e := range s.Events() {
		if strings.Contains(e.Text, "faster than it can be copied") {
			told++
		}
	}
	if s = With(t, s, DeleteCmd("new")); told != 1 || s.Disk("data").Slowed != 0 {
		t.Errorf("told %d times, and %v in the end", told, s.Disk("data").Slowed)
	}
}

// replacing returns a state in which disk "data" will switch to its copy "new".
func replacing(t *testing.T, scheme string) *meta.State {
	c := CopyOf("new", 2, "data", scheme)
	c.GetCreateDisk().Replaces = true
	return With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"), c)
}

// TestNoTakeOverInSwitch checks that no node takes over a copy during the switch, because it would overwrite
// the last changes.
func TestNoTakeOverInSwitch(t *testing.T) {
	testenv.PastLoss(t)
	s := replacing(t, "mirror3")
	id, begin := s.Disk("data").ID, step(s.Disk("new"), &metapb.StepCopy{Begin: true})
	s = With(t, s, meta.Command(&metapb.Hold{Cut: id[:], Disks: [][]byte{id[:]}, Reads: true}))
	Refused(t, s, begin, change.ErrNotYet, `disk "data"`)
	With(t, s, meta.Command(&metapb.ReleaseHold{Cut: id[:]}), begin)
}

// TestCopyKeepsItsSource tries the two commands that would delete the source of a copy. Every step of a copy relies on its source.
func TestCopyKeepsItsSource(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"), DiskOf("source", 2, "mirror"), CopyOf("new", 3, "source", "mirror"))
	Refused(t, s, DeleteCmd("source"), change.ErrInUse, "being copied")
	become := CutOf(s, "data", 4, &metapb.CutDisk{Become: s.Disk("source").ID[:]})
	Refused(t, With(t, s, become[0]), become[1], change.ErrInUse, "being copied")
}

// TestCopyThatLostData checks that an intact disk does not switch to a copy that has lost data.
func TestCopyThatLostData(t *testing.T) {
	testenv.PastLoss(t)
	s := Clone(replacing(t, "stripe"))
	EditDisks(s).MarkLost(false, s.LinksIn(s.Family(s.Disk("new").Family).GMap)[0])
	if err := s.CheckSwitch(s.Disk("data"), s.Disk("new")); !errors.Is(err, change.ErrInvalid) || !strings.Contains(err.Error(), `disk "new"`) {
		t.Errorf("the disk would give up its data for it: %v", err)
	}
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "new", ClearLoss: true}), change.ErrNotYet, "still being copied")
}

// TestCopyOfLostData checks that a copy inherits the loss of its snapshot.
func TestCopyOfLostData(t *testing.T) {
	testenv.PastLoss(t)
	s := Clone(With(t, ClusterOf(t, 3), DiskOf("data", 1, "stripe"), CopyOf("new", 2, "data", "mirror")))
	from, d := s.Disk("data"), s.Disk("new")
	s.PutSnapshot(&disks.Snapshot{Disk: from.ID, Name: d.PassSnapshot(1), Family: from.Family, Epoch: 1})
	whole := step(d, &metapb.StepCopy{Whole: true})
	if d := With(t, s, whole).Disk("new"); !d.LostSince.IsZero() {
		t.Errorf("nothing was lost: %+v", d)
	}
	EditDisks(s).MarkLost(false, s.LinksIn(s.Family(from.Family).GMap)[0])
	if s = With(t, s, whole); s.Disk("new").LostSince != s.Disk("data").LostSince || lostLinks(s, "new") == 0 {
		t.Errorf("the copy looks like good data: %+v", s.Disk("new"))
	}
}

// TestBecome checks that a disk switches to its copy only while reads are held, and that its old family
// remains until its last snapshot is deleted.
func TestBecome(t *testing.T) {
	s := Build(t, InitCmd(), StartCmd(1), CreateCmd("data", 1, "iqn.2026-11.petal:t"), CreateCmd("copy", 2, ""))
	data, to := s.Disk("data"), s.Disk("copy")
	was := data.Family
	hold := func(reads bool) *metapb.Command {
		return meta.Command(&metapb.Hold{Cut: data.ID[:], Disks: [][]byte{data.ID[:]}, Reads: reads})
	}
	cut := func(on bool, x *metapb.CutDisk) *metapb.Command {
		x.Disk = data.ID[:]
		c := &metapb.Cut{Cut: data.ID[:], Disks: []*metapb.CutDisk{x}, HoldOn: on}
		for _, g := range s.GMaps() {
			c.Versions = append(c.Versions, &metapb.GMapVersions{Gmap: g.ID, Sum: s.Versions(g.ID)})
		}
		return meta.Command(c)
	}
	become := func() *metapb.Command { return cut(false, &metapb.CutDisk{Become: to.ID[:]}) }
	if _, err := With(t, s, hold(false)).Apply(become()); !errors.Is(err, change.ErrInvalid) {
		t.Errorf("readers of the old data do not wait: %v", err)
	}
	if _, err := s.Apply(become()); !errors.Is(err, change.ErrStale) {
		t.Errorf("there is no hold: %v", err)
	}
	s = With(t, s, hold(true), cut(true, &metapb.CutDisk{Snapshot: "last"}))
	if d := s.Disk("data"); !d.Held || !d.ReadsHeld || len(s.Holds()) != 1 {
		t.Errorf("the hold does not last: %+v", d)
	}
	s = With(t, s, become())
	d := s.Disk("data")
	if d.ID != data.ID || d.Family != to.Family || d.Held || d.VVer <= data.VVer || len(s.Exports(d.ID)) != 1 || s.Disk("copy") != nil ||
		s.DiskByID(to.ID) != nil {
		t.Errorf("the disk is %+v", d)
	}
	again, err := Decode(Encode(s))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*meta.State{s, again} {
		if snap := s.Snapshot(d.ID, "last"); snap.Family != was || slices.Equal(s.Family(was).Lineage(snap.Epoch), nil) {
			t.Errorf("the snapshot is %+v", snap)
		}
	}
	if err := s.CheckCut(d, "", "last"); !errors.Is(err, change.ErrInvalid) || phrase.HintOf(err) == "" {
		t.Errorf("it goes back to another family: %v", err)
	}
	s = With(t, s, meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "last"}))
	if f := s.Family(was); f != nil && !f.Dropped {
		t.Errorf("nobody needs family %+v", f)
	}
}
