package meta

import (
	"fmt"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// maxDeliveries limits the receivers of notifications.
const maxDeliveries = 16

// Delivery says how far a receiver of notifications has been told of the events, so that any
// server can go on from there. The zero value is that of a receiver that nobody has named yet.
type Delivery struct {
	Receiver string
	Turn     uint64           // counts the changes: of the servers that want the same turn, one gets it
	Through  uint64           // the events up to this number are dealt with; it never falls
	Node     placement.NodeID // that sends, or has sent or tried last; 0: this turn had no message
	Sending  bool
	Failures uint32 // attempts since the last success
	Failed   string // why the last of them failed
}

// Delivery returns how far a receiver has been told.
func (s *State) Delivery(receiver string) Delivery { return s.deliveries.get(receiver) }

// Command returns the command that stores d. It is refused with ErrStale unless d.Turn is the
// next one.
func (d Delivery) Command() *metapb.Command {
	return Command(d.encode())
}

func (d Delivery) encode() *metapb.Delivery {
	return &metapb.Delivery{Receiver: d.Receiver, Turn: d.Turn, Through: d.Through, Node: uint32(d.Node), Sending: d.Sending, Failures: d.Failures, Failed: d.Failed}
}

func deliveryOf(p *metapb.Delivery) Delivery {
	return Delivery{Receiver: p.GetReceiver(), Turn: p.GetTurn(), Through: p.GetThrough(), Node: placement.NodeID(p.GetNode()), Sending: p.GetSending(), Failures: p.GetFailures(), Failed: truncate(p.GetFailed())}
}

func (n *State) setDelivery(c *metapb.Delivery) error {
	d := deliveryOf(c)
	old, thing := n.Delivery(d.Receiver), fmt.Sprintf("receiver %.40q", d.Receiver)
	switch {
	case d.Receiver == "" || len(d.Receiver) > maxEventKind || old.Turn == 0 && n.deliveries.len() >= maxDeliveries:
		return refuse(ErrInvalid, thing, fmt.Sprintf("there are at most %d, with names of 1 to %d bytes", maxDeliveries, maxEventKind), "")
	case d.Turn != old.Turn+1:
		return refuse(ErrStale, thing, "another node has had this turn", "")
	case d.Through < old.Through || d.Through > n.nextEvent:
		return refuse(ErrInvalid, thing, fmt.Sprintf("event %d is not between %d and %d", d.Through, old.Through, n.nextEvent), "")
	}
	n.deliveries.set(d.Receiver, d)
	return nil
}
