package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"

	"petal/appliance/api/internal/protocol"
)

const maxAnswer = 64 << 20 // bytes of one answer

// Client talks to a node, through its admin socket or over the network. It implements Service.
// Its methods wait for the answer. Errors are *Error, except those of Unusable.
type Client struct {
	http http.Client
	// OnStale, if not nil, is called when an answer comes from a node that has no majority. Its
	// information about the cluster may be old.
	OnStale func()
	// OnWarning, if not nil, is called with each warning that an answer contains.
	OnWarning func(string)

	timeout  time.Duration // how long to wait for answers to requests that change nothing
	token    string        // sent with each request; empty on a socket, which needs none
	unusable error         // if set, every call fails with it
}

// errSilent ends a request that is not answered.
var errSilent = errors.New("no answer")

var _ Service = (*Client)(nil)

// NewClient returns a client of the socket at path. It connects for each call, which costs
// little. So a client that is not used any more leaves nothing open.
func NewClient(path string) *Client {
	return newClient(func(ctx context.Context) (net.Conn, error) { return dial(ctx, path) })
}

func newClient(connect func(context.Context) (net.Conn, error)) *Client {
	return &Client{timeout: protocol.Timeout, http: http.Client{Transport: &http.Transport{
		DisableKeepAlives:     true,
		ExpectContinueTimeout: protocol.Timeout,
		DialContext:           func(ctx context.Context, _, _ string) (net.Conn, error) { return connect(ctx) },
	}}}
}

// Unusable returns a client whose every call fails with err.
func Unusable(err error) *Client { return &Client{unusable: err} }

// Remote reports whether the client talks to the node over the network.
func (c *Client) Remote() bool { return c.token != "" }

// call sends body, unless it is nil: an io.Reader as it is, anything else as JSON. It decodes the
// answer into answer, unless that is nil.
func (c *Client) call(ctx context.Context, method, path string, body, answer any) error {
	r, ready := body.(io.Reader)
	if body != nil && !ready {
		b, err := json.Marshal(body)
		if err != nil {
			return err
		}
		r = bytes.NewReader(b)
	}
	if method == http.MethodGet {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, c.timeout, errSilent)
		defer cancel()
	}
	resp, err := c.send(ctx, method, path, r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if c.OnStale != nil && resp.StatusCode < 300 && resp.Header.Get(protocol.QuorumHeader) == "no" {
		c.OnStale()
	}
	for _, w := range resp.Header.Values(protocol.WarningHeader) {
		if text, err := strconv.Unquote(w); err == nil && c.OnWarning != nil {
			c.OnWarning(text)
		}
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return c.brokeOff(ctx, err)
	}
	if resp.StatusCode >= 300 {
		return restore(answeredError(resp, text), body)
	}
	if answer == nil {
		return nil
	}
	return json.Unmarshal(text, answer)
}

// send sends a request and returns the answer's beginning.
func (c *Client) send(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	if c.unusable != nil {
		return nil, c.unusable
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://petal"+path, body)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("TE", "trailers")       // see routeStream
	if body != nil && req.GetBody == nil { // what is long is not sent to who refuses it
		req.Header.Set("Content-Type", protocol.StreamType)
		req.Header.Set("Expect", "100-continue")
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.brokeOff(ctx, err)
	}
	return resp, nil
}

// brokeOff says what became of a question that has no answer, or half of one.
func (c *Client) brokeOff(ctx context.Context, err error) error {
	var e *Error
	switch {
	case context.Cause(ctx) == errSilent: // whatever took so long, including the connection
		return &Error{Kind: Unreachable, Message: fmt.Sprintf("the node has not answered for %v", c.timeout), Advice: "its process is stopped, or hangs: look at it and its log, or ask another node"}
	case errors.As(err, &e), errors.As(context.Cause(ctx), &e):
		return e
	}
	var asked *url.Error
	if errors.As(err, &asked) {
		err = asked.Err // without what was asked
	}
	advice := "see its log; it may be stopping"
	if c.Remote() {
		advice += ", or it no longer accepts the token"
	}
	return &Error{Kind: Unreachable, Message: fmt.Sprintf("the node has closed the connection: %v", err), Advice: advice}
}

// ErrOlder is returned if the node's release does not support the request.
var ErrOlder = &Error{Kind: Internal, Message: "this node runs an older release of petal, which can't do that yet", Advice: "upgrade it, and the others; if petal is upgraded there, restart the node"}

func answeredError(resp *http.Response, text []byte) *Error {
	e := &Error{}
	if json.Unmarshal(text, e) != nil || e.Message == "" {
		if resp.StatusCode == http.StatusNotFound { // the node has no such route
			return ErrOlder
		}
		e = &Error{Kind: Internal, Message: fmt.Sprintf("the node answered %s", resp.Status), Advice: "does it run another version? compare `petal version` and `petal status`"}
	}
	return e
}

// restore is the client's counterpart of withhold. It puts the values that the client has sent
// back into a refusal, except for the secrets, so that the user sees which disk or user is meant.
func restore(e *Error, body any) *Error {
	if e == ErrOlder || body == nil || !protocol.TakesSecrets(reflect.TypeOf(body)) {
		return e
	}
	var pairs []string
	for _, f := range protocol.FieldsOf(protocol.TreeOf(body)) {
		if !f.Secret {
			value := Excerpt(f.Value, protocol.MaxText)
			pairs = append(pairs, `"`+f.Place+`"`, strconv.Quote(value), f.Place, value)
		}
	}
	r := strings.NewReplacer(pairs...)
	return &Error{Kind: e.Kind, Message: r.Replace(e.Message), Advice: r.Replace(e.Advice)}
}

func get[T any](ctx context.Context, c *Client, method, path string, body any) (answer T, err error) {
	err = c.call(ctx, method, path, body, &answer)
	return answer, err
}

func diskPath(name string) string   { return "/v1/disks/" + url.PathEscape(name) }
func targetPath(name string) string { return "/v1/targets/" + url.PathEscape(name) }

// Status asks how the node is.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return get[Status](ctx, c, "GET", "/v1/status", nil)
}

