package logins

import (
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
)

// Encode writes this part of the state to its fields of p. Equal states give equal messages.
func (s *Accounts) Encode(p *metapb.State) {
	p.Access = conv.Map(s.Access(), Access.Command)
	p.People, p.Destinations = s.people.encode(), conv.Map(s.receivers, Destination.encode)
	p.Deliveries = conv.Map(s.deliveries.Values(), Delivery.encode)
}

// Decode is the inverse of Encode. It fills a part that is still empty.
func (n Edit) Decode(p *metapb.State) error {
	for _, a := range p.Access {
		k, err := accessOf(a)
		if err != nil {
			return err
		}
		n.access.Set(k.Name, k)
	}
	for _, d := range p.Deliveries {
		n.deliveries.Set(d.Receiver, deliveryOf(d))
	}
	n.receivers = conv.Map(p.Destinations, destinationOf)
	return n.people.decode(p.People)
}
