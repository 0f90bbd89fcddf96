package exports

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"

	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// Encode writes this part of the state to its fields of p. Equal states give equal messages.
func (s *Rules) Encode(p *metapb.State) {
	p.Discovery = s.discovery.encode()
	for _, t := range s.Targets() {
		tgt := &metapb.Target{Name: t.Name, Acl: t.ACL, Chap: t.CHAP.encode(), WithDisk: t.WithDisk}
		for _, l := range t.LUNs {
			tgt.Luns = append(tgt.Luns, &metapb.Lun{Number: uint32(l.Number), Disk: l.Disk[:], Mask: l.Mask})
		}
		t.encodeLimits(tgt)
		p.Targets = append(p.Targets, tgt)
	}
	for k, id := range s.retired.All() {
		p.Retired = append(p.Retired, &metapb.Retired{Target: k.target, Number: uint32(k.lun), Disk: bytes.Clone(id[:])})
	}
	for _, r := range s.remembered {
		p.Remembered = append(p.Remembered, &metapb.Retired{Target: r.Target, Number: uint32(r.LUN), Disk: bytes.Clone(r.disk[:])})
	}
	for _, g := range s.groups.All() {
		p.InitiatorGroups = append(p.InitiatorGroups, &metapb.InitiatorGroup{Name: g.Name, Initiators: g.Initiators, System: g.System,
			Secret: EncodeHostSecret(g.Secret.Encrypted, g.Secret.digests)})
	}
	for id, g := range s.guards.All() {
		p.Guards = append(p.Guards, g.Encode(id[:]))
	}
	for id, list := range s.former.All() {
		for _, x := range list {
			g := x.Guard.Encode(id[:])
			g.PresentName, g.Lun = x.Target, uint32(x.LUN)
			p.FormerExports = append(p.FormerExports, g)
		}
	}
}

// Decode is the inverse of Encode. It fills a part that is still empty.
func (n Edit) Decode(p *metapb.State) error {
	n.discovery = chapOf(p.Discovery)
	return errors.Join(n.decodeTargets(p), n.decodeGuards(p))
}

func (n Edit) decodeTargets(p *metapb.State) error {
	for _, g := range p.InitiatorGroups {
		secret, err := hostSecretOf(g.Secret)
		if err != nil {
			return err
		}
		n.groups.Set(g.Name, &InitiatorGroup{g.Name, g.Initiators, g.System, secret})
	}
	for _, t := range p.Targets {
		tgt := &Target{Name: t.Name, ACL: t.Acl, CHAP: chapOf(t.Chap), WithDisk: t.WithDisk}
		for _, l := range t.Luns {
			id, err := uuid.Decode(l.Disk, "disk id")
			if err != nil {
				return err
			}
			tgt.LUNs = append(tgt.LUNs, LUN{Number: uint16(l.Number), Disk: id, Mask: l.Mask})
		}
		if err := tgt.decodeLimits(t); err != nil {
			return err
		}
		n.setTarget(tgt)
	}
	for _, r := range p.Retired {
		id, err := uuid.Decode(r.Disk, "disk id")
		if err != nil {
			return err
		}
		n.retired.Set(retiredKey{r.Target, uint16(r.Number)}, id)
	}
	for _, r := range p.Remembered {
		id, err := uuid.Decode(r.Disk, "disk id")
		if err != nil {
			return err
		}
		if r.Number > MaxLUN {
			return fmt.Errorf("meta: LUN %d of target %q is invalid", r.Number, r.Target)
		}
		n.remembered = append(n.remembered, remembered{Export{r.Target, uint16(r.Number)}, id})
	}
	return nil
}

func (n Edit) decodeGuards(p *metapb.State) error {
	for _, g := range p.Guards {
		if err := n.storeGuard(g.Disk, g); err != nil {
			return err
		}
	}
	for _, x := range p.FormerExports {
		id, errID := uuid.Decode(x.Disk, "disk id")
		g, err := guardOf(x)
		if err := errors.Join(errID, err); err != nil {
			return err
		}
		n.former.Set(id, append(n.former.Get(id), FormerExport{Export{x.PresentName, uint16(x.Lun)}, g}))
	}
	return nil
}

func (t *Target) encodeLimits(p *metapb.Target) {
	for _, u := range t.Users {
		p.Users = append(p.Users, &metapb.ChapUser{Who: u.Who, Chap: u.encode()})
	}
	p.Subnets, p.Nodes = conv.Map(t.Subnets, netip.Prefix.String), conv.EncodeNodes(t.Nodes)
	p.PortalGroups = conv.Map(t.PortalGroups, func(g uint16) uint32 { return uint32(g) })
}

func (t *Target) decodeLimits(p *metapb.Target) (err error) {
	for _, u := range p.Users {
		t.Users = append(t.Users, CHAPUser{u.Who, chapOf(u.Chap)})
	}
	t.Nodes = conv.DecodeNodes(p.Nodes)
	if t.Subnets, err = subnetsOf(p.Subnets); err != nil {
		return err
	}
	t.PortalGroups, err = portalGroupsOf(p.PortalGroups)
	return err
}

func (c CHAP) encode() *metapb.Chap {
	if !c.Enabled() {
		return nil
	}
	return &metapb.Chap{User: c.User, EncryptedSecret: c.Secret, MutualUser: c.MutualUser, EncryptedMutualSecret: c.MutualSecret}
}

func chapOf(p *metapb.Chap) CHAP {
	return CHAP{User: p.GetUser(), Secret: p.GetEncryptedSecret(), MutualUser: p.GetMutualUser(), MutualSecret: p.GetEncryptedMutualSecret()}
}
