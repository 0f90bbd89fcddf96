package layout_test

import (
	"errors"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestRename checks that a node can take an unused name, and keeps its number.
func TestRename(t *testing.T) {
	s, first := &meta.State{}, InitCmd()
	first.GetInit().Release = change.Release
	for _, c := range []*metapb.Command{first, JoinCmd("n2", nil)} {
		next, err := s.Apply(c)
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	rename := func(name string) (*meta.State, error) {
		return s.Apply(meta.Command(&metapb.UpdateNode{Node: 2, Name: name}))
	}
	if _, err := rename(s.Node(1).Name); !errors.Is(err, change.ErrExists) {
		t.Errorf("a name that another server has: %v", err)
	}
	if _, err := rename("a,b"); !errors.Is(err, change.ErrInvalid) {
		t.Errorf("a name with a comma: %v", err)
	}
	next, err := rename("n3")
	if err != nil || next.Node(2).Name != "n3" || next.NodeByName("n2") != nil || next.NodeByName("n3").ID != 2 {
		t.Errorf("%v, %+v", err, next.Node(2))
	}
	if next, err = rename(""); err != nil || next.Node(2).Name != "n2" {
		t.Errorf("a command of an older release renames: %v, %+v", err, next.Node(2))
	}
}
