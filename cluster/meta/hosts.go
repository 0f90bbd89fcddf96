package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// MaxHosts limits the names in Server.Hosts.
const MaxHosts = 256

// setHosts replaces the server's Hosts, unless list is nil.
func (v *Node) setHosts(list *metapb.Hosts) error {
	if list == nil {
		return nil
	}
	if len(list.Names) > MaxHosts {
		return refuse(ErrInvalid, namedNodeThing(v.Name), fmt.Sprintf("%d hosts", len(list.Names)), fmt.Sprintf("at most %d; a name may end with *", MaxHosts))
	}
	for _, name := range list.Names {
		if name == "" || !printable(name, MaxTargetName) {
			return refuse(ErrInvalid, fmt.Sprintf("host %q", name), "", "use an initiator's name")
		}
	}
	v.Hosts = slices.Clone(list.Names)
	return nil
}

// HostsAt returns the initiators that any server of a site names as standing there. A server
// without a site is in none.
func (s *State) HostsAt(site string) (names []string) {
	for _, v := range s.nodes {
		if site != "" && v.Site == site {
			names = append(names, v.Hosts...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Sidelined reports whether a server shares links with others and is in sync in none of them, as
// after a rest for being slow, or when its disks have failed.
func (s *State) Sidelined(id placement.NodeID) (sidelined bool) {
	for _, link := range s.LinksOf(id) {
		l := s.LinkInfo(link)
		if !slices.ContainsFunc(s.LinkNodes(link), func(o placement.NodeID) bool { return o != id }) {
			continue
		}
		if l.InSync&l.On(id) != 0 {
			return false
		}
		sidelined = true
	}
	return sidelined
}
