package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// A node that stops sends initiators to other nodes. The iSCSI targets of the nodes arrange that
// among themselves. This package carries their questions and keeps their notes, and reads neither.

// askTarget is the Code of an Ask whose body and answer are those of the targets.
const askTarget = 220

// ServeTarget sets how this node answers AskTarget of other nodes. answer must neither block nor
// keep the question. If it returns nil, it is asked again.
func (n *Node) ServeTarget(answer func(from placement.NodeID, question []byte) []byte) {
	n.sessions.target.Store(&answer)
}

func (n *Node) answerTarget(from placement.NodeID, m *wire.Message) {
	if answer := n.sessions.target.Load(); answer != nil {
		if body := (*answer)(from, m.Body); body != nil {
			n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: askTarget, Index: m.Index, Body: body})
		}
	}
}

// AskTarget asks the target of another node, every half Times.Renewal, until it answers or ctx
// ends, but for no longer than Times.Barrier. It needs neither a lease nor a majority.
func (n *Node) AskTarget(ctx context.Context, to placement.NodeID, question []byte) ([]byte, error) {
	if srv := n.State().Node(to); srv == nil || !meta.Questions.In(srv.Release) || n.net == nil {
		return nil, fmt.Errorf("node %d is not a member that runs petal 0.2 or later", to)
	}
	return waitFor(ctx, func(done func([]byte, error)) {
		var answer []byte
		n.fanOut(&fanout{request: wire.Message{Kind: wire.Ask, Code: askTarget, Body: question}, limit: n.opt.Times.Barrier,
			missing: func() []placement.NodeID {
				if answer != nil || ctx.Err() != nil {
					return nil
				}
				return []placement.NodeID{to}
			},
			accept: func(from placement.NodeID, body []byte) bool {
				if from == to && answer == nil {
					answer = append([]byte{}, body...)
				}
				return from == to
			},
			done: func([]placement.NodeID) {
				if answer == nil {
					done(nil, fmt.Errorf("node %d does not answer", to))
					return
				}
				done(answer, nil)
			}})
	})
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
