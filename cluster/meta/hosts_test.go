package meta

import (
	"errors"
	"slices"
	"testing"

	"petal/cluster/meta/metapb"
)

// TestHosts checks that the hosts of a site are those that any of its nodes lists.
func TestHosts(t *testing.T) {
	name := func(server uint32, site string, hosts ...string) *metapb.Command {
		return Command(&metapb.UpdateNode{Node: server, Site: &site, Hosts: &metapb.Hosts{Names: hosts}})
	}
	first, second := initCmd(), join("n2", nil)
	first.GetInit().Release, second.GetJoin().Release = Release, Release
	s := (&State{}).clone().with(t, first).with(t, second).with(t, name(1, "east", "b", "a*")).with(t, name(2, "east", "b", "c"))
	s = s.with(t, Command(&metapb.UpdateNode{Node: 2, Name: "other"}))
	s, err := decode(s.encode())
	if err != nil {
		t.Fatal(err)
	}
	if got := s.HostsAt("east"); !slices.Equal(got, []string{"a*", "b", "c"}) || s.HostsAt("west") != nil || !s.needsRelease3() {
		t.Errorf("east has %q, west %q", got, s.HostsAt("west"))
	}
	if got := s.with(t, name(1, "east")).HostsAt("east"); !slices.Equal(got, []string{"b", "c"}) {
		t.Errorf("after n1 has named none: %q", got)
	}
	for _, bad := range [][]string{{""}, {"a\n"}, slices.Repeat([]string{"a"}, MaxHosts+1)} {
		if _, err := apply(s, name(1, "east", bad...)); !errors.Is(err, ErrInvalid) {
			t.Errorf("%.40q: %v", bad, err)
		}
	}
	if got := since(name(1, "east")); got != 3 {
		t.Errorf("known since release %d", got)
	}
}
