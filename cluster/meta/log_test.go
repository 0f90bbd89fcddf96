package meta

import (
	"testing"

	"petal/cluster/meta/metapb"
)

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
