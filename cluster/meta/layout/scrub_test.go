package layout_test

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

func TestWhenToScrub(t *testing.T) {
	type cmds = []*metapb.Command
	made := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	disk := DiskOf("a", 1, "mirror")
	disk.UnixMs, disk.GetCreateDisk().Links = made.UnixMilli(), 8
	now, off := meta.Command(&metapb.SetScrub{Now: true}), meta.Command(&metapb.SetScrub{EveryS: proto.Uint32(0)})
	night := meta.Command(&metapb.SetScrub{Window: &metapb.ScrubWindow{FromS: 22 * 3600, UntilS: 6 * 3600}})
	done := Scrubbed(&metapb.Scrubbed{Gmap: 1, Asked: 1, BeganMs: made.Add(layout.Day).UnixMilli()})
	older := StartCmd(2)
	older.GetStart().Release = 2
	for _, x := range []struct {
		name        string
		cmds        cmds
		after       time.Duration
		due, paused bool
	}{
		{"it is new", cmds{now, disk}, 14*layout.Day - 1, false, false},
		{"its time has come", cmds{disk}, 14 * layout.Day, true, false},
		{"it was scrubbed since", cmds{disk, now, done}, 14 * layout.Day, false, false},
		{"somebody asked again meanwhile", cmds{disk, now, now, done}, layout.Day, true, false},
		{"the calendar was wrong", cmds{disk}, -20 * layout.Day, true, false},
		{"scrubs are off", cmds{disk, off}, 99 * layout.Day, false, false},
		{"asking overrides all", cmds{disk, off, night, now}, 12 * time.Hour, true, false},
		{"the window opens", cmds{disk, night}, 22 * time.Hour, false, false},
		{"it spans midnight", cmds{disk, night}, 6*time.Hour - 1, false, false},
		{"it closes", cmds{disk, night}, 6 * time.Hour, false, true},
		{"it is of an older release", cmds{older, disk, startOf(2, 4)}, 0, true, false},
		{"which a node still runs", cmds{older, disk}, 0, false, false},
	} {
		s, at := With(t, AtRelease(ClusterOf(t, 2), 3), x.cmds...), made.Add(x.after)
		if due, paused := s.ScrubDue(FirstLink, at), s.ScrubPaused(FirstLink, at); due != x.due || paused != x.paused {
			t.Errorf("%s: due %t, paused %t", x.name, due, paused)
		}
	}
	for _, bad := range []*metapb.SetScrub{{EveryS: proto.Uint32(59)}, {Rate: proto.Int64(0)}, {Window: &metapb.ScrubWindow{UntilS: 86400}}} {
		Refused(t, ClusterOf(t, 1), meta.Command(bad), change.ErrInvalid)
	}
}

func TestScrubResults(t *testing.T) {
	s := With(t, Sharded(t, 2, "mirror", 8), meta.Command(&metapb.SetScrub{Now: true, Window: &metapb.ScrubWindow{FromS: 1, UntilS: 2}}))
	events := len(s.Events())
	for p := range uint32(8) {
		c := &metapb.Scrubbed{Gmap: 1, Position: p, Asked: 1, BeganMs: 5, Bytes: 9, Repaired: 1, Lost: 2, Differing: 3, Unrepaired: 4, Partial: true}
		for range layout.MaxFindings + 1 {
			c.Findings = append(c.Findings, &metapb.ScrubFinding{Kind: 1, Family: 2, Epoch: 3, Chunk: 4, Mask: 5, Nodes: []uint32{1}})
		}
		s = With(t, s, Scrubbed(c))
	}
	if got := len(s.Events()) - events; got != 4 || len(s.Scrubbed(FirstLink).Findings) != layout.MaxFindings {
		t.Errorf("%d events tell of four kinds of damage; the result is %+v", got, s.Scrubbed(FirstLink))
	}
	if back, err := Decode(Encode(s)); err != nil || back.Scrub() != s.Scrub() || !reflect.DeepEqual(back.Scrubbed(FirstLink), s.Scrubbed(FirstLink)) {
		t.Errorf("it is not read as it was written: %v", err)
	}
	if last := With(t, s, Scrubbed(&metapb.Scrubbed{Gmap: 1})).Scrubbed(FirstLink); last.Lost != 0 || last.Findings != nil {
		t.Errorf("after a clean scrub: %+v", last)
	}
}
