package query

import (
	"slices"
	"sync"
	"time"

	"petal/cluster/meta"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// Config is what a Service needs from its node. The functions must not block or call the Service.
type Config struct {
	Self  placement.NodeID
	Clock times.Clock
	Times times.Source
	State func() *meta.State
	// Send sends a message to another node, and may lose it.
	Send func(to placement.NodeID, m *wire.Message) bool
	// Silent reports whether this node has lost contact with another one.
	Silent func(placement.NodeID) bool
	// Closed reports whether the node has stopped, and Lapsed whether it has lost its lease.
	Closed, Lapsed func() bool
}

// Service sends one node's requests and answers those of other nodes. It is safe for concurrent use
// and starts no goroutine.
type Service struct {
	cfg Config

	mu       sync.Mutex
	last     uint64     // number of the latest request
	pending  []*Request // oldest first
	handlers map[route]func(from placement.NodeID, m *wire.Message)
}

// route identifies a question on the wire.
type route struct {
	kind wire.Kind
	code uint8
}

// answerKinds maps each kind of request to the kind of its answer.
var answerKinds = map[wire.Kind]wire.Kind{wire.Ask: wire.Answer, wire.Sessions: wire.SessionsHere, wire.Barrier: wire.BarrierDone}

// New returns a Service that has no handlers yet.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, handlers: map[route]func(placement.NodeID, *wire.Message){}}
}

// Request is one message to several nodes. The Service resends it at intervals of Times.Renewal/2 to the
// nodes that have not answered, until all have answered or it times out. Most callers use a Question instead.
type Request struct {
	Message wire.Message // Start sets Index to the number of the request
	Timeout time.Duration
	Urgent  bool // the request is also resent by Wake, and fails when the node loses its lease

	// Missing returns the nodes that have yet to answer. Accept receives the body of an answer, which
	// it must not keep, and reports whether the answer is valid. The Service is locked during both.
	Missing func() []placement.NodeID
	Accept  func(from placement.NodeID, body []byte) bool
	// Overdue, if set, is called after each attempt once the request is older than Times.Lease.
	Overdue func()
	// Done is called once, with the nodes that have not answered. Accept is not called after that.
	Done func(silent []placement.NodeID)

	began time.Duration
}

// Start sends a request. Its Done may be called before Start returns.
func (s *Service) Start(r *Request) {
	r.began = s.cfg.Clock.Now()
	s.mu.Lock()
	s.last++
	r.Message.Index = s.last
	s.pending = append(s.pending, r)
	s.mu.Unlock()
	s.repeat(r)
}

func (s *Service) repeat(r *Request) {
	if s.attempt(r) {
		s.cfg.Clock.AfterFunc(s.cfg.Times.Current().Renewal/2, func() { s.repeat(r) })
	}
}

// attempt sends the request to the missing nodes, or finishes it. It reports whether the request was sent.
func (s *Service) attempt(r *Request) bool {
	s.mu.Lock()
	if !slices.Contains(s.pending, r) {
		s.mu.Unlock()
		return false
	}
	missing := r.Missing()
	s.mu.Unlock()
	age := s.cfg.Clock.Now() - r.began
	if len(missing) == 0 || age >= r.Timeout || s.cfg.Closed() || r.Urgent && s.cfg.Lapsed() {
		s.Finish(r, missing)
		return false
	}
	for _, to := range missing {
		m := r.Message
		s.Send(to, &m)
	}
	if r.Overdue != nil && age >= s.cfg.Times.Current().Lease {
		r.Overdue()
	}
	return true
}

// Finish calls the request's Done with silent, unless the request has finished already.
func (s *Service) Finish(r *Request, silent []placement.NodeID) {
	s.mu.Lock()
	i := slices.Index(s.pending, r)
	if i >= 0 {
		s.pending = slices.Delete(s.pending, i, i+1)
	}
	s.mu.Unlock()
	if i >= 0 {
		r.Done(silent)
	}
}

// Wake resends the urgent requests. The node calls it for each new state and when it loses its lease.
func (s *Service) Wake() {
	s.mu.Lock()
	pending := slices.Clone(s.pending)
	s.mu.Unlock()
	for _, r := range pending {
		if r.Urgent {
			s.attempt(r)
		}
	}
}

// Send sends a request or an answer to a node, which may be this one.
func (s *Service) Send(to placement.NodeID, m *wire.Message) {
	if to == s.cfg.Self {
		s.Receive(to, m)
		return
	}
	s.cfg.Send(to, m)
}

// HandleRaw sets the handler for the requests of one kind and code. handle must neither block nor keep m.
func (s *Service) HandleRaw(kind wire.Kind, code uint8, handle func(from placement.NodeID, m *wire.Message)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handlers[route{kind, code}] = handle
}

// Receive processes a request or an answer. A request without a handler is dropped, and its sender repeats it.
func (s *Service) Receive(from placement.NodeID, m *wire.Message) {
	s.mu.Lock()
	if handle := s.handlers[route{m.Kind, m.Code}]; handle != nil {
		s.mu.Unlock()
		handle(from, m)
		return
	}
	i := slices.IndexFunc(s.pending, func(r *Request) bool {
		q := &r.Message // request numbers start over after a restart, so the other fields must match too
		return q.Index == m.Index && answerKinds[q.Kind] == m.Kind && q.Code == m.Code && q.Key == m.Key && q.VVer == m.VVer
	})
	if i < 0 || !s.pending[i].Accept(from, m.Body) {
		s.mu.Unlock()
		return
	}
	r := s.pending[i]
	complete := len(r.Missing()) == 0
	s.mu.Unlock()
	if complete {
		s.Finish(r, nil)
	}
}
