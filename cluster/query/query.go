// Package query lets a node ask other nodes for information that the cluster state does not record, such as
// their sessions, their free space or their clocks.
//
// Each question is declared once, in questions.go, with its code, the feature that a node needs to answer it,
// its timeout and its encodings. A node answers it with Handle, and asks it with AskAll, AskEach or AskOne.
// Asking needs neither a lease nor a majority. Questions are repeated until they are answered, so a handler
// may see one several times.
//
// To add a question, declare it with an unused code and a change.Feature of the current release, register its
// handler in Node.openQueries, and add a line to TestEncodings. Existing encodings must not change, because
// nodes of different versions run together during an upgrade.
package query

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// Question declares a question with an argument of type Q and an answer of type A.
type Question[Q, A any] struct {
	kind    wire.Kind
	code    uint8
	feature change.Feature // nodes without it are not asked
	timeout func(times.Times) time.Duration
	// inContact selects the nodes that AskAll and AskEach ask. If it is true, they ask all nodes with which
	// this node is in contact, including witnesses. Otherwise they ask the nodes that may have iSCSI
	// sessions.
	inContact bool
	argument  codec[Q]
	answer    codec[A]
}

// Supported reports whether a node runs a release that answers the question.
func (q *Question[Q, A]) Supported(node *layout.Node) bool { return q.feature.In(node.Release) }

// Reply is the return address of a question. Repetitions of one question have equal Replies.
type Reply[A any] struct {
	To placement.NodeID

	service *Service
	route   route
	number  uint64
	codec   *codec[A]
}

// Send sends the answer. It may be called from any goroutine, and after the handler has returned.
// An answer that does not fit into a message is not sent, so the asking node reports the answering node as
// silent.
func (r Reply[A]) Send(answer A) {
	if body, ok := r.codec.encode(answer); ok {
		r.service.Send(r.To, &wire.Message{Kind: r.route.kind, Code: r.route.code, Index: r.number, Body: body})
	}
}

// Handle sets how a node answers the question. handle must not block. If it does not reply, the question is
// repeated. Malformed questions are dropped.
func (q *Question[Q, A]) Handle(s *Service, handle func(Q, Reply[A])) {
	s.HandleRaw(q.kind, q.code, func(from placement.NodeID, m *wire.Message) {
		if argument, ok := q.argument.decode(m.Body); ok {
			handle(argument, Reply[A]{from, s, route{answerKinds[q.kind], q.code}, m.Index, &q.answer})
		}
	})
}

// Answer is like Handle, for a question whose answer is always known immediately.
func (q *Question[Q, A]) Answer(s *Service, answer func(Q) A) {
	q.Handle(s, func(argument Q, r Reply[A]) { r.Send(answer(argument)) })
}

// AskEach asks the other nodes and does not wait. The callback "each" is called once for every node that answers,
// and must neither block nor call the Service. done is called last, with the nodes that had not answered when the
// question timed out, in ascending order. If ctx ends first, that list is empty.
func (q *Question[Q, A]) AskEach(ctx context.Context, s *Service, argument Q, each func(placement.NodeID, A), done func(silent []placement.NodeID)) {
	repeated := false
	q.start(ctx, s, argument, each, done, func() (ids []placement.NodeID) {
		for _, node := range s.cfg.State().Nodes() {
			// A node that is down has no sessions. It is asked once anyway, because it may have come back
			// before the cluster state has recorded that.
			ask := node.Kind != layout.Witness && (node.Down.IsZero() || !repeated)
			if q.inContact {
				ask = node.Down.IsZero() && !s.cfg.Silent(node.ID)
			}
			if ask && node.ID != s.cfg.Self && node.Incarnation > 0 && q.Supported(node) {
				ids = append(ids, node.ID)
			}
		}
		repeated = true
		return ids
	})
}

// AskAll asks the other nodes, and returns the answers that arrive before the question times out or ctx ends.
// The map is never nil, and belongs to the caller.
func (q *Question[Q, A]) AskAll(ctx context.Context, s *Service, argument Q) map[placement.NodeID]A {
	var mu sync.Mutex
	answers := map[placement.NodeID]A{}
	job.Wait(ctx, func(done func(None, error)) { // if ctx ends, the answers so far are the result
		q.AskEach(ctx, s, argument, func(from placement.NodeID, answer A) {
			mu.Lock()
			defer mu.Unlock()
			answers[from] = answer
		}, func([]placement.NodeID) { done(None{}, nil) })
	})
	mu.Lock()
	defer mu.Unlock()
	return maps.Clone(answers)
}

// AskOne is like AskOneAsync, but waits for the answer.
func (q *Question[Q, A]) AskOne(ctx context.Context, s *Service, to placement.NodeID, argument Q) (A, error) {
	return job.Wait(ctx, func(done func(A, error)) { q.AskOneAsync(ctx, s, to, argument, done) })
}

// AskOneAsync asks one node and does not wait. It calls done once, with an error if the node cannot be asked, or
// has not answered when the question times out or ctx ends.
func (q *Question[Q, A]) AskOneAsync(ctx context.Context, s *Service, to placement.NodeID, argument Q, done func(A, error)) {
	var answer A
	if node := s.cfg.State().Node(to); node == nil || !q.Supported(node) {
		done(answer, fmt.Errorf("node %d is not a member of the cluster, or runs a version that is too old", to))
		return
	}
	answered := false
	q.start(ctx, s, argument, func(from placement.NodeID, a A) {
		if from == to {
			answer, answered = a, true
		}
	}, func([]placement.NodeID) {
		if !answered {
			done(answer, fmt.Errorf("node %d does not answer", to))
			return
		}
		done(answer, nil)
	}, func() []placement.NodeID { return []placement.NodeID{to} })
}

// start sends the question to the nodes that recipients returns, until they have all answered.
func (q *Question[Q, A]) start(ctx context.Context, s *Service, argument Q,
	each func(placement.NodeID, A), done func([]placement.NodeID), recipients func() []placement.NodeID) {
	var answered []placement.NodeID
	body, _ := q.argument.encode(argument) // only the encodings of answers can fail
	s.Start(&Request{
		Message: wire.Message{Kind: q.kind, Code: q.code, Body: body}, Timeout: q.timeout(s.cfg.Times.Current()), Done: done,
		Missing: func() []placement.NodeID {
			if ctx.Err() != nil {
				return nil
			}
			return slices.DeleteFunc(recipients(), func(id placement.NodeID) bool { return slices.Contains(answered, id) })
		},
		Accept: func(from placement.NodeID, body []byte) bool {
			answer, ok := q.answer.decode(body)
			if !ok || slices.Contains(answered, from) {
				return false
			}
			answered = append(answered, from)
			each(from, answer)
			return true
		},
	})
}
