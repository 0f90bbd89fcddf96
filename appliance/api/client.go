package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"syscall"
	"time"

	"petal/appliance/api/internal/protocol"
)

const maxAnswer = 64 << 20 // bytes of one answer

// Client talks to a node through its admin socket or over the network. It implements Service and the optional
// services, and may be used concurrently. Read-only requests time out after 10 seconds. Changes wait until ctx
// ends, or until the node has shown no sign of life for five minutes.
// Errors from the node and from the connection are of type *Error.
type Client struct {
	http http.Client
	// OnStale, if not nil, is called when a response comes from a node that has no quorum, whose view of the
	// cluster may be out of date.
	OnStale func()
	// OnWarning, if not nil, is called with each warning in a response.
	OnWarning func(string)

	timeout  time.Duration // for read-only requests
	token    string        // sent with each request; empty on a socket, which needs none
	unusable error         // if set, every call fails with it
}

// errTimeout is the cause of a context that ended because the node did not respond.
var errTimeout = errors.New("no answer")

var _ Service = (*Client)(nil)

// NewClient returns a client for the admin socket at path. It opens a connection for each call, so it does not
// need to be closed.
func NewClient(path string) *Client {
	return newClient(func(ctx context.Context) (net.Conn, error) { return dial(ctx, path) })
}

func newClient(connect func(context.Context) (net.Conn, error)) *Client {
	return &Client{timeout: protocol.Timeout, http: http.Client{Transport: &http.Transport{
		DisableKeepAlives:     true,
		ExpectContinueTimeout: protocol.Timeout,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := connect(ctx)
			if err != nil {
				return nil, err
			}
			return &watchedConn{Conn: conn, connect: connect}, nil
		},
	}}}
}

// Unusable returns a client whose every call fails with err.
func Unusable(err error) *Client { return &Client{unusable: err} }

// Remote reports whether the client talks to the node over the network.
func (c *Client) Remote() bool { return c.token != "" }

// call sends a request and decodes the response into the last argument, unless that argument is nil. A body
// that is an io.Reader is sent unchanged; any other non-nil body is sent as JSON.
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
		ctx, cancel = context.WithTimeoutCause(ctx, c.timeout, errTimeout)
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
	c.passWarnings(resp)
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	if err != nil {
		return c.connectionError(ctx, err)
	}
	if len(text) > maxAnswer {
		return &Error{Kind: Invalid, Message: "the answer is larger than 64 MiB", Advice: "ask for less, such as the snapshots of one disk"}
	}
	if resp.StatusCode >= 300 {
		return restore(answeredError(resp, text), body)
	}
	if answer == nil {
		return nil
	}
	return json.Unmarshal(text, answer)
}

func (c *Client) passWarnings(resp *http.Response) {
	for _, w := range resp.Header.Values(protocol.WarningHeader) {
		if text, err := strconv.Unquote(w); err == nil && c.OnWarning != nil {
			c.OnWarning(text)
		}
	}
}

