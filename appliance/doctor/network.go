package doctor

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"petal/appliance/config"
	"petal/appliance/export"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/peer"
)

// lossTolerance is the number of lost packets in a probe that is not reported, about 1 %.
const lossTolerance = 2

// checkOwnPorts checks that the node can listen on its addresses, and that hosts can use one of them.
func (r *report) checkOwnPorts(m Machine) {
	free := advice("`ss -tlnp` shows which program uses the port, and `ip address` shows the machine's addresses; then correct petal.toml")
	for _, p := range m.Portals {
		if p.Error != "" {
			r.add(portTaken, free, "it cannot listen on %s: %s", p.Listen, p.Error)
		}
	}
	conf := m.Config
	addresses := []string{conf.Cluster.Listen, conf.Admin.Listen, conf.Admin.Metrics}
	for _, p := range conf.Portals {
		addresses = append(addresses, p.Listen)
	}
	for _, addr := range addresses {
		if m.Running || addr == "" {
			continue
		}
		if l, err := net.Listen("tcp", addr); err == nil {
			l.Close()
		} else if !errors.Is(err, syscall.EACCES) { // this user may lack the right to use ports below 1024, which the service has
			r.add(portTaken, free, "it cannot listen on %s: %v", addr, errors.Unwrap(err))
		}
	}
	if len(conf.Portals) > 0 && !slices.ContainsFunc(conf.Portals, func(p config.Portal) bool { return !onLoopback(p.Listen) }) {
		r.add(portalOnLoopback, advice("restrict the targets, then set portal.listen in petal.toml and run `systemctl reload petal`"),
			"its portal listens only on %s, so no other machine can use its disks", conf.Portals[0].Listen)
	}
}

func onLoopback(addr string) bool {
	a, err := netip.ParseAddrPort(addr)
	return err == nil && a.Addr().IsLoopback()
}

const openFirewall = "open the port on that machine with `ufw allow Petal` or `firewall-cmd --permanent --add-service=petal`, and check the route"

// checkPath probes the network to another node.
func (r *report) checkPath(ctx context.Context, other *layout.Node) {
	if len(other.Addresses) == 0 || !change.Checkups.In(other.Release) {
		return
	}
	addr := other.Addresses[0]
	if path, err := peer.Probe(ctx, addr); err != nil {
		r.add(portUnreachable, advice("start that node if it is stopped; otherwise "+openFirewall),
			"it cannot connect to node %s at %s: %s", other.Name, addr, cause(err))
	} else {
		r.judgePath(other.Name, path)
	}
}

func (r *report) judgePath(other string, p peer.Path) {
	const headerOptions = 40 // bytes by which TCP options can reduce a packet's data
	switch {
	case p.Blocked:
		r.add(mtuBlocked, advice("raise the MTU of the switches between the two nodes, or lower the MTU of both nodes: `ip link set DEVICE mtu 1500`"),
			"small packets reach node %s, but packets with %d bytes of data do not", other, p.Packet)
	case p.Lost > lossTolerance:
		r.add(packetLoss, advice("check the cables and the switch ports; `ip -s link` shows the errors of each interface"),
			"%d of %d packets to node %s were lost, which delays the I/O of hosts", p.Lost, p.Sent, other)
	case p.Packet+headerOptions < p.LocalPacket:
		r.add(mtuDiffers, advice("give both machines the same MTU; `ip link` shows it"),
			"it can send packets with %d bytes of data, but node %s accepts only %d", p.LocalPacket, other, p.Packet)
	}
}

// checkPortalsOf connects to the portals of another node, as a host would. It skips networks to which this machine has no
// route, because the nodes need not be in the hosts' network.
func (r *report) checkPortalsOf(ctx context.Context, other *layout.Node) {
	for _, addr := range export.Addresses(other) {
		if a, err := netip.ParseAddrPort(addr); err != nil || a.Addr().IsLoopback() || a.Addr().IsUnspecified() || !other.Down.IsZero() || other.Maintenance {
			continue
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		if err == nil {
			conn.Close()
		} else if !errors.Is(err, syscall.ENETUNREACH) {
			r.add(portUnreachable, advice("if hosts cannot connect either, "+openFirewall),
				"it cannot connect to the portal %s of node %s: %s", addr, other.Name, cause(err))
			return // this attempt may have used up the time limit, leaving none for the next portal
		}
	}
}

// cause returns the reason for which a connection failed, without the addresses.
func cause(err error) string {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	return "no answer"
}
