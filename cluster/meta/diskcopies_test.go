package meta

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
)

func copyOf(name string, id byte, from, scheme string) *metapb.Command {
	c := diskOf(name, id, scheme)
	x := c.GetCreateDisk()
	x.FromDisk, x.Copy = from, true
	return c
}

func step(d *Disk, c *metapb.StepCopy) *metapb.Command {
	c.Disk, c.Run = d.ID[:], d.Copy.Run
	return &metapb.Command{UnixMs: 1000, Kind: &metapb.Command_StepCopy{StepCopy: c}}
}

// TestCopy checks that a running copy blocks conflicting changes, that a superseded run cannot continue, and
// that the result is an ordinary disk.
func TestCopy(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"))
	size := s.Disk("data").Size
	refused(t, s, copyOf("new", 2, "none", ""), ErrNotFound, `disk "none"`)
	s = s.with(t, copyOf("new", 2, "data", "mirror3"))
	d := s.Disk("new")
	if d.Size != size || s.GMap(s.Family(d.Family).GMap).Copies != 3 || d.Family == s.Disk("data").Family {
		t.Fatalf("%+v", d)
	}
	for _, c := range []*metapb.Command{copyOf("more", 3, "data", ""), deleteCmd("data")} {
		refused(t, s, c, ErrInUse, `disk "data"`, `copied to disk "new"`, "petal disk delete new")
	}
	for _, c := range []*metapb.Command{copyOf("more", 3, "new", ""),
		{Kind: &metapb.Command_UpdateDisk{UpdateDisk: &metapb.UpdateDisk{Name: "new", Size: proto.Uint64(size * 2)}}}} {
		refused(t, s, c, ErrNotYet, `disk "new"`, "still being copied")
	}
	if s.CheckCut(d, "early", "") == nil {
		t.Error("a snapshot can be made of what is not whole")
	}

	first := step(d, &metapb.StepCopy{At: 512})
	s = s.with(t, step(d, &metapb.StepCopy{Begin: true}))
	refused(t, s, first, ErrStale, "another node has taken it over")
	now := s.Disk("new")
	if !d.Copy.TakenOver(now.Copy) || now.Revoked != now.VVer || now.VVer <= d.VVer {
		t.Errorf("what the server before had sent would still be taken: %+v", now)
	}
	s = s.with(t, step(now, &metapb.StepCopy{Pass: 1, At: 512, Waits: "the moon is full"}))
	if now = s.Disk("new"); now.Copy.At != 512 || !slices.ContainsFunc(s.Events(),
		func(e *Event) bool { return strings.Contains(e.Text, "the moon is full") }) {
		t.Errorf("%+v", now.Copy)
	}
	s = s.with(t, step(now, &metapb.StepCopy{Whole: true}))
	if d = s.Disk("new"); d.Copy != nil || len(s.Copies()) > 0 || !now.Copy.TakenOver(nil) {
		t.Errorf("%+v", d)
	}
	s.with(t, deleteCmd("data"))
}

// TestNeedlessSnapshots checks that a copy's snapshots become needless two passes later or when it is
// canceled.
func TestNeedlessSnapshots(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("data", 1, "mirror"), copyOf("new", 2, "data", ""))
	d, from := s.Disk("new"), s.Disk("data")
	for _, x := range []Snapshot{{Name: d.PassSnapshot(1), Labels: []string{d.CopyLabel()}},
		{Name: d.PassSnapshot(2), Labels: []string{d.CopyLabel()}}, {Name: "copy-1"}} {
		x.Disk, x.Family, x.Epoch, x.Created = from.ID, from.Family, 1, time.Unix(100, 0)
		s.snapshots.set(snapshotKey{from.ID, x.Name}, &x)
	}
	at := func(pass uint32) *State {
		return s.with(t, step(s.Disk("new"), &metapb.StepCopy{Pass: pass}))
	}
	for _, c := range []struct {
		s       *State
		seconds int64
		want    int
	}{{at(1), 200, 1}, {at(2), 200, 0}, {at(3), 200, 1}, {at(9), 200, 2}, {at(9), 109, 0}, {at(9), 50, 2}, {s.with(t, deleteCmd("new")), 200, 2}} {
		if got := c.s.NeedlessSnapshots(time.Unix(c.seconds, 0)); len(got) != c.want {
			t.Errorf("%d, not %d: %+v", len(got), c.want, c.s.Copies())
		}
	}
}