// Disks lists the disks by name.
func (c *Client) Disks(ctx context.Context) ([]Disk, error) {
	return get[[]Disk](ctx, c, "GET", "/v1/disks", nil)
}

// Disk returns one disk.
func (c *Client) Disk(ctx context.Context, name string) (Disk, error) {
	return get[Disk](ctx, c, "GET", diskPath(name), nil)
}

// CreateDisk makes a disk.
func (c *Client) CreateDisk(ctx context.Context, d NewDisk) (Disk, error) {
	return get[Disk](ctx, c, "POST", "/v1/disks", d)
}

// ChangeDisk resizes a disk or changes how it behaves.
func (c *Client) ChangeDisk(ctx context.Context, name string, change DiskChange) (Disk, error) {
	return get[Disk](ctx, c, "PATCH", diskPath(name), change)
}

// DeleteDisk removes a disk and all its data.
func (c *Client) DeleteDisk(ctx context.Context, name string, d DeleteDisk) error {
	return c.call(ctx, "DELETE", fmt.Sprintf("%s?force=%t&snapshots=%t", diskPath(name), d.Force, d.Snapshots), nil, nil)
}

// Targets lists the targets by name.
func (c *Client) Targets(ctx context.Context) ([]Target, error) {
	return get[[]Target](ctx, c, "GET", "/v1/targets", nil)
}

// Target returns one target.
func (c *Client) Target(ctx context.Context, name string) (Target, error) {
	return get[Target](ctx, c, "GET", targetPath(name), nil)
}

// CreateTarget makes a target without LUNs.
func (c *Client) CreateTarget(ctx context.Context, name string) (Target, error) {
	return get[Target](ctx, c, "POST", "/v1/targets", protocol.NameBody{Name: name})
}

// DeleteTarget removes a target; its disks stay.
func (c *Client) DeleteTarget(ctx context.Context, name string, force bool) error {
	return c.call(ctx, "DELETE", targetPath(name)+"?force="+strconv.FormatBool(force), nil, nil)
}

// Logins lists who is logged in to a target, at any node.
func (c *Client) Logins(ctx context.Context, target string) ([]Login, error) {
	return get[[]Login](ctx, c, "GET", targetPath(target)+"/logins", nil)
}

// MapLUN makes a disk a LUN of a target.
func (c *Client) MapLUN(ctx context.Context, target string, lun *uint16, disk string, initiators ...string) (Target, error) {
	return get[Target](ctx, c, "POST", targetPath(target)+"/luns", protocol.MapBody{Disk: disk, LUN: lun, Initiators: initiators})
}

// UnmapLUN takes a LUN out of a target; the disk stays.
func (c *Client) UnmapLUN(ctx context.Context, target string, lun uint16, force bool) error {
	return c.call(ctx, "DELETE", fmt.Sprintf("%s/luns/%d?force=%t", targetPath(target), lun, force), nil, nil)
}

// SetACL replaces the initiators that may log in; none means all may.
func (c *Client) SetACL(ctx context.Context, target string, initiators []string) (Target, error) {
	if initiators == nil {
		initiators = []string{}
	}
	return get[Target](ctx, c, "PUT", targetPath(target)+"/acl", protocol.AclBody{Initiators: initiators})
}

// SetCHAP sets or removes a target's account.
func (c *Client) SetCHAP(ctx context.Context, target string, account CHAPAccount) (Target, error) {
	return get[Target](ctx, c, "PUT", targetPath(target)+"/chap", account)
}

// DiscoveryCHAP shows the account of discovery sessions.
func (c *Client) DiscoveryCHAP(ctx context.Context) (CHAP, error) {
	return get[CHAP](ctx, c, "GET", "/v1/discovery/chap", nil)
}

// SetDiscoveryCHAP sets or removes the account of discovery sessions.
func (c *Client) SetDiscoveryCHAP(ctx context.Context, account CHAPAccount) error {
	return c.call(ctx, "PUT", "/v1/discovery/chap", account, nil)
}

// Sessions lists who is logged in.
func (c *Client) Sessions(ctx context.Context) ([]Session, error) {
	return get[[]Session](ctx, c, "GET", "/v1/sessions", nil)
}

