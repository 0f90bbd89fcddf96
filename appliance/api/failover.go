package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"

	"petal/appliance/api/internal/protocol"
)

const (
	maxAddresses = 64
	// A read also goes to the next node if the current one has not accepted the connection after connectDelay, or has
	// not answered answerDelay after that. A node may take half a second to ask other nodes for their figures.
	connectDelay = 250 * time.Millisecond
	answerDelay  = time.Second
)

// failover sends each request to one of several nodes of a cluster. It is safe for concurrent use.
//
// A read may reach several nodes, and the first good answer counts. A change is sent exactly once, because a node
// that fails to answer may have applied it. It goes to a node that has just answered a read.
type failover struct {
	nodes []http.RoundTripper
	first atomic.Int64 // index of the node that gave the last good answer
}

func (f *failover) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method == http.MethodGet {
		a := f.read(req)
		return a.resp, a.err
	}
	node, err := f.choose(req)
	if err != nil {
		if req.Body != nil {
			req.Body.Close()
		}
		return nil, err
	}
	resp, err := node.RoundTrip(req)
	if _, unsent := errors.AsType[*Error](err); err != nil && !unsent && req.Context().Err() == nil {
		return nil, &Error{Kind: Unreachable, Message: "the node has closed the connection: " + err.Error(),
			Advice: "the change may have been made, so it was not sent to another node; check the result before you repeat it"}
	}
	return resp, err
}

// choose returns the node for a change. Unless no node has a quorum, that node has applied all earlier changes.
func (f *failover) choose(change *http.Request) (http.RoundTripper, error) {
	ctx, cancel := context.WithTimeoutCause(change.Context(), protocol.Timeout, errTimeout)
	defer cancel()
	probe, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://petal/v1/sync", nil)
	if err != nil {
		return nil, err
	}
	probe.Header.Set("Authorization", change.Header.Get("Authorization"))
	a := f.read(probe)
	a.discard()
	return f.nodes[a.node], a.err
}

// attempt is the result of sending a read to one node.
type attempt struct {
	node int
	resp *http.Response
	err  error
}

// good reports whether no other node can give a better answer.
func (a attempt) good() bool {
	return a.err == nil && a.resp.StatusCode != http.StatusServiceUnavailable && a.resp.Header.Get(protocol.QuorumHeader) != "no"
}

func (a attempt) discard() {
	if a.resp != nil {
		a.resp.Body.Close()
	}
}

// read asks one node after the other, without giving up on the earlier ones, until one gives a good answer. Otherwise it
// returns the answer of a node without a quorum, or an error that names all nodes.
func (f *failover) read(req *http.Request) attempt {
	first, count := int(f.first.Load()), len(f.nodes)
	results, connected := make(chan attempt, count), make(chan int, count)
	cancels := map[int]context.CancelFunc{} // of the attempts whose results are still to come
	defer func() {
		for _, cancel := range cancels {
			cancel()
			go func() { (<-results).discard() }()
		}
	}()
	var poor attempt // the first answer that was not good
	var failures []error
	next := time.NewTimer(0)
	defer next.Stop()
	for started, latest := 0, 0; started < count || len(cancels) > 0; {
		select {
		case <-next.C:
			if started == count && poor.resp != nil { // do not let silent nodes withhold the only answer
				return poor
			} else if started < count {
				latest, started = (first+started)%count, started+1
				cancels[latest] = f.start(req, latest, connected, results)
				next.Reset(connectDelay)
			}
		case node := <-connected:
			if _, pending := cancels[node]; pending && node == latest {
				next.Reset(answerDelay)
			}
		case a := <-results:
			delete(cancels, a.node)
			switch {
			case a.good():
				poor.discard()
				f.first.Store(int64(a.node))
				return a
			case a.err != nil:
				failures = append(failures, a.err)
			case poor.resp == nil:
				poor = a
			default:
				a.discard()
			}
			if started == count {
				next.Reset(answerDelay)
			} else if a.node == latest {
				next.Reset(0)
			}
		}
	}
	if poor.resp != nil {
		return poor
	}
	return attempt{err: noNodeAnswers(failures)}
}

// start sends a read to one node in the background. It reports once to results, and at most once to connected.
func (f *failover) start(req *http.Request, node int, connected chan<- int, results chan<- attempt) context.CancelFunc {
	ctx, cancel := context.WithCancel(req.Context())
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected <- node }})
	go func() {
		resp, err := f.nodes[node].RoundTrip(req.Clone(ctx))
		if err != nil {
			cancel()
		} else {
			resp.Body = cancelingBody{resp.Body, cancel}
		}
		results <- attempt{node, resp, err}
	}()
	return cancel
}

// cancelingBody releases the context of a request when its response is closed.
type cancelingBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b cancelingBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}

func noNodeAnswers(failures []error) *Error {
	out := &Error{Kind: Unreachable, Advice: "check the addresses, and that the nodes are running"}
	var texts []string
	for _, err := range failures {
		if e, ok := errors.AsType[*Error](err); ok {
			out.Advice = e.Advice
		}
		texts = append(texts, err.Error())
	}
	out.Message = "none of the nodes answers: " + strings.Join(texts, "; ")
	return out
}
