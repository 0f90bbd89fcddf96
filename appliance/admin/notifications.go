package admin

import (
	"context"
	"fmt"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/health"
	"petal/appliance/notify"
	"petal/cluster/meta"
	"petal/placement"
)

// TestNotify sends a test message to each receiver in the node's configuration.
func (a status) TestNotify(ctx context.Context) ([]api.Notified, error) {
	out := a.notifier.Test(ctx)
	if len(out) == 0 {
		return nil, &api.Error{Kind: api.Invalid, Message: "this node has no webhook and no mail address to notify", Advice: "set them under [notify] in petal.toml, as `petal config example` shows, and `systemctl reload petal`"}
	}
	return out, nil
}

// notifyProblems lists the receivers of this node that are not told what they should be.
func (a status) notifyProblems() (out []string) {
	for _, o := range a.notifier.Outcomes() {
		if o.Error != "" {
			out = append(out, fmt.Sprintf("notifications by %s are not delivered: %s; they are tried again, and `petal notify test` tries at once", o.Receiver, o.Error))
		}
	}
	return out
}

// notifiedNode is the notify.Node of a running node.
type notifiedNode struct{ a status }

func (n notifiedNode) Config() config.Notify { return n.a.process.Config().Notify }

func (n notifiedNode) Events(after uint64) []api.Event {
	return health.Events(n.a.node.State(), after)
}

func (n notifiedNode) Status() api.Status {
	st, _ := n.a.Status(context.Background()) // it can't fail
	return st
}

func (n notifiedNode) View(receiver string) notify.View {
	node := n.a.node
	s := node.State()
	d := s.Delivery(receiver)
	v := notify.View{Self: uint32(node.Self()), Quorum: n.a.hasQuorum(), Removed: len(node.Removed()) > 0, Agrees: len(s.Nodes()) > 0 && s.Supports(meta.Deliveries), LastEvent: health.LastEvent(s),
		Progress: notify.Progress{Turn: d.Turn, Through: d.Through, Sender: uint32(d.Node), Sending: d.Sending, Failures: d.Failures, Failed: d.Failed}}
	for _, srv := range s.Nodes() {
		if srv.ID < node.Self() && node.Connected(srv.ID) {
			v.Before++
		}
		v.SenderUp = v.SenderUp || srv.ID == d.Node && srv.Down.IsZero()
	}
	return v
}

func (n notifiedNode) Agree(ctx context.Context, receiver string, p notify.Progress) error {
	d := meta.Delivery{Receiver: receiver, Turn: p.Turn, Through: p.Through, Node: placement.NodeID(p.Sender), Sending: p.Sending, Failures: p.Failures, Failed: p.Failed}
	_, err := n.a.node.Propose(ctx, d.Command())
	return err
}
