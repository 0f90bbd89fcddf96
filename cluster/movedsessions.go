package cluster

import (
	"context"
	"errors"
	"io/fs"

	"petal/cluster/query"
	"petal/placement"
)

// A node that stops sends initiators to other nodes. The iSCSI targets of the nodes arrange that
// among themselves. This package carries their questions and keeps their notes, and reads neither.

// ServeTarget sets how this node answers AskTarget of other nodes. answer must neither block nor
// keep the question. If it returns nil, it is asked again.
func (n *Node) ServeTarget(answer func(from placement.NodeID, question []byte) []byte) {
	query.Target.Handle(n.queries, func(question []byte, reply query.Reply[[]byte]) {
		if body := answer(reply.To, question); body != nil {
			reply.Send(body)
		}
	})
}

// AskTarget asks the target of another node, every half Times.Renewal, until it answers or ctx
// ends, but for no longer than Times.Barrier. It needs neither a lease nor a majority.
func (n *Node) AskTarget(ctx context.Context, to placement.NodeID, question []byte) ([]byte, error) {
	return waitFor(ctx, func(done func([]byte, error)) { query.Target.AskOne(ctx, n.queries, to, question, done) })
}

// RestsSoon reports whether this node is so slow that it will lose its lease in a few seconds.
func (n *Node) RestsSoon() bool { return n.group.RestsSoon() }

// movedName is the file in the node's directory that says where sessions were sent.
const movedName = "moved-sessions.json"

// maxMoved limits its bytes.
const maxMoved = 16 << 20

// StoreMovedSessions replaces the target's notes. They are durable when it returns nil. One call
// may run at a time.
func (n *Node) StoreMovedSessions(notes []byte) error { return writeFile(n.env.FS, movedName, notes) }

// MovedSessions returns what StoreMovedSessions has stored last, or nil if it never has.
func (n *Node) MovedSessions() ([]byte, error) {
	notes, err := readFile(n.env.FS, movedName, maxMoved)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return notes, err
}
