package access

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"math/bits"
	"net"
	"net/netip"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/appliance/hostscript"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
)

// HostScript returns the script of a host. It reveals only the accounts of the host's own group, and never the default
// account of a target, which other hosts share.
func (a hosts) HostScript(ctx context.Context, name string, portals []string) (api.HostScript, error) {
	h, err := a.Host(ctx, name)
	if err != nil {
		return api.HostScript{}, err
	}
	state := a.node.State()
	choice := portalChoice{host: h, wanted: portals, addresses: a.addressesOf(ctx, h)}
	if err := choice.check(state); err != nil {
		return api.HostScript{}, err
	}
	in := hostscript.Host{Name: h.Name, System: h.System, Initiators: h.Initiators, Wait: a.node.Times().Longest().HostTimeout()}
	for _, x := range state.LUNsOfHost(h.Name) {
		d := state.DiskByID(x.Disk)
		if n := len(in.Targets); n == 0 || in.Targets[n-1].Name != x.Target.Name {
			t, err := a.scriptTarget(ctx, choice, x.Target, choice.portals(state, x.Target, state.HomeOf(d)))
			if err != nil {
				return api.HostScript{}, err
			}
			in.Targets = append(in.Targets, t)
		}
		t := &in.Targets[len(in.Targets)-1]
		t.Disks = append(t.Disks, hostscript.Disk{Name: d.Name, WWID: WWID(d.ID)})
	}
	script, err := hostscript.Write(in)
	if err != nil {
		return api.HostScript{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("host %q: %v", h.Name, err), Advice: renewAdvice(h.Name)}
	}
	for _, problem := range slices.Concat(accountProblems(state, h), diskProblems(state, h)) {
		api.Warn(ctx, problem)
	}
	if h.System == api.Windows && state.Discovery().Enabled() {
		api.Warn(ctx, "discovery needs CHAP, and the script lacks that account: first add the portals on the host with New-IscsiTargetPortal")
	}
	out := api.HostScript{FileName: script.FileName, Run: script.Run, Text: script.Text, Secrets: map[string]string{}}
	for _, t := range in.Targets {
		if t.Secret != "" {
			out.Secrets[t.Name] = t.Secret
		}
	}
	return out, nil
}

func renewAdvice(host string) string {
	return fmt.Sprintf("`petal host set %s --renew-chap` creates a suitable secret", host)
}

func (a hosts) scriptTarget(ctx context.Context, c portalChoice, t *exports.Target, portals []string) (hostscript.Target, error) {
	if len(portals) == 0 {
		return hostscript.Target{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("target %q: none of the portals offers it", t.Name),
			Advice: fmt.Sprintf("`petal target offer %s` shows where it is offered", t.Name)}
	}
	account, err := a.node.Targets.DecryptCHAPUser(t.Name, t.Account(c.host.Name))
	if c.host.System == api.Windows && len(account.Secret) > cluster.HostSecretLength {
		api.Warn(ctx, fmt.Sprintf("the CHAP secret at %s is too long for Windows; %s", t.Name, renewAdvice(c.host.Name)))
	}
	if account.MutualUser != "" {
		api.Warn(ctx, fmt.Sprintf("the host's account at %s has mutual CHAP, which the script does not set up: "+
			"the host verifies the target only at logins for which you have configured that yourself", t.Name))
	}
	out := hostscript.Target{Name: t.Name, User: account.User, Secret: account.Secret, Portals: portals}
	for _, initiator := range c.host.Initiators { // the administrator may have given the machines another account than the script has
		for _, u := range a.node.State().AccountsOf(t, initiator) {
			out.MutualUser = cmp.Or(account.MutualUser, out.MutualUser, u.MutualUser)
		}
	}
	return out, apierr.From(err)
}

