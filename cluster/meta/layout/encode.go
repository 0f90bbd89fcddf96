package layout

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/placement"
)

// Encode writes this part of the state to its fields of p. Equal states give equal messages.
func (s *Layout) Encode(p *metapb.State) {
	p.Name, p.TimesPermille, p.NextNode, p.NextGmap = s.name, s.times, uint32(s.nextNode), s.nextGMap
	p.ClusterId = s.clusterID[:]
	p.NextTimesPermille, p.FormerTimesPermille, p.TimesStep = uint32(s.scale.next), uint32(s.scale.former), s.scale.step
	p.Encrypted = s.encrypted
	p.HardDiskClasses, p.DefaultClass = s.hardDiskClasses, s.defaultClass
	p.CaCertificate, p.EncryptedCaKey = s.caCert, s.caKey
	p.Conf, p.Trust, p.NoRebalance, p.Rebalancing = s.conf.encode(), s.trust.encode(), s.noRebalance, s.rebalancing
	for _, id := range slices.Sorted(maps.Keys(s.former)) {
		p.Former = append(p.Former, &metapb.Former{Id: uint32(id), Name: s.former[id]})
	}
	p.Nodes = conv.Map(s.Nodes(), (*Node).encode)
	for _, g := range s.GMaps() {
		m := &metapb.GMap{Id: g.ID, Scheme: g.Scheme.String(), Copies: uint32(g.Copies), Ring: conv.EncodeNodes(g.Ring), Home: uint32(g.Home)}
		if g.Classes != (placement.Classes{}) {
			m.Classes = EncodeClasses(g.Classes)
		}
		if g.Uniform {
			m.Links = uint32(g.NumLinks)
		} else {
			for _, at := range g.Table {
				m.Table = binary.LittleEndian.AppendUint16(m.Table, at)
			}
		}
		p.Gmaps = append(p.Gmaps, m)
	}
	for id, l := range s.links.All() {
		link := &metapb.Link{Gmap: id.GMap, Position: id.Position, Ver: l.Ver, InSync: uint32(l.InSync), Head: uint32(l.Head), Filling: uint32(l.Filling),
			Fenced: uint32(l.Fenced), Confirmed: uint32(l.Confirmed), Blank: uint32(l.Blank), Coming: uint32(l.Coming),
			Leaving: uint32(l.Leaving), ChangedMs: conv.Millis(l.Changed), DegradedMs: conv.Millis(l.Degraded)}
		if !s.hasInitialMembers(l) {
			for m, node := range l.Nodes {
				link.Members = append(link.Members, &metapb.LinkMember{Node: uint32(node), Brick: l.Bricks[m]})
			}
		}
		p.Links = append(p.Links, link)
	}
	for _, k := range slices.Sorted(maps.Keys(s.tokens)) {
		t := s.tokens[k]
		p.Tokens = append(p.Tokens, &metapb.Token{Hash: bytes.Clone(t.Hash[:]), CreatedMs: conv.Millis(t.Created),
			ExpiresMs: conv.Millis(t.Expires), UsesLeft: t.UsesLeft, UsedBy: t.UsedBy})
	}
	s.encodeShards(p)
	s.encodeScrubs(p)
	s.encodeKept(p)
}

// Decode is the inverse of Encode. It fills a part that is still empty.
func (n Edit) Decode(p *metapb.State) error {
	var err error
	if n.clusterID, err = uuid.Decode(p.ClusterId, "cluster id"); err != nil {
		return err
	}
	n.name, n.times, n.nextNode, n.nextGMap = p.Name, p.TimesPermille, placement.NodeID(p.NextNode), p.NextGmap
	n.scale = scaleChange{times.Permille(p.NextTimesPermille), times.Permille(p.FormerTimesPermille), p.TimesStep}
	n.encrypted = p.Encrypted
	n.hardDiskClasses, n.defaultClass = p.HardDiskClasses, p.DefaultClass
	n.caCert, n.caKey, n.conf = p.CaCertificate, p.EncryptedCaKey, confOf(p.Conf)
	for _, f := range p.Former {
		n.former[placement.NodeID(f.Id)] = f.Name
	}
	n.trust, n.noRebalance, n.rebalancing = trustOf(p.Trust), p.NoRebalance, p.Rebalancing
	for _, v := range p.Nodes {
		node, err := nodeOf(v)
		if err != nil {
			return err
		}
		n.nodes[node.ID] = node
	}
	for _, g := range p.Gmaps {
		if err := n.decodeGMap(g); err != nil {
			return err
		}
	}
	for _, l := range p.Links {
		if err := n.decodeLink(l); err != nil {
			return err
		}
	}
	for _, t := range p.Tokens {
		if len(t.Hash) != 32 {
			return fmt.Errorf("meta: the hash of a join token has an invalid length (%d bytes)", len(t.Hash))
		}
		n.tokens[string(t.Hash)] = Token{Hash: [32]byte(t.Hash), Created: conv.Time(t.CreatedMs), Expires: conv.Time(t.ExpiresMs),
			UsesLeft: t.UsesLeft, UsedBy: t.UsedBy}
	}
	return errors.Join(n.decodeShards(p), n.decodeScrubs(p), n.decodeKept(p))
}