// send sends a request and returns the response, whose body is not read yet.
func (c *Client) send(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	if c.unusable != nil {
		return nil, c.unusable
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://petal"+path, body)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("TE", "trailers")       // a download reports a late failure in a trailer
	if body != nil && req.GetBody == nil { // let the server refuse a stream before it is uploaded
		req.Header.Set("Content-Type", protocol.StreamType)
		req.Header.Set("Expect", "100-continue")
	}
	if version, _ := ctx.Value(protocol.VersionKey{}).(string); version != "" {
		req.Header.Set(protocol.VersionHeader, `"`+version+`"`)
	}
	if ctx.Value(protocol.ForceKey{}) != nil {
		req.Header.Set(protocol.ForceHeader, "yes")
	}
	for name, id := range BoundDisks(ctx) {
		req.Header.Add(protocol.DiskHeader, name+"="+id)
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.connectionError(ctx, err)
	}
	return resp, nil
}

// connectionError converts the error of a request that got no response, or an incomplete one.
func (c *Client) connectionError(ctx context.Context, err error) error {
	var e *Error
	switch {
	case context.Cause(ctx) == errTimeout: // includes a timeout while connecting
		return &Error{Kind: Unreachable, Message: fmt.Sprintf("the node has not answered for %v", c.timeout),
			Advice: "the node's process is stopped or hung; check the process and its log, or use another node"}
	case errors.As(err, &e), errors.As(context.Cause(ctx), &e):
		return e
	}
	var wrapper *url.Error
	if errors.As(err, &wrapper) {
		err = wrapper.Err // omit the URL
	}
	advice := "see the node's log; the node may be stopping"
	if c.Remote() {
		advice += ", or it may no longer accept the token"
	}
	return &Error{Kind: Unreachable, Message: fmt.Sprintf("the node has closed the connection: %v", err), Advice: advice}
}

// ErrOlder is returned if the node's version of petal does not support the request.
var ErrOlder = &Error{Kind: Internal, Message: "this node runs an older version of petal, which does not support this request",
	Advice: "upgrade all nodes; if the new version is already installed, restart the node"}

func answeredError(resp *http.Response, text []byte) *Error {
	e := &Error{}
	if json.Unmarshal(text, e) != nil || e.Message == "" {
		if resp.StatusCode == http.StatusNotFound { // the node has no such route
			return ErrOlder
		}
		e = &Error{Kind: Internal, Message: fmt.Sprintf("the node answered %s", resp.Status),
			Advice: "it may run a different version; compare `petal version` with `petal status`"}
	}
	if e.Kind == Invalid && unknownField.MatchString(e.Message) { // a client sends only the fields of its own version
		e.Message, e.Advice = ErrOlder.Message+" ("+e.Message+")", ErrOlder.Advice
	}
	e.Code = codeOf(e)
	return e
}

// restore reverses the redaction of an error. When a request contains secrets, the server replaces all values
// that the error quotes from the request with placeholders such as <user>. restore puts the values from body
// back, except for the secrets, so that the user sees which value is meant.
func restore(e *Error, body any) *Error {
	if e == ErrOlder || body == nil || !protocol.HasSecrets(reflect.TypeOf(body)) {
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
	return &Error{Kind: e.Kind, Code: e.Code, Message: r.Replace(e.Message), Advice: r.Replace(e.Advice)}
}

func get[T any](ctx context.Context, c *Client, method, path string, body any) (answer T, err error) {
	err = c.call(ctx, method, path, body, &answer)
	return answer, err
}

func diskPath(name string) string   { return "/v1/disks/" + url.PathEscape(name) }
func targetPath(name string) string { return "/v1/targets/" + url.PathEscape(name) }

// Status returns the state of the node and its view of the cluster.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return get[Status](ctx, c, "GET", "/v1/status", nil)
}

// Disks lists the disks, sorted by name.
func (c *Client) Disks(ctx context.Context) ([]Disk, error) {
	return get[[]Disk](ctx, c, "GET", "/v1/disks", nil)
}

// Disk returns one disk.
func (c *Client) Disk(ctx context.Context, name string) (Disk, error) {
	return get[Disk](ctx, c, "GET", diskPath(name), nil)
}

// CreateDisk creates an empty disk, a clone or a copy.
func (c *Client) CreateDisk(ctx context.Context, d NewDisk) (Disk, error) {
	return get[Disk](ctx, c, "POST", "/v1/disks", d)
}

// ChangeDisk renames or resizes a disk, or changes its settings.
func (c *Client) ChangeDisk(ctx context.Context, name string, change DiskChange) (Disk, error) {
	return get[Disk](ctx, c, "PATCH", diskPath(name), change)
}

// DeleteDisk deletes a disk, or moves it into the trash if that is on. It refuses a disk that sessions use, unless d.Force is set.
func (c *Client) DeleteDisk(ctx context.Context, name string, d DeleteDisk) error {
	path := fmt.Sprintf("%s?force=%t&snapshots=%t", diskPath(name), d.Force, d.Snapshots)
	if d.Permanently {
		path += "&permanently=true"
	}
	return c.call(ctx, "DELETE", path, nil, nil)
}

// Targets lists the targets, sorted by name.
func (c *Client) Targets(ctx context.Context) ([]Target, error) {
	return get[[]Target](ctx, c, "GET", "/v1/targets", nil)
}

// Target returns one target.
func (c *Client) Target(ctx context.Context, name string) (Target, error) {
	return get[Target](ctx, c, "GET", targetPath(name), nil)
}

// CreateTarget creates a target without LUNs.
func (c *Client) CreateTarget(ctx context.Context, name string) (Target, error) {
	return get[Target](ctx, c, "POST", "/v1/targets", protocol.NameBody{Name: name})
}

// DeleteTarget deletes a target, but not its disks.
func (c *Client) DeleteTarget(ctx context.Context, name string, force bool) error {
	return c.call(ctx, "DELETE", targetPath(name)+"?force="+strconv.FormatBool(force), nil, nil)
}

// Logins lists the initiators that are logged in to a target at any node.
func (c *Client) Logins(ctx context.Context, target string) ([]Login, error) {
	return get[[]Login](ctx, c, "GET", targetPath(target)+"/logins", nil)
}

// MapLUN adds a disk to a target. If lun is nil, it uses the lowest free number. If initiators or groups are
// given, only they see the LUN.
func (c *Client) MapLUN(ctx context.Context, target string, lun *uint16, disk string, initiators ...string) (Target, error) {
	return c.MapDisk(ctx, target, Mapping{Disk: disk, LUN: lun, Initiators: initiators})
}

// UnmapLUN removes a LUN from a target, without deleting the disk.
func (c *Client) UnmapLUN(ctx context.Context, target string, lun uint16, force bool) error {
	return c.call(ctx, "DELETE", fmt.Sprintf("%s/luns/%d?force=%t", targetPath(target), lun, force), nil, nil)
}

// SetACL replaces the list of initiators that may log in. An empty list allows all.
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

// DiscoveryCHAP returns the CHAP user names that discovery sessions require.
func (c *Client) DiscoveryCHAP(ctx context.Context) (CHAP, error) {
	return get[CHAP](ctx, c, "GET", "/v1/discovery/chap", nil)
}

// SetDiscoveryCHAP sets or removes the account of discovery sessions.
func (c *Client) SetDiscoveryCHAP(ctx context.Context, account CHAPAccount) error {
	return c.call(ctx, "PUT", "/v1/discovery/chap", account, nil)
}

// Sessions lists the sessions of the node.
func (c *Client) Sessions(ctx context.Context) ([]Session, error) {
	return get[[]Session](ctx, c, "GET", "/v1/sessions", nil)
}

// KillSession ends a session. Its initiator normally logs in again.
func (c *Client) KillSession(ctx context.Context, id string) error {
	return c.call(ctx, "DELETE", "/v1/sessions/"+url.PathEscape(id), nil, nil)
}

// Nodes lists the members of the cluster.
func (c *Client) Nodes(ctx context.Context) ([]Node, error) {
	return get[[]Node](ctx, c, "GET", "/v1/nodes", nil)
}

// RemoveNode removes a node from the cluster permanently. It refuses to remove the last copy of any data, or the
// last voter.
func (c *Client) RemoveNode(ctx context.Context, name string) error {
	return c.call(ctx, "DELETE", "/v1/nodes/"+url.PathEscape(name), nil, nil)
}

// DrainNode starts or stops moving a node's data to the other nodes. It refuses a drain that could not complete.
func (c *Client) DrainNode(ctx context.Context, name string, on bool) error {
	return c.call(ctx, "PUT", "/v1/nodes/"+url.PathEscape(name)+"/drain", protocol.OnBody{On: on}, nil)
}

// MaintainNode starts or ends the maintenance of a node. During maintenance the node can be turned off, and
// petal does not rebuild the node's copies on other nodes.
func (c *Client) MaintainNode(ctx context.Context, name string, on bool) (Maintenance, error) {
	return get[Maintenance](ctx, c, "PUT", "/v1/nodes/"+url.PathEscape(name)+"/maintenance", protocol.OnBody{On: on})
}

// DrainBrick is like DrainNode for the brick with the given number.
func (c *Client) DrainBrick(ctx context.Context, node string, brick uint32, on bool) error {
	return c.call(ctx, "PUT", brickPath(node, brick)+"/drain", protocol.OnBody{On: on}, nil)
}

// RemoveBrick removes an empty brick from a node.
func (c *Client) RemoveBrick(ctx context.Context, node string, brick uint32) error {
	return c.call(ctx, "DELETE", brickPath(node, brick), nil, nil)
}

func brickPath(node string, brick uint32) string {
	return fmt.Sprintf("/v1/nodes/%s/bricks/%d", url.PathEscape(node), brick)
}

// Reload makes the node reload its configuration.
func (c *Client) Reload(ctx context.Context) error {
	return c.call(ctx, "POST", "/v1/reload", nil, nil)
}

// Rebalance turns automatic rebalancing on or off.
func (c *Client) Rebalance(ctx context.Context, on bool) error {
	return c.call(ctx, "PUT", "/v1/rebalance", protocol.OnBody{On: on}, nil)
}

// RebalanceNow starts a single rebalance. It does not wait for the data to move.
func (c *Client) RebalanceNow(ctx context.Context) error {
	return c.call(ctx, "POST", "/v1/rebalance", nil, nil)
}

// Moves lists the data that is moving between nodes. It waits at most a second for nodes that do not respond.
func (c *Client) Moves(ctx context.Context) (Moves, error) {
	return get[Moves](ctx, c, "GET", "/v1/moves", nil)
}

// ReportEnd reports that a node's process has exited. incarnation identifies the process. Only a supervisor
// that has seen the process exit may call ReportEnd, and only on the admin socket.
func (c *Client) ReportEnd(ctx context.Context, name string, incarnation uint64) error {
	return c.call(ctx, "POST", "/v1/nodes/"+url.PathEscape(name)+"/ended", protocol.EndBody{Incarnation: incarnation}, nil)
}

// CreateToken creates a join token.
func (c *Client) CreateToken(ctx context.Context, t NewToken) (Token, error) {
	return get[Token](ctx, c, "POST", "/v1/tokens", t)
}

// AccessTokens lists the access tokens, without their secrets.
func (c *Client) AccessTokens(ctx context.Context) ([]Access, error) {
	return get[[]Access](ctx, c, "GET", "/v1/access", nil)
}

// CreateAccess creates an access token. The result is the only place where its secret appears.
func (c *Client) CreateAccess(ctx context.Context, a NewAccess) (Access, error) {
	return get[Access](ctx, c, "POST", "/v1/access", a)
}

// ChangeAccess changes the limits of an access token.
func (c *Client) ChangeAccess(ctx context.Context, name string, change AccessChange) (Access, error) {
	return get[Access](ctx, c, "PATCH", "/v1/access/"+url.PathEscape(name), change)
}

// RemoveAccess revokes an access token. It refuses one that has made a token that is valid.
func (c *Client) RemoveAccess(ctx context.Context, name string) error {
	return c.RemoveAccessWith(ctx, name, Removal{})
}

// RemoveAccessWith is like RemoveAccess, and says what becomes of the tokens that this one has made.
func (c *Client) RemoveAccessWith(ctx context.Context, name string, r Removal) error {
	return c.call(ctx, "DELETE", "/v1/access/"+url.PathEscape(name)+r.query(), nil, nil)
}

// Links lists the links. A link is a group of bricks that hold copies of the same data.
func (c *Client) Links(ctx context.Context) ([]Link, error) {
	return get[[]Link](ctx, c, "GET", "/v1/links", nil)
}

// ForceLink declares one node's copy of a link valid, although it may lack writes.
func (c *Client) ForceLink(ctx context.Context, id string, f ForceLink) error {
	return c.call(ctx, "POST", "/v1/links/"+url.PathEscape(id)+"/force", f, nil)
}

// Events returns the latest events whose number is greater than after, oldest first.
func (c *Client) Events(ctx context.Context, after uint64) ([]Event, error) {
	return get[[]Event](ctx, c, "GET", fmt.Sprintf("/v1/events?after=%d", after), nil)
}

// Throttle limits how fast the node copies the data that it lacks, in bytes per second. The limit applies
// until the node is restarted.
func (c *Client) Throttle(ctx context.Context, rate int64) error {
	return c.call(ctx, "PUT", "/v1/throttle", protocol.ThrottleBody{Rate: rate}, nil)
}

// Cut partitions the node from the other nodes, or ends the partition. It is for experiments, and works only on
// the admin socket.
func (c *Client) Cut(ctx context.Context, on bool) error {
	return c.call(ctx, "PUT", "/v1/debug/cut", protocol.OnBody{On: on}, nil)
}

func dial(ctx context.Context, path string) (net.Conn, error) {
	short, release, err := protocol.ShortPath(path)
	if err == nil {
		defer release()
		var d net.Dialer
		var conn net.Conn
		if conn, err = d.DialContext(ctx, "unix", short); err == nil {
			return conn, nil
		}
	}
	advice := "check that the node is running (`systemctl start petal`); " +
		"if you started it with `petal node serve` or `petal demo`, give the socket that it printed with --admin or PETAL_ADMIN"
	if errors.Is(err, fs.ErrPermission) {
		advice = "only the node's user and root may open the socket; try with sudo"
	}
	return nil, &Error{Kind: Unreachable, Message: fmt.Sprintf("no node answers at %s: %v", path, rootCause(err)), Advice: advice}
}

func rootCause(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	return err
}