// addressesOf returns the addresses from which a host's initiators are connected or have recently connected, sorted.
func (a hosts) addressesOf(ctx context.Context, h api.Host) (out []netip.Addr) {
	for _, p := range h.Paths {
		if at, err := netip.ParseAddrPort(p.Remote); err == nil {
			out = append(out, at.Addr().Unmap())
		}
	}
	attempts, _ := a.allAttempts(ctx)
	for _, x := range attempts {
		if at, err := netip.ParseAddr(x.Address); err == nil && slices.Contains(h.Initiators, x.Initiator) {
			out = append(out, at.Unmap())
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// portalChoice chooses the portals of a host's script. The scripts name portals instead of discovering them, because
// discovery would also configure the host for every other target that is open to it.
type portalChoice struct {
	host      api.Host
	wanted    []string     // portals that the request names, as ADDRESS or ADDRESS:PORT; empty if petal chooses
	addresses []netip.Addr // of the host, as far as they are known
}

// maxPaths is the number of portals that petal chooses for a target, as in discovery.
const maxPaths = 4

func isPortal(typed, portal string) bool {
	address, _, _ := net.SplitHostPort(portal)
	typed = strings.TrimSpace(typed)
	return strings.EqualFold(typed, portal) || strings.EqualFold(strings.Trim(typed, "[]"), address)
}

// Check returns an error if the request names a portal that no node has.
func (c portalChoice) check(s *meta.State) error {
	all := export.PortalsOf(s, &exports.Target{})
	for _, typed := range c.wanted {
		if !slices.ContainsFunc(all, func(p string) bool { return isPortal(typed, p) }) {
			return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("portal %q: not found", typed),
				Advice: "the portals are " + phrase.And(phrase.First(8, all))}
		}
	}
	return nil
}

// portals returns the portals for a target. Every node contributes one before any contributes a second. The order of the
// nodes keeps the paths that the host has, and otherwise spreads the hosts over the nodes.
func (c portalChoice) portals(s *meta.State, t *exports.Target, home placement.NodeID) []string {
	if len(c.wanted) > 0 {
		return slices.DeleteFunc(export.PortalsOf(s, t), func(p string) bool {
			return !slices.ContainsFunc(c.wanted, func(typed string) bool { return isPortal(typed, p) })
		})
	}
	rank := func(n *layout.Node) int {
		switch {
		case n.Draining || n.Leaving:
			return 3
		case n.ID == home:
			return 0
		case slices.ContainsFunc(c.host.Paths, func(p api.HostPath) bool { return p.Target == t.Name && p.Node == n.Name }):
			return 1
		}
		return 2
	}
	hash := func(n *layout.Node) uint32 { return crc32.ChecksumIEEE(fmt.Appendf(nil, "%d %s", n.ID, c.host.Name)) }
	var byNode [][]string
	for _, n := range slices.SortedFunc(slices.Values(s.DataNodes()), func(x, y *layout.Node) int {
		return cmp.Or(rank(x)-rank(y), cmp.Compare(hash(x), hash(y)))
	}) {
		byNode = append(byNode, nearest(portalsAt(s, t, n), c.addresses))
	}
	var out []string
	for round := range maxPaths {
		for _, list := range byNode {
			if round < len(list) && len(out) < maxPaths {
				out = append(out, list[round])
			}
		}
	}
	slices.Sort(out)
	return out
}

// portalsAt returns the portals at which one node offers a target.
func portalsAt(s *meta.State, t *exports.Target, n *layout.Node) []string {
	if len(t.Nodes) > 0 && !slices.Contains(t.Nodes, n.ID) {
		return nil
	}
	return export.PortalsOf(s, &exports.Target{Nodes: []placement.NodeID{n.ID}, PortalGroups: t.PortalGroups})
}

// nearest selects the portals of one node that a host is likely to reach: the nearest to each of its addresses. If no
// address is known, it selects all but the local ones.
func nearest(portals []string, addresses []netip.Addr) (out []string) {
	for _, from := range addresses {
		if len(portals) > 0 {
			out = append(out, slices.MaxFunc(portals, func(x, y string) int { return commonBits(x, from) - commonBits(y, from) }))
		}
	}
	if len(addresses) == 0 {
		out = slices.DeleteFunc(slices.Clone(portals), func(p string) bool {
			at, err := netip.ParseAddrPort(p)
			return err == nil && !at.Addr().IsGlobalUnicast()
		})
	}
	if len(out) == 0 {
		return portals
	}
	return slices.DeleteFunc(slices.Clone(portals), func(p string) bool { return !slices.Contains(out, p) })
}

// commonBits returns the length of the prefix that a portal shares with an address. It is negative if the address cannot
// reach the portal, and 0 for a portal that has a host name.
func commonBits(portal string, from netip.Addr) (n int) {
	at, err := netip.ParseAddrPort(portal)
	if err != nil {
		return 0
	}
	to := at.Addr()
	if to.Is4() != from.Is4() || to.IsLoopback() && !from.IsLoopback() {
		return -1
	}
	x, y := to.AsSlice(), from.AsSlice()
	for i := range x {
		if n += bits.LeadingZeros8(x[i] ^ y[i]); x[i] != y[i] {
			break
		}
	}
	return n
}
