package meta_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// FuzzApply checks that no log entry causes a panic or a state that cannot be stored.
func FuzzApply(f *testing.F) {
	base := fuzzState(f)
	for _, c := range []*metapb.Command{InitCmd(), StartCmd(1), JoinCmd("q", nil), LeaveCmd("n2"), DiskOf("z", 5, "mirror"), DeleteCmd("a"),
		ReconfigureCmd(base, placement.LinkID{GMap: 1}, 1, 0)} {
		b, err := proto.Marshal(&metapb.Proposal{Origin: 1, Session: 1, Number: 1, Command: c})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, _, _ := base.ApplyEntry(2, 9, b)
		if n.Index() != 9 {
			t.Fatal("the entry is not counted")
		}
		m, err := n.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := meta.Unmarshal(m); err != nil {
			t.Fatalf("the state after it does not come back: %v", err)
		}
	})
}

func fuzzState(f *testing.F) *meta.State {
	s := &meta.State{}
	first := InitCmd()
	first.GetInit().Release = change.Release
	for _, c := range []*metapb.Command{first, StartCmd(1), JoinCmd("n2", nil), JoinCmd("n3", nil), StartCmd(2), StartCmd(3), DiskOf("a", 1, "mirror"),
		DiskOf("b", 2, "mirror3")} {
		n, err := s.Apply(c)
		if err != nil {
			f.Fatal(err)
		}
		s = n
	}
	SetConf(s, layout.Conf{Voters: []placement.NodeID{1}, Learners: []placement.NodeID{2, 3}})
	return s
}