// KillSession ends a session; its initiator will normally log in again.
func (c *Client) KillSession(ctx context.Context, id string) error {
	return c.call(ctx, "DELETE", "/v1/sessions/"+url.PathEscape(id), nil, nil)
}

// Nodes lists the members of the cluster.
func (c *Client) Nodes(ctx context.Context) ([]Node, error) {
	return get[[]Node](ctx, c, "GET", "/v1/nodes", nil)
}

// RemoveNode takes a node out of the cluster for good.
func (c *Client) RemoveNode(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", "/v1/nodes/"+url.PathEscape(name), nil, nil)
}

// DrainNode has a node's data move to the others, or ends that.
func (c *Client) DrainNode(ctx context.Context, name string, on bool) error {
	return c.call(ctx, "PUT", "/v1/nodes/"+url.PathEscape(name)+"/drain", protocol.OnBody{On: on}, nil)
}

// MaintainNode says that a node will be off for a while and back with its data, or that
// this is over.
func (c *Client) MaintainNode(ctx context.Context, name string, on bool) (Maintenance, error) {
	return get[Maintenance](ctx, c, "PUT", "/v1/nodes/"+url.PathEscape(name)+"/maintenance", protocol.OnBody{On: on})
}

// DrainBrick has the data of one disk of a node move to others, or ends that.
func (c *Client) DrainBrick(ctx context.Context, node string, brick uint32, on bool) error {
	return c.call(ctx, "PUT", brickPath(node, brick)+"/drain", protocol.OnBody{On: on}, nil)
}

// RemoveBrick takes an empty disk out of a node.
func (c *Client) RemoveBrick(ctx context.Context, node string, brick uint32) error {
	return c.call(ctx, "DELETE", brickPath(node, brick), nil, nil)
}

func brickPath(node string, brick uint32) string {
	return fmt.Sprintf("/v1/nodes/%s/bricks/%d", url.PathEscape(node), brick)
}

// Reload has the node read its configuration again.
func (c *Client) Reload(ctx context.Context) error {
	return c.call(ctx, "POST", "/v1/reload", nil, nil)
}

// Rebalance says whether data also moves for even shares.
func (c *Client) Rebalance(ctx context.Context, on bool) error {
	return c.call(ctx, "PUT", "/v1/rebalance", protocol.OnBody{On: on}, nil)
}

// RebalanceNow has data move until all nodes have their share, once, and returns when that
// has begun.
func (c *Client) RebalanceNow(ctx context.Context) error {
	return c.call(ctx, "POST", "/v1/rebalance", nil, nil)
}

// Moves says what moves between nodes.
func (c *Client) Moves(ctx context.Context) (Moves, error) {
	return get[Moves](ctx, c, "GET", "/v1/moves", nil)
}

// ReportEnd says that the process of a node has ended.
func (c *Client) ReportEnd(ctx context.Context, name string, incarnation uint64) error {
	return c.call(ctx, "POST", "/v1/nodes/"+url.PathEscape(name)+"/ended", protocol.EndBody{Incarnation: incarnation}, nil)
}

// CreateToken makes a token with which nodes join.
func (c *Client) CreateToken(ctx context.Context, t NewToken) (Token, error) {
	return get[Token](ctx, c, "POST", "/v1/tokens", t)
}

// AccessTokens lists who may administer the cluster over the network.
func (c *Client) AccessTokens(ctx context.Context) ([]Access, error) {
	return get[[]Access](ctx, c, "GET", "/v1/access", nil)
}

// CreateAccess makes an access token. Its text is in this answer and nowhere else.
func (c *Client) CreateAccess(ctx context.Context, a NewAccess) (Access, error) {
	return get[Access](ctx, c, "POST", "/v1/access", a)
}

// RemoveAccess removes an access token.
func (c *Client) RemoveAccess(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", "/v1/access/"+url.PathEscape(name), nil, nil)
}

// Links lists the groups of nodes that hold the same data.
func (c *Client) Links(ctx context.Context) ([]Link, error) {
	return get[[]Link](ctx, c, "GET", "/v1/links", nil)
}

// ForceLink takes one node's copy for the truth.
func (c *Client) ForceLink(ctx context.Context, id string, f ForceLink) error {
	return c.call(ctx, "POST", "/v1/links/"+url.PathEscape(id)+"/force", f, nil)
}

// Events lists what happened after the event of that number.
func (c *Client) Events(ctx context.Context, after uint64) ([]Event, error) {
	return get[[]Event](ctx, c, "GET", fmt.Sprintf("/v1/events?after=%d", after), nil)
}

// Throttle bounds how fast the node copies what it has missed.
func (c *Client) Throttle(ctx context.Context, rate int64) error {
	return c.call(ctx, "PUT", "/v1/throttle", protocol.ThrottleBody{Rate: rate}, nil)
}

// Cut has the node hear and say nothing to other nodes, or ends that.
func (c *Client) Cut(ctx context.Context, on bool) error {
	return c.call(ctx, "PUT", "/v1/debug/cut", protocol.OnBody{On: on}, nil)
}
