package meta

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
)

func setScrub(c *metapb.SetScrub) *metapb.Command {
	return Command(c)
}

func scrubbed(c *metapb.Scrubbed) *metapb.Command {
	return &metapb.Command{UnixMs: c.BeganMs, Kind: &metapb.Command_Scrubbed{Scrubbed: c}}
}

func TestWhenToScrub(t *testing.T) {
	type cmds = []*metapb.Command
	made := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	disk := diskOf("a", 1, "mirror")
	disk.UnixMs, disk.GetCreateDisk().Links = made.UnixMilli(), 8
	now, off := setScrub(&metapb.SetScrub{Now: true}), setScrub(&metapb.SetScrub{EveryS: proto.Uint32(0)})
	night := setScrub(&metapb.SetScrub{Window: &metapb.ScrubWindow{FromS: 22 * 3600, UntilS: 6 * 3600}})
	done := scrubbed(&metapb.Scrubbed{Gmap: 1, Asked: 1, BeganMs: made.Add(day).UnixMilli()})
	older := start(2)
	older.GetStart().Release = 2
	for _, x := range []struct {
		name        string
		cmds        cmds
		after       time.Duration
		due, paused bool
	}{
		{"it is new", cmds{now, disk}, 14*day - 1, false, false},
		{"its time has come", cmds{disk}, 14 * day, true, false},
		{"it was scrubbed since", cmds{disk, now, done}, 14 * day, false, false},
		{"somebody asked again meanwhile", cmds{disk, now, now, done}, day, true, false},
		{"the calendar was wrong", cmds{disk}, -20 * day, true, false},
		{"scrubs are off", cmds{disk, off}, 99 * day, false, false},
		{"asking overrides all", cmds{disk, off, night, now}, 12 * time.Hour, true, false},
		{"the window opens", cmds{disk, night}, 22 * time.Hour, false, false},
		{"it spans midnight", cmds{disk, night}, 6*time.Hour - 1, false, false},
		{"it closes", cmds{disk, night}, 6 * time.Hour, false, true},
		{"it is of an older release", cmds{older, disk, startOf(2, 4)}, 0, true, false},
		{"which a node still runs", cmds{older, disk}, 0, false, false},
	} {
		s, at := atRelease(clusterOf(t, 2), 3).with(t, x.cmds...), made.Add(x.after)
		if due, paused := s.ScrubDue(firstLink, at), s.ScrubPaused(firstLink, at); due != x.due || paused != x.paused {
			t.Errorf("%s: due %t, paused %t", x.name, due, paused)
		}
	}
	for _, bad := range []*metapb.SetScrub{{EveryS: proto.Uint32(59)}, {Rate: proto.Int64(0)}, {Window: &metapb.ScrubWindow{UntilS: 86400}}} {
		refused(t, clusterOf(t, 1), setScrub(bad), ErrInvalid)
	}
}

func TestScrubResults(t *testing.T) {
	s := sharded(t, 2, "mirror", 8).with(t, setScrub(&metapb.SetScrub{Now: true, Window: &metapb.ScrubWindow{FromS: 1, UntilS: 2}}))
	events := len(s.Events())
	for p := range uint32(8) {
		c := &metapb.Scrubbed{Gmap: 1, Position: p, Asked: 1, BeganMs: 5, Bytes: 9, Repaired: 1, Lost: 2, Differing: 3, Unrepaired: 4, Partial: true}
		for range MaxFindings + 1 {
			c.Findings = append(c.Findings, &metapb.ScrubFinding{Kind: 1, Family: 2, Epoch: 3, Chunk: 4, Mask: 5, Nodes: []uint32{1}})
		}
		s = s.with(t, scrubbed(c))
	}
	if got := len(s.Events()) - events; got != 4 || len(s.Scrubbed(firstLink).Findings) != MaxFindings {
		t.Errorf("%d events tell of four kinds of damage; the result is %+v", got, s.Scrubbed(firstLink))
	}
	if back, err := decode(s.encode()); err != nil || back.Scrub() != s.Scrub() || !reflect.DeepEqual(back.Scrubbed(firstLink), s.Scrubbed(firstLink)) {
		t.Errorf("it is not read as it was written: %v", err)
	}
	if last := s.with(t, scrubbed(&metapb.Scrubbed{Gmap: 1})).Scrubbed(firstLink); last.Lost != 0 || last.Findings != nil {
		t.Errorf("after a clean scrub: %+v", last)
	}
}
