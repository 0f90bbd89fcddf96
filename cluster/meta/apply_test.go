package meta_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestApply checks, for random commands, that states stay immutable, a refused command changes nothing, the
// invariants hold, and a node that reloads its state reaches the same results.
func TestApply(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pairs := map[exports.Export]meta.ID{}
		d := Drawn{T: t}
		s := d.Beginning()
		replica := Clone(s)
		for range d.N(1, 80, "commands") {
			before := Encoded(s)
			cmd := d.Command(s)
			next, err := s.Apply(cmd)
			if Encoded(s) != before {
				t.Fatalf("%v modified the state it was applied to", cmd)
			}
			again, rerr := replica.Apply(cmd)
			if fmt.Sprint(err) != fmt.Sprint(rerr) {
				t.Fatalf("%v: %v here and %v there", cmd, err, rerr)
			}
			if err != nil {
				var e *change.Error
				if next != s || !errors.As(err, &e) || e.Error() == "" {
					t.Fatalf("%v: refused with %v and another state", cmd, err)
				}
				continue
			}
			checkState(t, next, pairs)
			CheckLinks(t, s, next)
			CheckShards(t, s, next, cmd)
			s, replica = next, again
			if d.N(0, 4, "snapshot") == 0 {
				replica = Reread(t, replica)
			}
			if Encoded(s) != Encoded(replica) {
				t.Fatalf("%v: the replicas differ", cmd)
			}
		}
		if Encoded(Reread(t, s)) != Encoded(s) {
			t.Fatal("decode(encode(s)) differs from s")
		}
	})
}

func TestLeave(t *testing.T) {
	s := ClusterOf(t, 1)
	Refused(t, s, LeaveCmd("n1"), change.ErrInUse, "last node", "all its disks")
	s = ClusterOf(t, 3)
	Refused(t, s, LeaveCmd("n1"), change.ErrInUse, "only voter", "could not continue without it")
	s = With(t, s, DiskOf("a", 1, "mirror"))
	s = With(t, s, DiskOf("b", 2, "mirror3")) // of which n3 is to hold no last copy
	Refused(t, s, LeaveCmd("n3"), change.ErrInUse, "copies of disks a, b")
	if only := s.DisksOnlyOn(3); only != "no disk" {
		t.Errorf("n3 alone has %s", only)
	}
	l := s.LinksOf(3)[0]
	m, _ := s.MemberOf(l, 3)
	s = With(t, s, ReconfigureCmd(s, l, placement.Members(0).With(m), m))
	Refused(t, s, LeaveCmd("n3"), change.ErrInUse, "last copy of some data (1 of its 5 links)", "disks a would be lost", "petal node drain n3")
	down, n3 := Clone(s), *s.Node(3)
	n3.Down = conv.Time(77)
	SetNode(down, &n3)
	Refused(t, down, LeaveCmd("n3"), change.ErrInUse, "last copy of some data", "--replace n3", "bring it back", "petal cluster accept-loss n3")
	With(t, down, DeleteCmd("a"), DeleteCmd("b"), LeaveCmd("n3")) // the hint works
	if only := s.DisksOnlyOn(3); only != "disks a" {
		t.Errorf("n3 alone has %s", only)
	}
	s = With(t, s, DeleteCmd("a"), DeleteCmd("b"))
	SetConf(s, layout.Conf{Voters: s.Conf().Voters, Learners: []placement.NodeID{2, 3}})
	s = With(t, s, LeaveCmd("n3"))
	if v := s.Node(3); v == nil || !v.Leaving {
		t.Fatalf("server 3: %+v", v)
	}
	n := s.ApplyConf(0, 0, layout.Conf{Voters: []placement.NodeID{1}, Learners: []placement.NodeID{2}}, nil)
	if n.Node(3) != nil {
		t.Error("raft let go of it and it is still a member")
	}
}

// TestEvents checks that events are numbered and bounded.
func TestEvents(t *testing.T) {
	s := ClusterOf(t, 1)
	for i := range change.MaxEvents + 50 {
		s = With(t, s, &metapb.Command{UnixMs: int64(i),
			Kind: &metapb.Command_Note{Note: &metapb.Note{Kind: "test", Text: fmt.Sprint(i) + strings.Repeat("é", 400)}}})
	}
	e := s.Events()
	if len(e) != change.MaxEvents || e[len(e)-1].Number != e[0].Number+change.MaxEvents-1 || len(e[0].Text) > 500 {
		t.Errorf("%d events from %d to %d of %d bytes", len(e), e[0].Number, e[len(e)-1].Number, len(e[0].Text))
	}
}

// TestChangesCauseEvents checks that every change of a disk or target causes an event, and that refused changes
// cause none.
func TestChangesCauseEvents(t *testing.T) {
	s := ClusterOf(t, 1)
	const iqn = "iqn.2026-11.petal:a"
	size, yes := uint64(2<<20), true
	for _, c := range []struct {
		cmd  *metapb.Command
		want string
	}{
		{meta.Command(&metapb.CreateDisk{Name: "d", Id: make([]byte, 16), Size: 1 << 20, BlockSize: 512}), "created disk d (1 MiB)"},
		{meta.Command(&metapb.UpdateDisk{Name: "d", Size: &size}), "resized disk d from 1 MiB to 2 MiB"},
		{meta.Command(&metapb.UpdateDisk{Name: "d", Rename: "e"}), "renamed disk d to e"},
		{meta.Command(&metapb.UpdateDisk{Name: "e", Rename: "d"}), "renamed disk e to d"},
		{meta.Command(&metapb.CreateTarget{Name: iqn}), "created target " + iqn},
		{meta.Command(&metapb.MapLun{Target: iqn, Disk: "d", Number: 3}), "mapped disk d as LUN 3 of " + iqn},
		{meta.Command(&metapb.SetAcl{Target: iqn, Acl: []string{"iqn.2026-11.host:a"}}), "changed the access list of " + iqn + " (entries: 1)"},
		{meta.Command(&metapb.SetAcl{Target: iqn}), "every initiator may log in to " + iqn},
		{meta.Command(&metapb.SetChap{Target: iqn}), "turned CHAP off for " + iqn},
		{meta.Command(&metapb.SetChap{Target: iqn, Chap: &metapb.Chap{User: "u", EncryptedSecret: []byte("sealed")}}),
			"changed the CHAP names and secrets of " + iqn},
		{meta.Command(&metapb.UpdateDisk{Name: "d", WriteBack: &yes}), "disk d acknowledges writes before they are durable"},
		{meta.Command(&metapb.UpdateDisk{Name: "d", ReadOnly: &yes}), "made disk d read-only"},
		{meta.Command(&metapb.UnmapLun{Target: iqn, Number: 3}), "unmapped disk d from LUN 3 of " + iqn},
		{meta.Command(&metapb.DeleteTarget{Name: iqn}), "deleted target " + iqn},
		{meta.Command(&metapb.DeleteDisk{Name: "d"}), "deleted disk d (2 MiB)"},
	} {
		before := LastEvent(s)
		s = With(t, s, c.cmd)
		if last := s.Events()[len(s.Events())-1]; LastEvent(s) != before+1 || last.Text != c.want {
			t.Errorf("%d events, the last: %q, want %q", LastEvent(s)-before, last.Text, c.want)
		}
		if again, err := s.Apply(c.cmd); err != nil && LastEvent(again) != LastEvent(s) {
			t.Errorf("%v was refused and is told of", c.cmd)
		}
	}
}
