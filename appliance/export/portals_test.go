package export

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"petal/appliance/config"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

func TestAnnounce(t *testing.T) {
	got := Announce([]config.Portal{{Listen: "192.0.2.1:3260", Group: 1},
		{Listen: "0.0.0.0:3261", Advertise: "198.51.100.1:3260", Group: 2}, {Listen: "[2001:db8::1]:3260", Group: 1}})
	if want := []string{"192.0.2.1:3260,1", "198.51.100.1:3260,2", "[2001:db8::1]:3260,1"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	for _, a := range got {
		if address, group, ok := parseAnnounced(a); !ok || !strings.HasPrefix(a, address) || group < 1 {
			t.Errorf("%s reads as %s %d %v", a, address, group, ok)
		}
	}
	any := Announce([]config.Portal{{Listen: "0.0.0.0:3260", Group: 1}})
	if len(any) == 0 || slices.ContainsFunc(any, func(a string) bool { return strings.HasPrefix(a, "0.0.0.0") || !strings.HasSuffix(a, ":3260,1") }) {
		t.Errorf("a wildcard portal is announced as %v", any)
	}
	for _, bad := range []string{"", "192.0.2.1:3260", "192.0.2.1:3260,0", "192.0.2.1:3260,16", "192.0.2.1,1", "192.0.2.1:3260,x"} {
		if _, _, ok := parseAnnounced(bad); ok {
			t.Errorf("%q passes", bad)
		}
	}
}

// TestPortTag checks that all portal groups of all nodes have different tags.
func TestPortTag(t *testing.T) {
	seen := map[uint16]bool{}
	for _, server := range []uint32{1, 2, 255, 256, maxNodeID} {
		for group := uint16(1); group <= config.MaxPortalGroup; group++ {
			tag := portTag(group, placement.NodeID(server))
			if seen[tag] || tag == 0 {
				t.Errorf("group %d of node %d has the tag %#x again", group, server, tag)
			}
			seen[tag] = true
		}
	}
}

// TestStepsBack checks that hosts are steered away from a node that is drained or is in sync on no link.
func TestStepsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := stateMachine(t)
		want := func(s *meta.State, back ...placement.NodeID) {
			t.Helper()
			for _, member := range s.Nodes() {
				groups, _ := nodePorts(s, member.ID, []config.Portal{{Group: 1}}, true)
				if len(groups) != 1 || groups[0].StepsBack != slices.Contains(back, member.ID) {
					t.Errorf("%s: %+v; those that step back should be %v", member.Name, groups, back)
				}
			}
		}
		want(agree(start(1), join("n2"), start(2), join("n3"), start(3)))
		s := agree(create("two", 1, "mirror"))
		want(s)
		want(agree(exclude(s, 2)), 2)
		want(agree(create("one", 2, "stripe")), 2)
		want(agree(meta.Command(&metapb.Drain{Name: "n3"})), 2, 3)
	})
}
