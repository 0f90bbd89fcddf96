package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// fanout is one request to several servers. It is sent again and again to those that
// have not answered, until none is missing or its time is up. Each has a number, and only
// an answer to that very request counts.
type fanout struct {
	request wire.Message  // Index becomes the number
	limit   time.Duration // for how long it is tried
	urgent  bool          // it is also looked at with each new state, and ends with the lease

	// missing returns the servers that have still to answer. accept takes the body of an
	// answer and reports whether it makes sense. fanouts.mu is held in both.
	missing func() []placement.NodeID
	accept  func(from placement.NodeID, body []byte) bool
	overdue func()                          // nil, or called with each attempt after Times.Lease
	done    func(silent []placement.NodeID) // called once, with those that are missing in the end

	n     *Node
	since time.Duration
}

// fanouts are the requests under way.
type fanouts struct {
	mu   sync.Mutex
	last uint64 // number
	list []*fanout
}

// fanOut begins a request. done may be called before it returns.
func (n *Node) fanOut(f *fanout) {
	f.n, f.since = n, n.env.Clock.Now()
	fs := &n.fanouts
	fs.mu.Lock()
	fs.last++
	f.request.Index = fs.last
	fs.list = append(fs.list, f)
	fs.mu.Unlock()
	f.attempt()
}

// attempt sends the request to the missing servers, and again after a while.
func (f *fanout) attempt() {
	if f.resend() {
		f.n.env.Clock.AfterFunc(f.n.opt.Times.Renewal/2, f.attempt)
	}
}

// resend sends the request to the missing servers, or ends it. It reports whether it goes
// on.
func (f *fanout) resend() bool {
	n, fs := f.n, &f.n.fanouts
	fs.mu.Lock()
	if !slices.Contains(fs.list, f) {
		fs.mu.Unlock()
		return false
	}
	missing := f.missing()
	fs.mu.Unlock()
	age := n.env.Clock.Now() - f.since
	if len(missing) == 0 || age >= f.limit || n.ctx.Err() != nil || f.urgent && n.coord.Lapsed() {
		f.end(missing)
		return false
	}
	for _, srv := range missing {
		m := f.request
		n.send(srv, &m)
	}
	if f.overdue != nil && age >= n.opt.Times.Lease {
		f.overdue()
	}
	return true
}

// end ends the request, once.
func (f *fanout) end(silent []placement.NodeID) {
	fs := &f.n.fanouts
	fs.mu.Lock()
	i := slices.Index(fs.list, f)
	if i >= 0 {
		fs.list = slices.Delete(fs.list, i, i+1)
	}
	fs.mu.Unlock()
	if i >= 0 {
		f.done(silent)
	}
}

// receive takes a server's answer to a request of that kind.
func (fs *fanouts) receive(from placement.NodeID, kind wire.Kind, m *wire.Message) {
	fs.mu.Lock()
	i := slices.IndexFunc(fs.list, func(f *fanout) bool {
		r := &f.request
		return r.Kind == kind && r.Index == m.Index && r.Code == m.Code && r.Key == m.Key && r.VVer == m.VVer // numbers are of one life
	})
	if i < 0 || !fs.list[i].accept(from, m.Body) {
		fs.mu.Unlock()
		return
	}
	f := fs.list[i]
	over := len(f.missing()) == 0
	fs.mu.Unlock()
	if over {
		f.end(nil)
	}
}

// wake looks at the urgent requests again: there is a new state, or no lease any more.
func (fs *fanouts) wake() {
	fs.mu.Lock()
	list := slices.Clone(fs.list)
	fs.mu.Unlock()
	for _, f := range list {
		if f.urgent {
			f.resend()
		}
	}
}

// send sends a message to a server, which may be this one.
func (n *Node) send(to placement.NodeID, m *wire.Message) {
	if to == n.self {
		n.Receive(to, n.incarnationNow(), m)
	} else if n.net != nil {
		n.net.Send(to, m)
	}
}

// askNodes asks all other nodes at which initiators may log in, but for those of an
// older release than the request. done comes after 2 Times.Lease and an attempt at the
// latest.
func (n *Node) askNodes(feature meta.Feature, request wire.Message, accept func(from placement.NodeID, body []byte) bool, done func(silent []placement.NodeID)) {
	var answered []placement.NodeID
	asked := false
	n.fanOut(&fanout{request: request, limit: 2 * n.opt.Times.Lease, done: done,
		missing: func() (out []placement.NodeID) {
			for _, srv := range n.State().Nodes() {
				// Nobody is logged in at a node without a lease (R5). It is asked once all
				// the same: it may be back without anybody having noted it yet.
				idle := srv.Kind == meta.Witness || srv.Incarnation == 0 || !srv.Down.IsZero() && asked
				if srv.ID != n.self && !idle && feature.In(srv.Release) && !slices.Contains(answered, srv.ID) {
					out = append(out, srv.ID)
				}
			}
			asked = true
			return out
		},
		accept: func(from placement.NodeID, body []byte) bool {
			ok := !slices.Contains(answered, from) && accept(from, body)
			if ok {
				answered = append(answered, from)
			}
			return ok
		}})
}

// gather asks the other nodes a question, and returns the answers that have come when ctx ends or
// none is missing, together with this node's own.
func (n *Node) gather(ctx context.Context, code uint8, question, own []byte) map[placement.NodeID][]byte {
	var mu sync.Mutex
	all := map[placement.NodeID][]byte{n.self: own}
	over := make(chan struct{})
	n.askNodes(meta.Questions, wire.Message{Kind: wire.Ask, Code: code, Body: question}, func(from placement.NodeID, body []byte) bool {
		mu.Lock()
		defer mu.Unlock()
		all[from] = slices.Clone(body)
		return true
	}, func([]placement.NodeID) { close(over) })
	select {
	case <-over:
	case <-ctx.Done():
	}
	mu.Lock()
	defer mu.Unlock()
	return maps.Clone(all)
}
