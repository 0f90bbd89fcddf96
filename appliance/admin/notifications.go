package admin

import (
	"context"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/health"
	"petal/appliance/notify"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/logins"
	"petal/placement"
)

// TestNotify sends a test message to each receiver of the cluster and of the node's petal.toml.
func (a status) TestNotify(ctx context.Context) ([]api.Notified, error) {
	out := a.notifier.Test(ctx)
	if len(out) == 0 {
		return nil, &api.Error{Kind: api.Invalid, Message: "this node has no webhook and no mail address to notify",
			Advice: "add one with `petal cluster notify webhook` or `petal cluster notify mail`"}
	}
	return out, nil
}

// alertJob returns the job that records lasting conditions in the cluster state. Recording a condition
// creates an event, which is then sent as an alert.
func (a status) alertJob() job.Job {
	var recorder health.Recorder
	record := func(t *job.Task) error {
		st, _ := a.Status(t.Context()) // it cannot fail
		for _, cmd := range recorder.Commands(a.node.State(), a.node.Self(), st, a.node.Now()) {
			if _, err := job.Call(t, func(done func(*meta.State, error)) { a.node.ProposeAsync(cmd, done) }); err != nil {
				return err
			}
		}
		return nil
	}
	items := []job.Item{{Subject: "conditions", Name: "the recording of alerts", Run: record}}
	return job.Job{Name: "alert", Local: true, Items: func() []job.Item { return items },
		Every: 5 * time.Second, Pause: 5 * time.Second, MaxPause: time.Minute, ReportAfter: time.Minute}
}

// NotifyJobs returns the jobs that record alerts and send them by webhook and mail.
func (s *Service) NotifyJobs() []job.Job { return []job.Job{s.alertJob(), s.Notifier.Job()} }

// notifiedNode is the notify.Node of a running node.
type notifiedNode struct{ a status }

func (n notifiedNode) Config() config.Notify { return n.a.process.Config().Notify }

func (n notifiedNode) Events(after uint64) []api.Event {
	return health.Events(n.a.node.State(), after)
}

func (n notifiedNode) Status() api.Status {
	st, _ := n.a.Status(context.Background()) // it cannot fail
	return st
}

func (n notifiedNode) View(receiver string) notify.View {
	node := n.a.node
	s := node.State()
	d := s.Delivery(receiver)
	v := notify.View{Self: uint32(node.Self()), Quorum: n.a.hasQuorum(), Removed: len(node.Removed()) > 0,
		Agrees: len(s.Nodes()) > 0 && s.Supports(change.Deliveries), LastEvent: health.LastEvent(s),
		Progress: notify.Progress{Turn: d.Turn, Through: d.Through, Sender: uint32(d.Node), Sending: d.Sending, Failures: d.Failures, Failed: d.Failed}}
	v.Duplicate = !node.Leased() && len(node.Superseded()) > 0
	if self := s.Node(node.Self()); self != nil && self.Down.IsZero() {
		v.Unleased = !node.Leased()
	}
	for _, srv := range s.Nodes() {
		if srv.ID < node.Self() && node.Connected(srv.ID) {
			v.Before++
		}
		v.SenderUp = v.SenderUp || srv.ID == d.Node && srv.Down.IsZero()
	}
	return v
}

func (n notifiedNode) Agree(ctx context.Context, receiver string, p notify.Progress) error {
	d := logins.Delivery{Receiver: receiver, Turn: p.Turn, Through: p.Through, Node: placement.NodeID(p.Sender),
		Sending: p.Sending, Failures: p.Failures, Failed: p.Failed}
	_, err := n.a.node.Propose(ctx, d.Command())
	return err
}
