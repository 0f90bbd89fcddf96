package meta

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/placement"
)

func (s *State) encodeCluster(p *metapb.State) {
	p.Name, p.TimesPermille, p.NextNode, p.NextGmap, p.NextEvent = s.name, s.times, uint32(s.nextNode), s.nextGMap, s.nextEvent
	p.NextTimesPermille, p.FormerTimesPermille, p.TimesStep = uint32(s.scale.next), uint32(s.scale.former), s.scale.step
	p.Encrypted = s.encrypted
	p.HardDiskClasses = s.hardDiskClasses
	p.CaCertificate, p.EncryptedCaKey = s.caCert, s.caKey
	p.Conf, p.Trust, p.NoRebalance, p.Rebalancing = s.conf.encode(), s.trust.encode(), s.noRebalance, s.rebalancing
	for _, r := range s.recovered {
		p.Recovered = append(p.Recovered, &metapb.Recovered{Term: r.Term, Index: r.Index, UnixMs: toMs(r.Time)})
	}
	for _, id := range slices.Sorted(maps.Keys(s.former)) {
		p.Former = append(p.Former, &metapb.Former{Id: uint32(id), Name: s.former[id]})
	}
	for _, v := range s.Nodes() {
		node := &metapb.Node{Id: uint32(v.ID), Name: v.Name, Incarnation: v.Incarnation, Site: v.Site, Kind: metapb.NodeKind(v.Kind),
			Addresses: v.Addresses, Portals: v.Portals, Confirmed: v.Confirmed, Release: v.Release, DownSinceMs: toMs(v.Down),
			Leaving: v.Leaving, JoinedMs: toMs(v.Joined), FailedMs: toMs(v.Failed), FullPercent: uint32(v.Full),
			Draining: v.Draining, Maintenance: v.Maintenance, Bricks: encodeIDs(v.Bricks), Further: mapAll(v.Further, Brick.encode),
			BrickBytes: v.Capacity, BrickPath: v.BrickPath, FirstDraining: v.FirstDraining, Numbered: v.Numbered, Hosts: v.Hosts}
		node.Generation, node.Evicting = v.Generation, v.Evicting
		node.BricksFollow, node.NoFirst = v.BricksFollow, v.NoFirst
		node.FirstEncrypted, node.FirstLocked, node.FirstJournalFailed = v.FirstEncrypted, v.FirstLocked, v.FirstJournalFailed
		node.FirstClass, node.FirstConfiguredClass = string(v.FirstClass), v.FirstConfiguredClass
		p.Nodes = append(p.Nodes, node)
	}
	for _, g := range s.GMaps() {
		m := &metapb.GMap{Id: g.ID, Scheme: g.Scheme.String(), Copies: uint32(g.Copies), Ring: encodeNodes(g.Ring), Home: uint32(g.Home)}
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
	for id, l := range s.links.all() {
		link := &metapb.Link{Gmap: id.GMap, Position: id.Position, Ver: l.Ver, InSync: uint32(l.InSync), Head: uint32(l.Head), Filling: uint32(l.Filling),
			Fenced: uint32(l.Fenced), Confirmed: uint32(l.Confirmed), Blank: uint32(l.Blank), Coming: uint32(l.Coming),
			Leaving: uint32(l.Leaving), ChangedMs: toMs(l.Changed), DegradedMs: toMs(l.Degraded)}
		if !s.hasInitialMembers(l) {
			for m, node := range l.Nodes {
				link.Members = append(link.Members, &metapb.LinkMember{Node: uint32(node), Brick: l.Bricks[m]})
			}
		}
		p.Links = append(p.Links, link)
	}
	for _, id := range slices.Sorted(maps.Keys(s.sessions)) {
		v := s.sessions[id]
		p.Sessions = append(p.Sessions, &metapb.Session{Node: uint32(id), Session: v.ID, Floor: v.floor, Numbers: v.numbers})
	}
	for _, k := range slices.Sorted(maps.Keys(s.tokens)) {
		t := s.tokens[k]
		p.Tokens = append(p.Tokens, &metapb.Token{Hash: bytes.Clone(t.Hash[:]), CreatedMs: toMs(t.Created),
			ExpiresMs: toMs(t.Expires), UsesLeft: t.UsesLeft, UsedBy: t.UsedBy})
	}
	p.Access = mapAll(s.Access(), Access.Command)
	p.People, p.Destinations = s.people.encode(), mapAll(s.receivers, Destination.encode)
	p.Deliveries = mapAll(s.deliveries.values(), Delivery.encode)
	for _, e := range s.events {
		p.Events = append(p.Events, &metapb.Event{Number: e.Number, UnixMs: toMs(e.Time), Kind: e.Kind, Code: string(e.Code),
			Node: uint32(e.Node), About: e.About.encode(), Text: e.Text, Caller: e.Caller})
	}
}

func (s *State) decodeCluster(p *metapb.State) error {
	s.name, s.times, s.nextNode, s.nextGMap, s.nextEvent = p.Name, p.TimesPermille, placement.NodeID(p.NextNode), p.NextGmap, p.NextEvent
	s.scale = scaleChange{times.Permille(p.NextTimesPermille), times.Permille(p.FormerTimesPermille), p.TimesStep}
	s.encrypted = p.Encrypted
	s.hardDiskClasses = p.HardDiskClasses
	s.caCert, s.caKey, s.conf = p.CaCertificate, p.EncryptedCaKey, confOf(p.Conf)
	for _, r := range p.Recovered {
		s.recovered = append(s.recovered, Recovered{Term: r.Term, Index: r.Index, Time: unixMs(r.UnixMs)})
	}
	for _, f := range p.Former {
		s.former[placement.NodeID(f.Id)] = f.Name
	}
	s.trust, s.noRebalance, s.rebalancing = trustOf(p.Trust), p.NoRebalance, p.Rebalancing
	for _, v := range p.Nodes {
		node := &Node{ID: placement.NodeID(v.Id), Name: v.Name, Incarnation: v.Incarnation, Site: v.Site, Kind: kindOf(v.Kind),
			Addresses: v.Addresses, Portals: v.Portals, Confirmed: v.Confirmed, Release: max(v.Release, 1), Down: unixMs(v.DownSinceMs),
			Leaving: v.Leaving, Joined: unixMs(v.JoinedMs), Failed: unixMs(v.FailedMs), Full: int(v.FullPercent),
			Draining: v.Draining, Maintenance: v.Maintenance, Capacity: v.BrickBytes,
			BrickPath: v.BrickPath, FirstDraining: v.FirstDraining, Numbered: v.Numbered, Hosts: v.Hosts}
		node.Generation, node.Evicting = v.Generation, v.Evicting
		node.BricksFollow, node.NoFirst = v.BricksFollow, v.NoFirst
		node.FirstEncrypted, node.FirstLocked, node.FirstJournalFailed = v.FirstEncrypted, v.FirstLocked, v.FirstJournalFailed
		node.FirstClass, node.FirstConfiguredClass = placement.Class(v.FirstClass), v.FirstConfiguredClass
		var err error
		if node.Bricks, err = idsOf(v.Bricks, "brick id"); err != nil {
			return err
		}
		if node.Further, err = decodeAll(v.Further, brickOf); err != nil {
			return err
		}
		s.nodes[node.ID] = node
	}
	for _, g := range p.Gmaps {
		if err := s.decodeGMap(g); err != nil {
			return err
		}
	}
	for _, l := range p.Links {
		if err := s.decodeLink(l); err != nil {
			return err
		}
	}
	for _, v := range p.Sessions {
		s.sessions[placement.NodeID(v.Node)] = Session{ID: v.Session, floor: v.Floor, numbers: v.Numbers}
	}
	for _, t := range p.Tokens {
		if len(t.Hash) != 32 {
			return fmt.Errorf("meta: the hash of a join token has an invalid length (%d bytes)", len(t.Hash))
		}
		s.tokens[string(t.Hash)] = Token{Hash: [32]byte(t.Hash), Created: unixMs(t.CreatedMs), Expires: unixMs(t.ExpiresMs),
			UsesLeft: t.UsesLeft, UsedBy: t.UsedBy}
	}
	for _, a := range p.Access {
		k, err := accessOf(a)
		if err != nil {
			return err
		}
		s.access.set(k.Name, k)
	}
	for _, d := range p.Deliveries {
		s.deliveries.set(d.Receiver, deliveryOf(d))
	}
	for _, e := range p.Events {
		s.events = append(s.events, &Event{Number: e.Number, Time: unixMs(e.UnixMs), Kind: e.Kind, Code: EventCode(e.Code),
			About: aboutOf(e.Node, e.About), Text: e.Text, Caller: e.Caller})
	}
	s.receivers = mapAll(p.Destinations, destinationOf)
	return s.people.decode(p.People)
}

// decodeGMap also accepts the format of single-node versions, which has no table because the ring has one
// node.
func (s *State) decodeGMap(g *metapb.GMap) error {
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
		m, err = placement.RestoreAtHome(g.Id, scheme, decodeNodes(g.Ring), int(g.Links), placement.NodeID(g.Home))
	case g.Links == 0:
		m, err = placement.Restore(g.Id, scheme, decodeNodes(g.Ring), table)
	default:
		m, err = placement.RestoreUniform(g.Id, scheme, decodeNodes(g.Ring), int(g.Links))
	}
	if err != nil {
		return err
	}
	m.Classes = decodeClasses(g.Classes)
	s.gmaps[g.Id] = m
	s.nextGMap = max(s.nextGMap, g.Id+1)
	return nil
}

