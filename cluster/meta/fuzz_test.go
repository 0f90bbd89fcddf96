package meta

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// FuzzApply checks that no log entry causes a panic or a state that cannot be stored.
func FuzzApply(f *testing.F) {
	base := fuzzState(f)
	for _, c := range []*metapb.Command{initCmd(), start(1), join("q", nil), leave("n2"), diskOf("z", 5, "mirror"), deleteCmd("a"),
		reconfigure(base, placement.LinkID{GMap: 1}, 1, 0)} {
		b, err := proto.Marshal(&metapb.Proposal{Origin: 1, Session: 1, Number: 1, Command: c})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, _, _ := base.ApplyEntry(2, 9, b)
		if n.index != 9 {
			t.Fatal("the entry is not counted")
		}
		m, err := n.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Unmarshal(m); err != nil {
			t.Fatalf("the state after it does not come back: %v", err)
		}
	})
}

func fuzzState(f *testing.F) *State {
	s := (&State{}).clone()
	first := initCmd()
	first.GetInit().Release = Release
	for _, c := range []*metapb.Command{first, start(1), join("n2", nil), join("n3", nil), start(2), start(3), diskOf("a", 1, "mirror"),
		diskOf("b", 2, "mirror3")} {
		n, err := apply(s, c)
		if err != nil {
			f.Fatal(err)
		}
		s = n
	}
	s.conf = Conf{Voters: []placement.NodeID{1}, Learners: []placement.NodeID{2, 3}}
	return s
}

// FuzzSession compares Session with a plain set.
func FuzzSession(f *testing.F) {
	f.Add([]byte{1, 2, 3, 2, 1, 0x81, 0x92})
	f.Fuzz(func(t *testing.T, ops []byte) {
		var s Session
		seen := map[[2]uint64]bool{}
		var newest uint64
		for _, op := range ops {
			p := &metapb.Proposal{Session: uint64(op >> 6), Number: uint64(op&15) + 1}
			_, fresh := s.take(p)
			if want := p.Session >= newest && !seen[[2]uint64{p.Session, p.Number}]; fresh != want {
				t.Fatalf("%+v after %v: fresh %v", p, seen, fresh)
			}
			s, _ = s.take(p)
			newest = max(newest, p.Session)
			seen[[2]uint64{p.Session, p.Number}] = true
		}
	})
}