// encode stores brick 0 in fields of the node itself, where the releases with one brick for each node have put it.
func (v *Node) encode() *metapb.Node {
	first := v.firstBrick()
	return &metapb.Node{Id: uint32(v.ID), Name: v.Name, Incarnation: v.Incarnation, Site: v.Site, Kind: metapb.NodeKind(v.Kind),
		Addresses: v.Addresses, Portals: v.Portals, Hosts: v.Hosts, Release: v.Release, JoinedMs: conv.Millis(v.Joined), DownSinceMs: conv.Millis(v.Down),
		Leaving: v.Leaving, Draining: v.Draining, Maintenance: v.Maintenance, Generation: v.Generation, Evicting: v.Evicting,
		NoFirst: v.NoFirst, BricksFollow: v.BricksFollow, Numbered: v.numbered, Further: conv.Map(v.further(), Brick.encode),

		Bricks: uuid.EncodeAll(v.startIDs), BrickPath: first.Path, Confirmed: first.Confirmed, FailedMs: conv.Millis(first.Failed),
		FullPercent: uint32(first.Full), BrickBytes: first.Capacity, FirstExact: first.Exact, FirstDraining: first.Draining,
		FirstEncrypted: first.Encrypted, FirstLocked: first.Locked, FirstJournalFailed: first.JournalFailed, FirstNoSpace: first.NoSpace,
		FirstClass: string(first.Class), FirstConfiguredClass: first.ConfiguredClass, FirstSequence: first.Sequence}
}

func nodeOf(p *metapb.Node) (*Node, error) {
	v := &Node{ID: placement.NodeID(p.Id), Name: p.Name, Incarnation: p.Incarnation, Site: p.Site, Kind: kindOf(p.Kind),
		Addresses: p.Addresses, Portals: p.Portals, Hosts: p.Hosts, Release: max(p.Release, 1), Joined: conv.Time(p.JoinedMs), Down: conv.Time(p.DownSinceMs),
		Leaving: p.Leaving, Draining: p.Draining, Maintenance: p.Maintenance, Generation: p.Generation, Evicting: p.Evicting,
		NoFirst: p.NoFirst, BricksFollow: p.BricksFollow, numbered: p.Numbered}
	ids, err := uuid.DecodeAll(p.Bricks, "brick id")
	if err != nil {
		return nil, err
	}
	v.setFirstBrick(Brick{Path: p.BrickPath, Confirmed: p.Confirmed, Failed: conv.Time(p.FailedMs), Full: int(p.FullPercent), Capacity: p.BrickBytes,
		Exact: p.FirstExact, Draining: p.FirstDraining, Encrypted: p.FirstEncrypted, Locked: p.FirstLocked, JournalFailed: p.FirstJournalFailed,
		Class: placement.Class(p.FirstClass), ConfiguredClass: p.FirstConfiguredClass, Sequence: p.FirstSequence, NoSpace: p.FirstNoSpace}, ids)
	further, err := conv.TryMap(p.Further, brickOf)
	v.bricks = append(v.bricks, further...)
	return v, err
}

