package appliance

import (
	"context"

	"petal/cluster/meta"
	"petal/placement"
	"petal/target"
)

// moving connects the target with those of the other nodes, so that they can move sessions.
func (a *appliance) moving() target.Moving {
	stored, err := a.node.MovedSessions()
	return target.Moving{Stored: stored, Unreadable: err, Store: a.node.StoreMovedSessions, Patience: HostPatience(a.conf.Time),
		Ask: func(ctx context.Context, node uint32, question []byte) ([]byte, error) {
			return a.node.AskTarget(ctx, placement.NodeID(node), question)
		}}
}

func (a *appliance) answerTarget(from placement.NodeID, question []byte) []byte {
	return a.server.Answer(uint32(from), question)
}

// watchRest makes the target send hosts away if this node is about to rest. That is not in the
// agreed state, so it is called once a second.
func (e *exports) watchRest() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.stepBack()
}

// stepBack tells the target whether this node is going to be off. The caller holds mu.
func (e *exports) stepBack() {
	if srv := e.state.Node(e.node.Self()); srv != nil {
		e.server.StepBack(willStop(srv) || e.node.RestsSoon())
	}
}

// willStop reports whether an administrator has said that a node is going to be off.
func willStop(srv *meta.Node) bool { return srv.Maintenance || srv.Draining || srv.Leaving }
