package logins

import (
	"fmt"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// maxDeliveries limits the receivers of notifications.
const maxDeliveries = 16

// Delivery records which events have been sent to a receiver of notifications, so that any node can continue
// sending. The zero value stands for a receiver without a record.
type Delivery struct {
	Receiver string
	Turn     uint64           // incremented by each change, so that only one of several competing nodes succeeds
	Through  uint64           // number of the last event that was handled; never decreases
	Node     placement.NodeID // the node that is sending, or that tried last; 0 if nothing had to be sent in this turn
	Sending  bool
	Failures uint32 // failed attempts since the last success
	Failed   string // error of the last failed attempt
}

// Delivery returns the progress of a receiver, or the zero Delivery if it has none.
func (s *Accounts) Delivery(receiver string) Delivery { return s.deliveries.Get(receiver) }

// Command returns the command that stores d. The command is refused with ErrStale unless d.Turn is one more
// than the stored Turn.
func (d Delivery) Command() *metapb.Command { return command.Wrap(d.encode()) }

func (d Delivery) encode() *metapb.Delivery {
	return &metapb.Delivery{Receiver: d.Receiver, Turn: d.Turn, Through: d.Through, Node: uint32(d.Node),
		Sending: d.Sending, Failures: d.Failures, Failed: d.Failed}
}

func deliveryOf(p *metapb.Delivery) Delivery {
	return Delivery{Receiver: p.GetReceiver(), Turn: p.GetTurn(), Through: p.GetThrough(), Node: placement.NodeID(p.GetNode()),
		Sending: p.GetSending(), Failures: p.GetFailures(), Failed: change.Truncate(p.GetFailed())}
}

func (n Edit) setDelivery(c *metapb.Delivery) error {
	d := deliveryOf(c)
	old, thing := n.Delivery(d.Receiver), fmt.Sprintf("receiver %.40q", d.Receiver)
	switch {
	case d.Receiver == "" || len(d.Receiver) > change.MaxEventKind || old.Turn == 0 && n.deliveries.Len() >= maxDeliveries:
		return change.Refuse(change.ErrInvalid, thing,
			fmt.Sprintf("a cluster can have at most %d receivers of events, and their names must have 1 to %d bytes", maxDeliveries, change.MaxEventKind), "")
	case d.Turn != old.Turn+1:
		return change.Refuse(change.ErrStale, thing, "another node has already handled this delivery of events", "")
	case d.Through < old.Through || d.Through > n.LastEvent():
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("event %d is not between %d and %d", d.Through, old.Through, n.LastEvent()), "")
	}
	n.deliveries.Set(d.Receiver, d)
	return nil
}
