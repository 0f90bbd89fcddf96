package cluster

import (
	"context"

	"petal/cluster/query"
	"petal/placement"
)

// People who watch a cluster ask one node what all are doing. This package carries such questions
// and the reports that answer them, and reads neither.

// MaxReport is the greatest length of a report, in bytes.
const MaxReport = query.MaxReport

// Reporter answers a question of Reports. It must neither block nor keep the question. It may call
// reply later, from any goroutine. If it does not, it is asked again.
type Reporter func(question []byte, reply func(report []byte))

// ServeReports sets how this node answers Reports of other nodes.
func (n *Node) ServeReports(r Reporter) {
	query.Report.Handle(n.queries, func(question []byte, reply query.Reply[[]byte]) { r(question, reply.Send) })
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
	return query.Report.AskAll(ctx, n.queries, question)
}
