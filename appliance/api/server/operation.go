package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
)

// router registers operations with huma, and holds the optional hooks of the Service.
type router struct {
	huma.API
	audited    func(Change)
	settled    func(context.Context)                                     // called before each change; waits until a new node has the cluster state
	attribute  func(context.Context, string, netip.Addr) context.Context // attaches the caller to the context
	scoper     Scoper                                                    // nil if the Service does not support narrow tokens
	operations []*operation
}

const (
	tokenScheme = "token"
	// statusPath is the only operation that accepts tokens even if the node's state is outdated.
	statusPath = "/v1/status"
)

// operation holds the rules for the requests of one route. They are derived from its role and its types.
type operation struct {
	router                *router
	required              api.Role
	rule                  scopeRule
	method, path, summary string
	input, output         reflect.Type

	hasBody  bool // it takes a JSON body
	secret   bool // it takes a secret, so refusals must not quote its body
	grants   bool // its response may hold a secret, such as a new token
	transfer bool // it is a download or an upload, which may take any time
	audited  bool // all requests are audited; if false, only those that are refused before they reach the Service

	repeats *repeats // nil unless the operation is repetitive
}

// register returns the handler that registers f as the operation of a route.
func register[I, O any](f func(context.Context, *I, *[]string) (*O, error)) handler {
	return func(r *router, route route) {
		method, path, _ := strings.Cut(route.pattern, " ")
		input := reflect.TypeFor[I]()
		_, hasBody := input.FieldByName(bodyKey)
		_, uploads := input.FieldByName("upload")
		_, downloads := any(new(O)).(*huma.StreamResponse)
		rules := &operation{router: r, required: route.role, rule: route.scope, method: method, path: path, summary: route.summary,
			input: input, output: reflect.TypeFor[O](),
			hasBody: hasBody, secret: protocol.HasSecrets(input), grants: protocol.HasSecrets(reflect.TypeFor[O]()),
			transfer: uploads || downloads, audited: method != http.MethodGet || route.role != api.Viewer || downloads}
		r.operations = append(r.operations, rules)
		if r.API == nil { // the caller wants only the description
			return
		}
		op := huma.Operation{Method: method, Path: path, OperationID: strings.ReplaceAll(route.summary, " ", "-"), Summary: route.summary,
			MaxBodyBytes: maxBody, BodyReadTimeout: -1, Middlewares: huma.Middlewares{rules.serve}} // serve reads the body before huma does
		if route.role == onSocket {
			op.Description = "On the admin socket only."
		} else {
			op.Description = rules.describePermits()
			op.Security = []map[string][]string{{tokenScheme: {string(route.role)}}}
		}
		huma.Register(r.API, op, func(ctx context.Context, in *I) (*O, error) {
			c := callOf(ctx)
			if err := cmp.Or(c.checkFields(in), c.checkNames(in)); err != nil {
				return nil, c.end(err)
			}
			c.begin(in)
			warnings := new([]string)
			ctx = context.WithValue(ctx, protocol.WarningsKey{}, warnings)
			if method != http.MethodGet {
				r.settled(ctx)
			}
			answer, err := f(ctx, in, warnings)
			if err == nil && rules.grants { // a caller whose token was revoked meanwhile must not keep its access with a new token
				err = c.checkToken()
			}
			if failed := c.end(err); failed != nil {
				return nil, failed
			}
			return answer, nil
		})
	}
}

// call is one request of an operation.
type call struct {
	*operation
	origin
	ctx    context.Context
	cancel context.CancelCauseFunc

	version string // see IfVersion
	record  Change
	reached bool           // the request has reached the Service
	request map[string]any // from protocol.TreeOf; nil unless the request has reached the Service and is audited
	bytes   atomic.Int64   // of a transfer
}

type callKey struct{}