func (s *State) decodeLink(p *metapb.Link) error {
	id := linkID(p.Gmap, p.Position)
	l := s.LinkInfo(id) // the initial configuration
	if len(p.Members) > 0 && l.Ver != 0 {
		var err error
		if l.Nodes, err = slotsOf(p.Members); err != nil {
			return fmt.Errorf("meta: %s: %w", linkThing(id), err)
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
		return fmt.Errorf("meta: %s is inconsistent: version %d, members %v, in sync %#x, head %d", linkThing(id), p.Ver, l.Nodes, p.InSync, p.Head)
	}
	l.Ver, l.InSync, l.Head, l.Blank = p.Ver, placement.Members(p.InSync), placement.Member(p.Head), placement.Members(p.Blank)
	l.Filling, l.Fenced, l.Confirmed = placement.Members(p.Filling), placement.Members(p.Fenced), placement.Members(p.Confirmed)
	l.Coming, l.Leaving = placement.Members(p.Coming), placement.Members(p.Leaving)
	l.Changed, l.Degraded = unixMs(p.ChangedMs), unixMs(p.DegradedMs)
	s.links.set(id, &l)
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

func encodeNodes(ids []placement.NodeID) []uint32 { return convert[uint32](ids) }

func decodeNodes(ids []uint32) []placement.NodeID { return convert[placement.NodeID](ids) }

func wide(ids []placement.NodeID) []uint64 { return convert[uint64](ids) }

func narrow(ids []uint64) []placement.NodeID { return convert[placement.NodeID](ids) }

// convert changes the integer type of node numbers, which always fit in a NodeID.
func convert[B, A ~uint32 | ~uint64](ids []A) []B {
	return mapAll(ids, func(id A) B { return B(id) })
}