// decodeGMap also accepts the format of single-node versions, which has no table because the ring has one
// node.
func (n Edit) decodeGMap(g *metapb.GMap) error {
	if len(g.Table)%2 != 0 || len(g.Table) > 2*placement.Buckets {
		return fmt.Errorf("meta: the table of placement map %d has an invalid length (%d bytes)", g.Id, len(g.Table))
	}
	table := make([]uint16, 0, placement.Buckets)
	for at := 0; at < len(g.Table); at += 2 {
		table = append(table, binary.LittleEndian.Uint16(g.Table[at:]))
	}
	if len(table) == 0 && len(g.Ring) == 1 {
		table = table[:placement.Buckets]
	}
	scheme, err := placement.ParseScheme(g.Scheme)
	if err != nil {
		return err
	}
	var m *placement.GMap
	switch {
	case g.Home != 0:
		m, err = placement.RestoreAtHome(g.Id, scheme, conv.DecodeNodes(g.Ring), int(g.Links), placement.NodeID(g.Home))
	case g.Links == 0:
		m, err = placement.Restore(g.Id, scheme, conv.DecodeNodes(g.Ring), table)
	default:
		m, err = placement.RestoreUniform(g.Id, scheme, conv.DecodeNodes(g.Ring), int(g.Links))
	}
	if err != nil {
		return err
	}
	m.Classes = DecodeClasses(g.Classes)
	n.gmaps[g.Id] = m
	n.nextGMap = max(n.nextGMap, g.Id+1)
	return nil
}

func (n Edit) decodeLink(p *metapb.Link) error {
	id := LinkID(p.Gmap, p.Position)
	l := n.LinkInfo(id) // the initial configuration
	if len(p.Members) > 0 && l.Ver != 0 {
		var err error
		if l.Nodes, err = slotsOf(p.Members); err != nil {
			return fmt.Errorf("meta: %s: %w", LinkThing(id), err)
		}
		for m, member := range p.Members {
			l.Bricks[m] = member.Brick
		}
		l.Slots = 0
		for m := range l.Members() {
			l.Slots = l.Slots.With(m)
		}
	}
	sets := p.InSync | p.Filling | p.Fenced | p.Confirmed | p.Blank | p.Coming | p.Leaving
	if !l.Has(p.Head) || p.Ver == 0 || p.InSync>>p.Head&1 == 0 || sets&^uint32(l.Slots) != 0 {
		return fmt.Errorf("meta: %s is inconsistent: version %d, members %v, in sync %#x, head %d", LinkThing(id), p.Ver, l.Nodes, p.InSync, p.Head)
	}
	l.Ver, l.InSync, l.Head, l.Blank = p.Ver, placement.Members(p.InSync), placement.Member(p.Head), placement.Members(p.Blank)
	l.Filling, l.Fenced, l.Confirmed = placement.Members(p.Filling), placement.Members(p.Fenced), placement.Members(p.Confirmed)
	l.Coming, l.Leaving = placement.Members(p.Coming), placement.Members(p.Leaving)
	l.Changed, l.Degraded = conv.Time(p.ChangedMs), conv.Time(p.DegradedMs)
	n.links.Set(id, &l)
	return nil
}

// slotsOf decodes the members of a link. A brick can have at most one slot, and a node can have at most two. The
// last slot must not be empty.
func slotsOf(p []*metapb.LinkMember) ([]placement.NodeID, error) {
	if len(p) > placement.MaxSlots || p[len(p)-1].Node == 0 {
		return nil, fmt.Errorf("the list of members is too long (%d slots) or ends with an empty slot", len(p))
	}
	out := make([]placement.NodeID, len(p))
	for i, m := range p {
		same := slices.DeleteFunc(slices.Clone(p[:i]), func(o *metapb.LinkMember) bool { return o.Node != m.Node })
		if m.Node != 0 && (len(same) > 1 || len(same) > 0 && same[0].Brick == m.Brick) {
			return nil, fmt.Errorf("node %d is listed twice with brick %d, or with three bricks", m.Node, m.Brick)
		}
		out[i] = placement.NodeID(m.Node)
	}
	return out, nil
}

func (c *Conf) encode() *metapb.Conf {
	return &metapb.Conf{Voters: wide(c.Voters), Learners: wide(c.Learners), VotersOutgoing: wide(c.Outgoing),
		LearnersNext: wide(c.LearnersNext), AutoLeave: c.AutoLeave}
}

func confOf(p *metapb.Conf) Conf {
	return Conf{Voters: narrow(p.GetVoters()), Learners: narrow(p.GetLearners()), Outgoing: narrow(p.GetVotersOutgoing()),
		LearnersNext: narrow(p.GetLearnersNext()), AutoLeave: p.GetAutoLeave()}
}

func wide(ids []placement.NodeID) []uint64 { return conv.Numbers[uint64](ids) }

func narrow(ids []uint64) []placement.NodeID { return conv.Numbers[placement.NodeID](ids) }