// TestSlowedWhileCopied checks that the write delay changes from pass to pass, causes one event, and ends
// with the copy.
func TestSlowedWhileCopied(t *testing.T) {
	c := copyOf("new", 2, "data", "mirror3")
	c.GetCreateDisk().Replaces = true
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"), c)
	for pass, us := range []uint64{0, 1000, 2000, 1e9} {
		s = s.with(t, step(s.Disk("new"), &metapb.StepCopy{Pass: uint32(pass + 2), SlowedUs: us}))
		if got := s.Disk("data").Slowed; got != min(time.Duration(us)*time.Microsecond, MaxSlowed) {
			t.Errorf("%v after %d us", got, us)
		}
		s = s.with(t, step(s.Disk("new"), &metapb.StepCopy{Pass: uint32(pass + 2), At: 512}))
	}
	if got := s.Disk("data").Slowed; got != MaxSlowed {
		t.Errorf("progress has changed it: %v", got)
	}
	resized := func(size uint64) *metapb.Command {
		return Command(&metapb.UpdateDisk{Name: "data", Size: &size, AllowShrink: true})
	}
	refused(t, s, resized(512), ErrInUse, `copied to disk "new"`)
	if more := s.with(t, resized(1<<30)); more.Disk("new").Size != 1<<30 {
		t.Error("the copy is too short for the disk")
	}
	if waits := s.with(t, step(s.Disk("new"), &metapb.StepCopy{Pass: 5, Waits: "there is no space left"})); waits.Disk("data").Slowed != 0 {
		t.Error("the disk is slow while nothing is copied")
	}
	told := 0
	for _, e := range s.Events() {
		if strings.Contains(e.Text, "faster than it can be copied") {
			told++
		}
	}
	if s = s.with(t, deleteCmd("new")); told != 1 || s.Disk("data").Slowed != 0 {
		t.Errorf("told %d times, and %v in the end", told, s.Disk("data").Slowed)
	}
}

// replacing returns a state in which disk "data" will switch to its copy "new".
func replacing(t *testing.T, scheme string) *State {
	c := copyOf("new", 2, "data", scheme)
	c.GetCreateDisk().Replaces = true
	return clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"), c)
}

// TestNoTakeOverInSwitch checks that no node takes over a copy during the switch, because it would overwrite
// the last changes.
func TestNoTakeOverInSwitch(t *testing.T) {
	s := replacing(t, "mirror3")
	id, begin := s.Disk("data").ID, step(s.Disk("new"), &metapb.StepCopy{Begin: true})
	s = s.with(t, Command(&metapb.Hold{Cut: id[:], Disks: [][]byte{id[:]}, Reads: true}))
	refused(t, s, begin, ErrNotYet, `disk "data"`)
	s.with(t, Command(&metapb.ReleaseHold{Cut: id[:]}), begin)
}

// TestCopyThatLostData checks that an intact disk does not switch to a copy that has lost data.
func TestCopyThatLostData(t *testing.T) {
	s := replacing(t, "stripe").clone()
	s.recordLoss(s.LinksIn(s.Family(s.Disk("new").Family).GMap)[0])
	if err := s.CheckSwitch(s.Disk("data"), s.Disk("new")); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), `disk "new"`) {
		t.Errorf("the disk would give up its data for it: %v", err)
	}
	refused(t, s, Command(&metapb.UpdateDisk{Name: "new", ClearLoss: true}), ErrNotYet, "still being copied")
}

// TestCopyOfLostData checks that a copy inherits the loss of its snapshot.
func TestCopyOfLostData(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "stripe"), copyOf("new", 2, "data", "mirror")).clone()
	from, d := s.Disk("data"), s.Disk("new")
	s.snapshots.set(snapshotKey{from.ID, d.PassSnapshot(1)}, &Snapshot{Disk: from.ID, Name: d.PassSnapshot(1), Family: from.Family, Epoch: 1})
	whole := step(d, &metapb.StepCopy{Whole: true})
	if d := s.with(t, whole).Disk("new"); !d.LostSince.IsZero() {
		t.Errorf("nothing was lost: %+v", d)
	}
	s.recordLoss(s.LinksIn(s.Family(from.Family).GMap)[0])
	if s = s.with(t, whole); s.Disk("new").LostSince != s.Disk("data").LostSince || lostLinks(s, "new") == 0 {
		t.Errorf("the copy looks like good data: %+v", s.Disk("new"))
	}
}
