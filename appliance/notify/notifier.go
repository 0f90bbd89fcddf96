// Package notify sends the events that raise or resolve alerts, by webhook and mail. Package health decides
// which events those are.
//
// The webhook and mail are called receivers. Every node runs a courier, which is a background sender, for
// each receiver in its petal.toml, and for each Destination, which is a receiver that the cluster state holds. The
// queue of unsent events is the cluster's event log. The couriers of
// all nodes share one Progress per receiver, which is part of the cluster state. Before a courier sends a
// message, it claims the right to do so by changing the Progress with compare-and-swap. This is called taking
// the turn:
//
//	events wait --gather--> take the turn --> send --> record the last event, or the failure
//
// Only one node therefore sends each message, and any other node can continue where that node stopped. If a
// node fails after sending a message but before recording that, the message is sent twice. It is never lost.
//
// A node without a quorum can neither log an event nor take a turn, so it sends a message about its lost
// quorum without coordinating with other nodes. So does a node that runs twice, or lacks a lease.
package notify

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/job"
)

// Node is the node that a Notifier works for. Its methods are called concurrently, and only Agree and
// Drop wait for other nodes.
type Node interface {
	Config() config.Notify
	// Destinations returns the receivers in the cluster state, including the former ones.
	Destinations() []Destination
	// Drop removes a former Destination from the cluster state.
	Drop(ctx context.Context, receiver string) error
	// View returns the node's present view of the cluster.
	View(receiver string) View
	// Events returns the events in the log whose numbers are greater than after, oldest first.
	Events(after uint64) []api.Event
	// Agree stores p in the cluster state. It fails unless p.Turn is the next turn.
	Agree(ctx context.Context, receiver string, p Progress) error
	// Status provides the names and the present conditions for a message.
	Status() api.Status
}

// View is the part of a node's knowledge that a courier needs.
type View struct {
	Self      uint32
	Quorum    bool
	Duplicate bool // another process runs with this node's identity
	Unleased  bool // the node has no lease, and the cluster state does not show it as down
	Removed   bool // other nodes report that this node is not a member
	Agrees    bool // all nodes run a version that can store Progress
	Before    int  // number of connected nodes with lower numbers
	LastEvent uint64
	Progress  Progress
	SenderUp  bool // Progress.Sender is a member and is not down
}

// Progress records which events a receiver has accepted. The zero value describes a new receiver.
type Progress struct {
	Turn     uint64 // incremented by each change, for compare-and-swap
	Through  uint64 // the events up to this number need no further sending
	Sender   uint32 // the node that is sending, or that sent or tried last; 0 if this turn had no message
	Sending  bool
	Failures uint32 // failed attempts since the last success
	Failed   string // why the last attempt failed; contains no secrets
}

// receiver is a channel for notifications.
type receiver struct {
	kind string
	set  func(config.Notify) bool
	send func(context.Context, config.Notify, *Message) error // the error contains no secrets
}

var receivers = []receiver{
	{Webhook, func(c config.Notify) bool { return c.Webhook != "" }, post},
	{Mail, func(c config.Notify) bool { return len(c.MailTo) > 0 }, mailer{}.send},
}

// sendLimit is how long a receiver may take to accept a message.
const sendLimit = 20 * time.Second

func (r receiver) sendInTime(ctx context.Context, conf config.Notify, m *Message) error {
	ctx, cancel := context.WithTimeout(ctx, sendLimit)
	defer cancel()
	return r.send(ctx, conf, m)
}

// Notifier sends the messages of a node. Its methods may be called concurrently.
type Notifier struct {
	node     Node
	couriers []*courier // for petal.toml, one of each kind

	mu     sync.Mutex
	stored map[string]*courier // by Destination.Receiver
}

// New returns a Notifier. The function outage returns how long a node may lack a quorum in normal operation, such as
// during an election.
func New(node Node, outage func() time.Duration, log *slog.Logger) *Notifier {
	n := &Notifier{node: node}
	for _, r := range receivers {
		n.couriers = append(n.couriers, &courier{receiver: r, name: r.kind, node: node, outage: outage, log: log})
	}
	return n
}

// all returns the couriers for petal.toml, followed by one for each Destination.
func (n *Notifier) all() []*courier {
	n.mu.Lock()
	defer n.mu.Unlock()
	all, stored := slices.Clone(n.couriers), map[string]*courier{}
	for _, d := range n.node.Destinations() {
		for _, c := range n.couriers {
			if c.kind == d.Kind {
				stored[d.Receiver] = cmp.Or(n.stored[d.Receiver],
					&courier{receiver: c.receiver, name: d.Receiver, stored: true, node: c.node, outage: c.outage, log: c.log})
				all = append(all, stored[d.Receiver])
			}
		}
	}
	n.stored = stored
	return all
}

// label returns the courier's api.Notified.Receiver.
func (c *courier) label() string {
	if c.stored {
		return "cluster-" + c.kind
	}
	return c.kind
}

// inUse calls f for each receiver that gets new alerts. The Destination is zero for a receiver of petal.toml.
func (n *Notifier) inUse(conf config.Notify, f func(*courier, Destination)) {
	for _, c := range n.all() {
		if d, exists := c.settings(conf); exists && d.Until == 0 {
			f(c, d)
		}
	}
}

// Job returns the job that sends the messages. The job has no pause after a failure, because the couriers
// derive their pauses from the shared Progress. The job runner does not report the job's failures, because
// such a report would be one more event that cannot be delivered.
func (n *Notifier) Job() job.Job {
	items := func() (items []job.Item) {
		for _, c := range n.all() {
			items = append(items, job.Item{Subject: c.name, Name: "the notification by " + c.label(), Run: c.look})
		}
		return items
	}
	return job.Job{Name: "notification", Local: true, Items: items, Every: min(lookEvery, n.node.Config().Gather/2), ReportAfter: job.Never}
}

// Outcomes returns an entry for each receiver in use. If the latest message to that receiver could not be
// delivered, whichever node tried, the entry's Error gives the reason.
func (n *Notifier) Outcomes() (out []api.Notified) {
	n.inUse(n.node.Config(), func(c *courier, d Destination) {
		failed := n.node.View(c.name).Progress.Failed
		if own := c.ownFailure.Load(); own != nil {
			failed = *own
		}
		if d.Err != nil {
			failed = d.Err.Error()
		}
		out = append(out, api.Notified{Receiver: c.label(), Error: failed})
	})
	return out
}

// Test sends a test message to each receiver in use, with that receiver's own settings. It waits at most sendLimit.
func (n *Notifier) Test(ctx context.Context) []api.Notified {
	conf, st := n.node.Config(), n.node.Status()
	m := newMessage(st, []api.Event{{Time: time.Now(), Kind: "test", Code: "test.message", Node: st.Node, Text: "this is a test message"}}, 0)
	var (
		outcomes []*api.Notified
		all      sync.WaitGroup
	)
	n.inUse(conf, func(c *courier, d Destination) {
		outcome := &api.Notified{Receiver: c.label()}
		outcomes = append(outcomes, outcome)
		all.Go(func() {
			var err error
			if c.stored {
				err = d.send(ctx, c.receiver, m)
			} else {
				err = c.sendInTime(ctx, conf, m)
			}
			if err != nil {
				outcome.Error = err.Error()
			} else {
				c.works.Store(true)
			}
		})
	})
	all.Wait()
	out := make([]api.Notified, len(outcomes))
	for i, outcome := range outcomes {
		out[i] = *outcome
	}
	return out
}
