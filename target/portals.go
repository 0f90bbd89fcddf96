package target

import (
	"cmp"
	"hash/fnv"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"petal/target/login"
)

// Peer is another node that serves the same targets.
type Peer struct {
	// Node is the node's number in the cluster, which is also the number of its target port group.
	Node uint32
	// Portals are the addresses where the node listens. Only Advertise and TPGT are used.
	Portals []Portal
	// Down means that the node cannot serve at present. Discovery still reports its portals, after those of
	// the other nodes. If discovery omitted these portals, an initiator would forget them, and would not use them
	// when the node returns.
	Down bool
	// Far means that the node is in another site. Sessions are preferably moved within the site.
	Far bool
}

// SetPeers sets the other nodes. SendTargets reports their portals in addition to those of this node. The
// server retains the slice.
func (s *Server) SetPeers(peers []Peer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.peers = peers
}

// maxAddresses limits the portals that an initiator learns for one target. Each becomes a path, and hosts
// support only a few.
const maxAddresses = 4

// addresses returns the portals of a target that are reported to an initiator, starting with the portal that
// the initiator has connected to. Every node contributes one portal before any node contributes a second. The
// choice of nodes depends on the initiator's name, so that different initiators spread over all nodes, while
// the same initiator always gets the same nodes. The home of the target's units is always among them. The caller holds mu.
func (a *authority) addresses(initiator, target string) []login.Portal {
	network := a.server.networkOf(a.local.Addr().Unmap())
	nodes := [][]login.Portal{a.reachable(a.offering(target, a.ownFirst()), netip.Prefix{})}
	peers := slices.Clone(a.server.peers)
	home, _ := a.server.homeOf(target, initiator)
	order := func(p Peer) uint64 {
		if p.Node == home {
			return 0
		}
		return weight(initiator, target, p.Node)
	}
	slices.SortFunc(peers, func(x, y Peer) int {
		if x.Down != y.Down {
			if x.Down {
				return 1
			}
			return -1
		}
		return cmp.Or(cmp.Compare(order(x), order(y)), cmp.Compare(x.Node, y.Node))
	})
	for _, p := range peers {
		var all []*portal
		for _, v := range p.Portals {
			all = append(all, &portal{Portal: v, address: v.Advertise})
		}
		nodes = append(nodes, a.reachable(a.offering(target, all), network))
	}
	return interleave(nodes, maxAddresses)
}

// interleave takes the first element of each list, then the second of each, and so on. The parameter most
// limits the length of the result.
func interleave(lists [][]login.Portal, most int) (out []login.Portal) {
	for i, more := 0, true; more && len(out) < most; i++ {
		more = false
		for _, l := range lists {
			if i < len(l) && len(out) < most {
				out, more = append(out, l[i]), true
			}
		}
	}
	return out
}

// weight orders the nodes for an initiator (rendezvous hashing).
func weight(initiator, target string, node uint32) uint64 {
	h := fnv.New64a()
	h.Write([]byte(initiator + "\x00" + target + "\x00" + strconv.Itoa(int(node))))
	return h.Sum64()
}

// ownFirst returns this node's portals, beginning with the one that the initiator has connected to.
func (a *authority) ownFirst() []*portal {
	own := slices.Clone(a.server.portals)
	slices.SortStableFunc(own, func(x, y *portal) int {
		if (x == a.portal) == (y == a.portal) {
			return 0
		} else if x == a.portal {
			return -1
		}
		return 1
	})
	return own
}

// reachable selects the portals that an initiator connected to a.local can use:
//   - The address family must match, and only a loopback initiator gets loopback addresses.
//   - A wildcard portal is reported with the address that the initiator has just used.
//   - A portal advertised by host name is kept, for the initiator to resolve.
//   - If some portals lie within the given network, the others are omitted. The initiator is known to reach that
//     network, but might be unable to reach the node's other networks.
//   - A link-local address is reported without its zone, which names an interface of this machine. The
//     initiator must add its own zone, as open-iscsi does.
func (a *authority) reachable(all []*portal, network netip.Prefix) []login.Portal {
	var near, far []login.Portal
	here := a.local.Addr().Unmap().WithZone("")
	for _, p := range all {
		at, err := netip.ParseAddrPort(p.address)
		ip := at.Addr().Unmap().WithZone("")
		switch {
		case err != nil:
			far = append(far, login.Portal{Address: p.address, Group: p.TPGT})
			continue
		case ip.IsUnspecified() && here.IsValid():
			if ip.Is4() && !here.Is4() { // [::] accepts both address families
				continue
			}
			ip = here
		case ip.Is4() != here.Is4() || ip.IsLoopback() != here.IsLoopback() || ip.IsLinkLocalUnicast() && ip != here:
			continue
		}
		found := login.Portal{Address: netip.AddrPortFrom(ip, at.Port()).String(), Group: p.TPGT}
		if far = append(far, found); network.Contains(ip) {
			near = append(near, found)
		}
	}
	if len(near) > 0 {
		far = near
	}
	return slices.CompactFunc(far, func(x, y login.Portal) bool { return x == y })
}

// networkOf returns the network of the interface that has the local address ip. If that is unknown, it
// returns the zero prefix, which contains no address.
func (s *Server) networkOf(ip netip.Addr) netip.Prefix {
	all, err := net.InterfaceAddrs()
	if err != nil {
		s.noNetworks.Do(func() {
			s.log.Warn("cannot list this machine's networks, so hosts may be given portals that they cannot reach", "err", err,
				"hint", "under systemd, RestrictAddressFamilies= must include AF_NETLINK")
		})
		return netip.Prefix{}
	}
	for _, a := range all {
		n, ok := a.(*net.IPNet)
		if !ok {
			continue
		}
		at, _ := netip.AddrFromSlice(n.IP)
		bits, _ := n.Mask.Size()
		if p := netip.PrefixFrom(at.Unmap(), bits); p.Contains(ip) {
			return p.Masked()
		}
	}
	return netip.Prefix{}
}
