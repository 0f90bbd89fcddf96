package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"

	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// People who watch a cluster ask one node what all are doing. This package carries such questions
// and the reports that answer them, and reads neither.

// askReport is the Code of an Ask whose body and answer are those of ServeReports.
const askReport = 180

// MaxReport is the greatest length of a report, in bytes.
const MaxReport = wire.MaxBody

// Reporter answers a question of Reports. It must neither block nor keep the question. It may call
// reply later, from any goroutine. If it does not, it is asked again.
type Reporter func(question []byte, reply func(report []byte))

// ServeReports sets how this node answers Reports of other nodes.
func (n *Node) ServeReports(r Reporter) { n.sessions.reporter.Store(&r) }

func (n *Node) answerReport(from placement.NodeID, m *wire.Message) {
	if r, number := n.sessions.reporter.Load(), m.Index; r != nil {
		(*r)(m.Body, func(report []byte) {
			n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: askReport, Index: number, Body: report})
		})
	}
}

// Silent reports whether this node has lost its connections to another one, or has heard nothing
// from it for about half of Times.Lease. That is known long before the cluster agrees that a node
// is down, but it is only this node's view.
func (n *Node) Silent(id placement.NodeID) bool {
	t, ok := n.net.(*tcp)
	return ok && id != n.self && !t.Heard(id)
}

// Reports asks the other nodes a question, and returns the reports that have come within a quarter
// of Times.Lease, or when ctx ends. It does not wait for nodes that are down or Silent, or that
// run an older release. It needs neither a lease nor a majority.
func (n *Node) Reports(ctx context.Context, question []byte) map[placement.NodeID][]byte {
	var mu sync.Mutex
	all, over := map[placement.NodeID][]byte{}, make(chan struct{})
	n.fanOut(&fanout{request: wire.Message{Kind: wire.Ask, Code: askReport, Body: question}, limit: n.opt.Times.Lease / 4,
		missing: func() (out []placement.NodeID) {
			for _, srv := range n.State().Nodes() {
				if _, answered := all[srv.ID]; !answered && ctx.Err() == nil && n.mayReport(srv) {
					out = append(out, srv.ID)
				}
			}
			return out
		},
		accept: func(from placement.NodeID, body []byte) bool {
			mu.Lock()
			defer mu.Unlock()
			all[from] = slices.Clone(body)
			return true
		},
		done: func([]placement.NodeID) { close(over) }})
	select {
	case <-over:
	case <-ctx.Done():
	}
	mu.Lock()
	defer mu.Unlock()
	return maps.Clone(all)
}

func (n *Node) mayReport(srv *meta.Node) bool {
	return srv.ID != n.self && meta.Questions.In(srv.Release) && srv.Incarnation > 0 && srv.Down.IsZero() && !n.Silent(srv.ID)
}
