package lun

import (
	"maps"
	"slices"
	"strings"
	"time"

	"petal/target/scsi"
)

// Ports describes the target ports of all nodes. An initiator must see the same access states on all its
// paths. The states therefore depend only on the initiator's name, which is the only thing that its paths
// have in common. A Ports is never modified.
type Ports struct {
	Local      uint16        // the group of this node
	Groups     []Group       // the groups of all nodes, in ascending order
	Transition time.Duration // the longest time that a failover takes; reported in seconds, at most 255
	// Homes maps a LUN to the group whose node serves it fastest. Only that group is active/optimized for the LUN,
	// unless the group is missing, is down or steps back.
	Homes map[uint16]uint16
}

// Group is the target port group of one node.
type Group struct {
	ID        uint16
	Ports     []uint16 // relative target port identifiers
	Down      bool     // the node is unavailable
	StepsBack bool     // hosts should use other groups if there are any
	// Hosts lists the names of the initiators that are near the node. A name that ends with * matches every
	// name with that prefix.
	Hosts []string
}

// Equal reports whether p and o describe the same ports. o may be nil.
func (p *Ports) Equal(o *Ports) bool {
	return o != nil && p.Local == o.Local && p.Transition == o.Transition && maps.Equal(p.Homes, o.Homes) &&
		slices.EqualFunc(p.Groups, o.Groups, func(x, y Group) bool {
			return x.ID == y.ID && x.Down == y.Down && x.StepsBack == y.StepsBack && slices.Equal(x.Ports, y.Ports) && slices.Equal(x.Hosts, y.Hosts)
		})
}

// home returns the group that hosts should use for a LUN, or 0 if the LUN has no usable home. p may be nil.
func (p *Ports) home(lun uint16) uint16 {
	if p == nil || !slices.ContainsFunc(p.Groups, func(g Group) bool { return g.ID == p.Homes[lun] && !g.Down && !g.StepsBack }) {
		return 0
	}
	return p.Homes[lun]
}

// Home returns the group that is the home of the LUNs which an initiator sees, and whether it is this node's group.
// LUNs without a usable home are ignored. The result is 0 if no LUN has a home, or if the homes differ.
func (d *Device) Home(initiator string) (group uint16, local bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.ports.Load()
	if p == nil {
		return 0, false
	}
	for lun := range p.Homes {
		if home := p.home(lun); home != 0 && d.masks.show(initiator, lun) {
			if group != 0 && group != home {
				return 0, false
			}
			group = home
		}
	}
	return group, group != 0 && group == p.Local
}

// These are the ranks of a group for an initiator, best first.
const (
	rankNear = iota
	rankFar
	rankNearStepsBack
	rankFarStepsBack
	rankDown
)

func (g *Group) rank(initiator string) int {
	near := slices.ContainsFunc(g.Hosts, func(h string) bool {
		prefix, wild := strings.CutSuffix(h, "*")
		return h == initiator || wild && strings.HasPrefix(initiator, prefix)
	})
	switch {
	case g.Down:
		return rankDown
	case g.StepsBack && near:
		return rankNearStepsBack
	case g.StepsBack:
		return rankFarStepsBack
	case near:
		return rankNear
	}
	return rankFar
}

// seenBy returns the groups as they are reported to a nexus for a LUN. The LUN's home, or else the groups with the
// best rank, are active/optimized. The other groups that are up are active/non-optimized.
//
// If another node has redirected the session here, the initiator still associates the path with the group of that
// original node. It would fail all commands on the path if that group were reported as unavailable. seenBy
// therefore reports the original node's group with the state of this node's group.
func (p *Ports) seenBy(n *NexusConfig, lun uint16) []scsi.PortGroup {
	if p == nil {
		return []scsi.PortGroup{{State: scsi.ALUAActiveOptimized, Group: p.groupOf(n), Ports: []uint16{n.TargetPort}}}
	}
	best, home := rankDown, p.home(lun)
	for _, g := range p.Groups {
		best = min(best, g.rank(n.Initiator))
	}
	var out []scsi.PortGroup
	origin := scsi.PortGroup{Group: n.Origin, Ports: []uint16{n.TargetPort}}
	for _, g := range p.Groups {
		seen := scsi.PortGroup{State: scsi.ALUAActiveNonOptimized, Group: g.ID, Ports: g.Ports}
		if g.Down {
			seen.State = scsi.ALUAUnavailable
		} else if home != 0 && g.ID == home || home == 0 && g.rank(n.Initiator) == best {
			seen.State = scsi.ALUAActiveOptimized
		}
		if g.ID == p.Local {
			origin.State = seen.State
		}
		out = append(out, seen)
	}
	if n.Origin == 0 {
		return out
	}
	at, there := slices.BinarySearchFunc(out, n.Origin, func(g scsi.PortGroup, id uint16) int { return int(g.Group) - int(id) })
	if !there { // the original node has left the cluster
		return slices.Insert(out, at, origin)
	}
	out[at].State = origin.State
	return out
}

// groupOf returns the group of a nexus' target port. p may be nil.
func (p *Ports) groupOf(n *NexusConfig) uint16 {
	switch {
	case n.Origin != 0:
		return n.Origin
	case p == nil:
		return 1
	}
	return p.Local
}

// differ reports whether p and o report different groups to a nexus for a LUN. Either may be nil.
func (p *Ports) differ(o *Ports, n *NexusConfig, lun uint16) bool {
	return p != o && !slices.EqualFunc(p.seenBy(n, lun), o.seenBy(n, lun), scsi.PortGroup.Equal)
}

// transitionSeconds returns the implicit transition time, or 0 if there is none. p may be nil.
func (p *Ports) transitionSeconds() uint8 {
	if p == nil {
		return 0
	}
	return uint8(min((p.Transition+time.Second-1)/time.Second, 255))
}

// SetPorts sets the target port groups of all nodes, for REPORT TARGET PORT GROUPS. Each nexus whose view
// changes gets the unit attention ASYMMETRIC ACCESS STATE CHANGED; a lost nexus gets it when it returns.
// Until SetPorts is called, a nexus sees only group 1, which contains only its own port.
func (d *Device) SetPorts(p *Ports) {
	d.mu.Lock()
	defer d.mu.Unlock()
	old := d.ports.Swap(p)
	for n := range d.nexuses {
		for lun, path := range *n.paths.Load() {
			if p.differ(old, &n.cfg, lun) {
				path.attention.establish(attentionALUAChanged)
			}
		}
	}
}

// portGroups returns the target port groups, and the number of the group that the path uses.
func (at *path) portGroups() (own uint16, groups []scsi.PortGroup) {
	p, n := at.nexus.device.ports.Load(), &at.nexus.cfg
	return p.groupOf(n), p.seenBy(n, at.number)
}
