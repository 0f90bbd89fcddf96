package export

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"petal/appliance/config"
	"petal/cluster/meta"
	"petal/placement"
	"petal/target"
	"petal/target/lun"
)

// In a cluster every node is a target port group, and every portal group of a node is a target
// port. Their numbers are derived from the server's number. So they are unique in the cluster and
// are never reused:
//
//	target port group            server
//	target portal group tag,     (portal group - 1) x 4096 + server
//	relative target port
//
// A node tells the others its portals as "HOST:PORT,GROUP" in the agreed state.

// maxNodeID is the greatest number of a server that leaves enough bits for the group.
const maxNodeID = 1<<12 - 1

// takeoverLeases is how many times the length of a lease it takes at most until other nodes serve in
// place of one that has died, even if that was raft's leader.
const takeoverLeases = 3

// portTag returns the tag of a portal group of a server.
func portTag(group uint16, node placement.NodeID) uint16 {
	return (group-1)<<12 | uint16(node)&maxNodeID
}

// portal converts a portal of the configuration for package target.
func (e *Exporter) portal(p config.Portal) target.Portal {
	return target.Portal{Listen: p.Listen, Advertise: p.Advertise, TPGT: portTag(p.Group, e.node.Self())}
}

// GroupOf returns the portal group of a tag.
func GroupOf(tag uint16) uint16 { return tag>>12 + 1 }

// portOwner reports whether a target port belongs to this node, and whether its node is down or
// has left the cluster.
func portOwner(s *meta.State, self placement.NodeID, port uint16) (here, down bool) {
	id := placement.NodeID(port & maxNodeID)
	member := s.Node(id)
	return id == self, member == nil || !member.Down.IsZero()
}

// Announce returns what the other nodes are told about this node's portals. A portal that listens
// on all addresses is announced with each address that the machine has at the moment. If those
// cannot be listed, the portal is left out, and AddressProblem says so.
func Announce(portals []config.Portal) (out []string) {
	for _, p := range portals {
		address := cmp.Or(p.Advertise, p.Listen)
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			continue
		}
		hosts := []string{host}
		if isWildcard(host) {
			hosts, _ = config.OwnAddresses(host == "0.0.0.0")
		}
		for _, h := range hosts {
			if a := fmt.Sprintf("%s,%d", net.JoinHostPort(h, port), p.Group); !slices.Contains(out, a) && len(out) < config.MaxPortals {
				out = append(out, a)
			}
		}
	}
	return out
}

func isWildcard(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}

// AddressProblem says if announce has to leave out a portal. Otherwise it is empty.
func AddressProblem(portals []config.Portal) string {
	for _, p := range portals {
		if host, _, err := net.SplitHostPort(cmp.Or(p.Advertise, p.Listen)); err != nil || !isWildcard(host) {
			continue
		}
		if _, err := config.OwnAddresses(false); err != nil {
			return fmt.Sprintf("other nodes cannot tell hosts about portal %s: %v; add AF_NETLINK to RestrictAddressFamilies= of the service, "+
				"or set portal.advertise", p.Listen, err)
		}
	}
	return ""
}

// ParseAnnounced parses a text that announce has written, and returns false for any other.
func ParseAnnounced(s string) (address string, group uint16, ok bool) {
	address, tail, found := strings.Cut(s, ",")
	n, err := strconv.ParseUint(tail, 10, 16)
	if !found || err != nil || n < 1 || n > config.MaxPortalGroup {
		return "", 0, false
	}
	if _, _, err := net.SplitHostPort(address); err != nil {
		return "", 0, false
	}
	return address, uint16(n), true
}

// nodePorts returns the target ports of all nodes as initiators are told them: the groups of all
// nodes, and the portals of the others.
func nodePorts(s *meta.State, self placement.NodeID, own []config.Portal, leased bool) (groups []lun.Group, peers []target.Peer) {
	site := ""
	if member := s.Node(self); member != nil {
		site = member.Site
	}
	for _, member := range s.Nodes() {
		if member.Kind != meta.Data || member.ID > maxNodeID {
			continue
		}
		g := lun.Group{ID: uint16(member.ID), Down: !member.Down.IsZero(), Hosts: s.HostsAt(member.Site), StepsBack: willStop(member) || s.Sidelined(member.ID)}
		add := func(group uint16) {
			if tag := portTag(group, member.ID); !slices.Contains(g.Ports, tag) {
				g.Ports = append(g.Ports, tag)
			}
		}
		if member.ID == self {
			g.Down = !leased
			for _, p := range own {
				add(p.Group)
			}
			slices.Sort(g.Ports)
			groups = append(groups, g)
			continue
		}
		peer := target.Peer{Node: uint32(member.ID), Down: g.Down, Far: member.Site != site}
		for _, a := range member.Portals {
			if address, group, ok := ParseAnnounced(a); ok {
				add(group)
				peer.Portals = append(peer.Portals, target.Portal{Advertise: address, TPGT: portTag(group, member.ID)})
			}
		}
		if len(g.Ports) > 0 {
			slices.Sort(g.Ports)
			groups, peers = append(groups, g), append(peers, peer)
		}
	}
	return groups, peers
}

// ReplacePortals opens and closes portals that differ. A portal whose group has changed is closed
// and opened again.
func (e *Exporter) ReplacePortals(now, next []config.Portal) error {
	same := func(p config.Portal) func(config.Portal) bool {
		return func(q config.Portal) bool { return p.Listen == q.Listen && p.Group == q.Group }
	}
	var gone []string
	var new []target.Portal
	for _, p := range now {
		if !slices.ContainsFunc(next, same(p)) {
			gone = append(gone, p.Listen)
		}
	}
	for _, p := range next {
		if !slices.ContainsFunc(now, same(p)) {
			new = append(new, e.portal(p))
		}
	}
	if len(gone)+len(new) > 0 {
		if err := e.server.ReplacePortals(gone, new); err != nil {
			return config.WithHint(fmt.Errorf("portal: %w", err), "`ss -ltnp` shows who listens where, `ip addr` which addresses this machine has")
		}
	}
	for _, p := range next {
		e.server.Advertise(p.Listen, p.Advertise)
	}
	e.setOwn(next)
	return nil
}
