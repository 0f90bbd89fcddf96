package layout_test

import (
	"errors"
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestHosts checks that the hosts of a site are those that any of its nodes lists.
func TestHosts(t *testing.T) {
	name := func(server uint32, site string, hosts ...string) *metapb.Command {
		return meta.Command(&metapb.UpdateNode{Node: server, Site: &site, Hosts: &metapb.Hosts{Names: hosts}})
	}
	first, second := InitCmd(), JoinCmd("n2", nil)
	first.GetInit().Release, second.GetJoin().Release = change.Release, change.Release
	s := With(t, &meta.State{}, first, second, name(1, "east", "b", "a*"), name(2, "east", "b", "c"))
	s = With(t, s, meta.Command(&metapb.UpdateNode{Node: 2, Name: "other"}))
	s, err := Decode(Encode(s))
	if err != nil {
		t.Fatal(err)
	}
	if got := s.HostsAt("east"); !slices.Equal(got, []string{"a*", "b", "c"}) || s.HostsAt("west") != nil || !s.LayoutNeedsRelease3() {
		t.Errorf("east has %q, west %q", got, s.HostsAt("west"))
	}
	if got := With(t, s, name(1, "east")).HostsAt("east"); !slices.Equal(got, []string{"b", "c"}) {
		t.Errorf("after n1 has named none: %q", got)
	}
	for _, bad := range [][]string{{""}, {"a\n"}, slices.Repeat([]string{"a"}, layout.MaxHosts+1)} {
		if _, err := s.Apply(name(1, "east", bad...)); !errors.Is(err, change.ErrInvalid) {
			t.Errorf("%.40q: %v", bad, err)
		}
	}
	if got := meta.ReleaseOf(name(1, "east")); got != 3 {
		t.Errorf("known since release %d", got)
	}
}
