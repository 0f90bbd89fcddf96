package meta

import (
	"maps"
	"slices"

	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// encode converts the state to protobuf. Equal states give equal messages, because every list is sorted by
// its key.
func (s *State) encode() *metapb.State {
	p := &metapb.State{}
	s.History.Encode(p)
	s.Accounts.Encode(p)
	s.Layout.Encode(p)
	s.Catalog.Encode(p)
	s.Rules.Encode(p)
	s.Plans.Encode(p)
	for _, r := range s.recovered {
		p.Recovered = append(p.Recovered, &metapb.Recovered{Term: r.Term, Index: r.Index, UnixMs: conv.Millis(r.Time)})
	}
	for _, id := range slices.Sorted(maps.Keys(s.sessions)) {
		v := s.sessions[id]
		p.Sessions = append(p.Sessions, &metapb.Session{Node: uint32(id), Session: v.ID, Floor: v.floor, Numbers: v.numbers})
	}
	p.Troubles = conv.Map(s.AllTroubles(), (*Trouble).encode)
	return p
}

// decode is the inverse of encode. It refuses a message that encode could not have produced.
func decode(p *metapb.State) (*State, error) {
	n := new(State).edit(&metapb.Command{})
	// A part is decoded after those that it refers to.
	for _, part := range []func(*metapb.State) error{n.Change.Decode, n.logins().Decode, n.layout().Decode, n.disks().Decode,
		n.plans().Decode, n.exports().Decode} {
		if err := part(p); err != nil {
			return nil, err
		}
	}
	for _, r := range p.Recovered {
		n.recovered = append(n.recovered, Recovered{Term: r.Term, Index: r.Index, Time: conv.Time(r.UnixMs)})
	}
	for _, v := range p.Sessions {
		n.sessions[placement.NodeID(v.Node)] = Session{ID: v.Session, floor: v.Floor, numbers: v.Numbers}
	}
	for _, x := range p.Troubles {
		n.troubles.Set(troubleKey(x.Kind, x.Subject), troubleOf(x, x.SinceMs))
	}
	return n.State, nil
}
