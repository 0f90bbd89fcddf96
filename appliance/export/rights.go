package export

import (
	"slices"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/layout"
	"petal/placement"
	"petal/target"
	"petal/target/lun"
)

// rights translates the access rules of a target for package target, which knows neither groups of initiators
// nor nodes. It fails if a secret cannot be decrypted.
func (e *Exporter) rights(x *exportedTarget) (target.Target, error) {
	t := x.target
	chap, err := e.node.Targets.DecryptCHAP(t.Name, t.CHAP)
	if err != nil {
		return target.Target{}, err
	}
	unfinished := len(t.LUNs) == 0 && t.OpenToAll(exports.LUN{}) // a session would outlast the CHAP accounts that such a target may get next
	out := target.Target{Device: x.device, ACL: e.state.Initiators(t.ACL...), Closed: len(t.ACL) > 0 || unfinished, Subnets: t.Subnets, CHAP: chapOf(chap),
		Offered: func(tag uint16) bool { return offeredAt(t, tag) }}
	for _, u := range t.Users {
		if chap, err = e.node.Targets.DecryptCHAPUser(t.Name, u); err != nil {
			return target.Target{}, err
		}
		out.Users = append(out.Users, target.User{Name: u.Who, Initiators: e.state.Initiators(u.Who), CHAP: chapOf(chap)})
	}
	return out, nil
}

// masks returns the initiators that may see each masked LUN of a target.
func masks(s *meta.State, t *exports.Target) lun.Masks {
	out := lun.Masks{}
	for _, l := range t.LUNs {
		if len(l.Mask) > 0 {
			out[l.Number] = s.Initiators(l.Mask...)
		}
	}
	return out
}

// offeredAt reports whether hosts can log in to a target at the portal group with the given tag.
func offeredAt(t *exports.Target, tag uint16) bool {
	return t.Offered(placement.NodeID(tag&maxNodeID), GroupOf(tag))
}

// offered returns the ports that offer this target. It leaves out port groups that have no such port, and
// does not modify its argument.
func (x *exportedTarget) offered(all *lun.Ports) *lun.Ports {
	if len(x.target.Nodes)+len(x.target.PortalGroups) == 0 {
		return all // an unrestricted target needs no copy
	}
	out := *all
	out.Groups = nil
	for _, g := range all.Groups {
		g.Ports = slices.DeleteFunc(slices.Clone(g.Ports), func(tag uint16) bool { return !offeredAt(x.target, tag) })
		if len(g.Ports) > 0 {
			out.Groups = append(out.Groups, g)
		}
	}
	return &out
}

// PortalsOf returns the addresses, at all nodes, at which a target is offered.
func PortalsOf(s *meta.State, t *exports.Target) []string {
	out := []string{}
	for _, member := range s.Nodes() {
		for _, p := range member.Portals {
			if address, group, ok := parseAnnounced(p); ok && member.Kind == layout.Data && t.Offered(member.ID, group) {
				out = append(out, address)
			}
		}
	}
	return out
}

func chapOf(a grant.Account) target.CHAP {
	return target.CHAP{User: a.User, Secret: a.Secret, MutualUser: a.MutualUser, MutualSecret: a.MutualSecret}
}