func callOf(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// IfVersion returns the version of a target or snapshot on which the request in ctx depends, or "". See api.IfVersion.
func IfVersion(ctx context.Context) string {
	if c := callOf(ctx); c != nil {
		return c.version
	}
	version, _ := ctx.Value(protocol.VersionKey{}).(string) // a job calls the service directly
	return version
}

// Forced reports whether the caller has used api.Forced.
func Forced(ctx context.Context) bool { return ctx.Value(protocol.ForceKey{}) != nil }

// withBoundDisks returns a context in which api.BoundDisks returns what the client has bound.
func withBoundDisks(ctx context.Context, h http.Header) context.Context {
	bound := map[string]string{}
	for _, text := range h.Values(protocol.DiskHeader) {
		name, id, _ := strings.Cut(text, "=")
		bound[name] = id
	}
	return context.WithValue(ctx, protocol.DisksKey{}, bound)
}

var errAborted = errors.New("the request was aborted")

// serve takes each request through the same steps. It checks the caller's role and the size limits. It then
// calls next, in which huma validates the request and the Service executes it. Finally it writes the audit
// record.
func (o *operation) serve(h huma.Context, next func(huma.Context)) {
	r, w := humago.Unwrap(h)
	c := &call{operation: o, origin: originOf(r.Context()), record: recordOf(r, o.summary, !o.secret)}
	c.version = strings.Trim(r.Header.Get(protocol.VersionHeader), `"*`)
	c.record.Err = errAborted // until end is called
	ctx := withBoundDisks(context.WithValue(r.Context(), callKey{}, c), r.Header)
	if r.Header.Get(protocol.ForceHeader) == "yes" {
		ctx = api.Forced(ctx)
	}
	c.ctx, c.cancel = context.WithCancelCause(o.router.attribute(ctx, c.Name, c.address))
	defer c.cancel(nil)
	defer c.audit()
	if err := c.admit(w, r); err != nil {
		writeError(w, c.end(err))
		return
	}
	if o.transfer && c.recheck != nil {
		defer c.watch(http.NewResponseController(w))()
	}
	next(huma.WithContext(h, c.ctx))
}

// admit makes the checks that precede parsing. It reads nothing from a caller who may not use the operation.
func (c *call) admit(w http.ResponseWriter, r *http.Request) error {
	if err := c.checkRule(); err != nil {
		return err
	}
	if err := c.checkToken(); err != nil {
		return err
	}
	if err := checkURL(r.URL); err != nil || !c.hasBody {
		return err
	}
	body, err := readBody(w, r)
	if err != nil {
		return err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	return c.checkToken() // the token may have been removed while the body arrived
}

// checkToken checks that the caller's token is still accepted. If it is not, checkToken cancels the call and
// returns the reason. checkToken may be called concurrently.
func (c *call) checkToken() error {
	if c.recheck == nil || c.path == statusPath {
		return nil
	}
	if e, ended := errors.AsType[*api.Error](context.Cause(c.ctx)); ended {
		return e
	}
	if err := c.recheck(c.ctx); err != nil {
		c.cancel(asError(err))
		return err
	}
	return nil
}

// A transfer checks its token as data flows. It also checks the token every watchInterval, because no data
// flows while the transfer waits for the client or the Service. If the token is no longer accepted, the
// transfer has watchGrace to send the reason to the client. After that time, reads and writes on its
// connection fail.
const (
	watchInterval = 200 * time.Millisecond
	watchGrace    = 500 * time.Millisecond
)

// watch checks the token of a transfer in the background, and ends the transfer if the token is no longer
// accepted. The returned function stops the checks.
func (c *call) watch(control *http.ResponseController) (stop func()) {
	var watcher sync.WaitGroup
	stopped := make(chan struct{})
	watcher.Go(func() {
		ticks := time.NewTicker(watchInterval)
		defer ticks.Stop()
		var deadline time.Time
		for {
			select {
			case <-stopped:
				return
			case <-ticks.C:
			}
			if deadline.IsZero() && c.checkToken() != nil {
				deadline = time.Now().Add(watchGrace)
			}
			if !deadline.IsZero() { // set the deadlines at every tick, because the transfer overwrites them
				control.SetReadDeadline(deadline)
				control.SetWriteDeadline(deadline)
			}
		}
	})
	return func() { close(stopped); watcher.Wait() }
}

// begin records that a valid request is being passed to the Service.
func (c *call) begin(in any) {
	if c.reached = true; c.audited || c.secret {
		c.request = protocol.TreeOf(in)
	}
	if c.transfer { // log the start, in case the node stops during the transfer
		started := c.record
		started.Request, started.Started, started.Err = c.described(nil), true, nil
		c.router.audited(started)
	}
}

// end records the result of the call. It returns the error in the form that may be sent, or nil.
func (c *call) end(err error) *api.Error {
	if err == nil {
		c.record.Err = nil
		return nil
	}
	e := asError(err)
	if cause, ended := errors.AsType[*api.Error](context.Cause(c.ctx)); ended {
		e = cause
	}
	if c.secret {
		e = &api.Error{Kind: e.Kind, Code: e.Code, Message: redact(e.Message, c.request[bodyKey]), Advice: redact(e.Advice, c.request[bodyKey])}
	}
	e = bounded(e)
	c.record.Err = e
	shown := *e // the audit log keeps all names
	c.hideNeighbours(&shown.Message, &shown.Advice)
	return &shown
}

// described returns the request's values for an audit record with the given result.
func (c *call) described(result error) []slog.Attr {
	switch {
	case c.request == nil, c.secret && result != nil:
		return c.record.Request // only the URL
	case result != nil:
		return requestOf(c.request, maxRefusedValue)
	}
	return requestOf(c.request, maxAuditValue)
}

func (c *call) audit() {
	if c.audited && !c.repeats.has(c) || !c.reached {
		c.record.Request, c.record.Bytes = c.described(c.record.Err), c.bytes.Load()
		c.router.audited(c.record)
	}
}
