package change

import (
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
)

// Encode writes this part of the state to its fields of p. Equal states give equal messages.
func (s *History) Encode(p *metapb.State) {
	p.NextEvent = s.nextEvent
	for _, e := range s.events {
		p.Events = append(p.Events, &metapb.Event{Number: e.Number, UnixMs: conv.Millis(e.Time), Kind: e.Kind, Code: string(e.Code),
			Node: uint32(e.Node), About: e.About.Encode(), Text: e.Text, Caller: e.Caller})
	}
}

// Decode is the inverse of Encode. It fills a History that is still empty.
func (n *Change) Decode(p *metapb.State) error {
	n.history.nextEvent = p.NextEvent
	for _, e := range p.Events {
		n.history.events = append(n.history.events, &Event{Number: e.Number, Time: conv.Time(e.UnixMs), Kind: e.Kind, Code: EventCode(e.Code),
			About: DecodeAbout(e.Node, e.About), Text: e.Text, Caller: e.Caller})
	}
	return nil
}
