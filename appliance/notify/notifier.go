// Package notify tells people of events that need them, and of their ends, by webhook and mail. It
// does not decide which events these are.
//
// Every node runs a courier for each receiver in its configuration. They share one Progress per
// receiver, which the cluster agrees on, and change it by compare-and-swap:
//
//	events wait --gather--> take the turn --> send --> record the last event, or the failure
//
// So one node sends for all, and any other goes on where it was. A node that dies between sending
// and recording causes a duplicate, never a loss. The queue is the cluster's log of events.
//
// A node without quorum can neither log an event nor take a turn. It says so on its own.
package notify

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
)

// Node is the node that a Notifier works for. Its methods are called concurrently, and only Agree
// waits for other nodes.
type Node interface {
	Config() config.Notify
	// View returns what the node knows at present.
	View(receiver string) View
	// Events returns those of the kept events that follow a number, oldest first.
	Events(after uint64) []api.Event
	// Agree has the cluster store p. It fails unless p.Turn is the next one.
	Agree(ctx context.Context, receiver string, p Progress) error
	// Status is for the head of a message, and for what it says of the present.
	Status() api.Status
}

// View is what a node knows, as far as a courier needs it.
type View struct {
	Self      uint32
	Quorum    bool
	Removed   bool // other nodes say that this one is no member any more
	Agrees    bool // all nodes know Progress
	Before    int  // the nodes with lower numbers that this one is connected to
	LastEvent uint64
	Progress  Progress
	SenderUp  bool // Progress.Sender is a member, and has not been missed
}

// Progress says how far a receiver has been told. The zero value is that of a new receiver.
type Progress struct {
	Turn     uint64 // counts the changes
	Through  uint64 // the events up to this number are dealt with
	Sender   uint32 // the node that sends, or has sent or tried last; 0: this turn had no message
	Sending  bool
	Failures uint32 // attempts since the last success
	Failed   string // why the last of them failed; it has no secrets
}

// receiver is a way to tell people.
type receiver struct {
	name string
	set  func(config.Notify) bool
	send func(context.Context, config.Notify, *Message) error // the error has no secrets
}

var receivers = []receiver{
	{"webhook", func(c config.Notify) bool { return c.Webhook != "" }, post},
	{"mail", func(c config.Notify) bool { return len(c.MailTo) > 0 }, mailer{}.send},
}

// sendLimit is how long a receiver may take to accept a message.
const sendLimit = 20 * time.Second

func (r receiver) tell(ctx context.Context, conf config.Notify, m *Message) error {
	ctx, cancel := context.WithTimeout(ctx, sendLimit)
	defer cancel()
	return r.send(ctx, conf, m)
}

// Notifier sends the messages of a node. Its methods may be called concurrently.
type Notifier struct {
	node     Node
	couriers []*courier
}

// New returns a Notifier. outage is how long a node may lack the quorum when all is well, as it
// does during an election.
func New(node Node, outage time.Duration, log *slog.Logger) *Notifier {
	n := &Notifier{node: node}
	for _, r := range receivers {
		n.couriers = append(n.couriers, &courier{receiver: r, node: node, outage: outage, log: log})
	}
	return n
}

// Run sends messages until ctx ends.
func (n *Notifier) Run(ctx context.Context) {
	var all sync.WaitGroup
	for _, c := range n.couriers {
		all.Go(func() { c.run(ctx) })
	}
	all.Wait()
}

// Outcomes returns, for each receiver that the node has, why the latest message could not be
// delivered, by this node or another one.
func (n *Notifier) Outcomes() (out []api.Notified) {
	for _, c := range n.couriers {
		if !c.set(n.node.Config()) {
			continue
		}
		failed := n.node.View(c.name).Progress.Failed
		if own := c.ownFailure.Load(); own != nil {
			failed = *own
		}
		out = append(out, api.Notified{Receiver: c.name, Error: failed})
	}
	return out
}

// Test sends a test message to each receiver that the node has. It waits at most 20 s.
func (n *Notifier) Test(ctx context.Context) []api.Notified {
	conf, st := n.node.Config(), n.node.Status()
	m := newMessage(st, []api.Event{{Time: time.Now(), Kind: "test", Code: "test.message", Node: st.Node, Text: "this is a test message"}}, 0)
	out := make([]api.Notified, 0, len(n.couriers))
	var all sync.WaitGroup
	for _, c := range n.couriers {
		if !c.set(conf) {
			continue
		}
		out = append(out, api.Notified{Receiver: c.name})
		outcome := &out[len(out)-1]
		all.Go(func() {
			if err := c.tell(ctx, conf, m); err != nil {
				outcome.Error = err.Error()
			} else {
				c.works.Store(true)
			}
		})
	}
	all.Wait()
	return out
}
