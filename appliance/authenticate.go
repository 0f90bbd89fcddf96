package appliance

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/logging"
	"petal/appliance/people"
	"petal/appliance/telemetry"
	"petal/appliance/web"
	"petal/cluster"
	"petal/cluster/meta/logins"
)

// adminHandlers builds the handlers of the admin listeners, with authentication for admin.listen.
func (a *appliance) adminHandlers() adminHandlers {
	service, audit := a.service, logging.Audit(a.log)
	refusals := newRefusalLog(audit)
	trust := &tokenTrust{sync: a.node.Sync, quorum: service.Quorum, lease: func() time.Duration { return a.node.Times().Current().Lease }}
	ctx, stop := context.WithCancel(context.Background())
	go trust.run(ctx)
	a.onRelease(func() { stop(); refusals.summarize() })
	refused := func(from netip.Addr, why string) {
		a.metrics.Refused.Inc()
		refusals.add(from, why)
	}
	persons := people.NewGate(cluster.Settings{Trust: a.node.Trust}, refused)
	gate := &server.Authenticator{
		Known: func(hash [32]byte) (api.Caller, error) {
			if who, err := persons.Known(hash); err != people.ErrNoLogin {
				return who, err
			}
			t, known := a.node.State().AccessBy(hash)
			return callerOf(t, known, a.node.Trust.Authority(), time.Now())
		},
		Current: trust.check,
		Refused: refused,
	}
	scrape := a.metrics.Handler(telemetry.Source{Node: a.node, Status: service.Status, Disks: service.Disks, Trash: service.Trash,
		Locks: service.Locks, Sessions: a.exports.SessionCounts, Notified: service.Notifier.Outcomes})
	remote := web.New(web.Config{Source: service, API: server.RemoteHandler(service, Version, scrape, gate), Admit: gate.Admit, Current: gate.Current,
		People: persons, Log: a.log, Audit: audit})
	return adminHandlers{server.Handler(service, Version, scrape), scrape, remote, a.node.Trust.AdminTLS()}
}

func callerOf(t logins.Access, known bool, authority [32]byte, now time.Time) (api.Caller, error) {
	why := ""
	switch {
	case !known:
		why = "the cluster does not know this token: it has been removed or revoked, or it belongs to another cluster"
	case t.Expired(now):
		why = fmt.Sprintf("token %s expired at %s", t.Name, t.Expires.Format(time.RFC3339))
	// While a node runs petal 0.2, removing any node replaces the certificate authority for access tokens. A
	// token that was created under the old authority is then invalid.
	case t.Authority != authority:
		why = fmt.Sprintf("token %s is no longer valid, because a node was removed after the token was created", t.Name)
	default:
		return api.Caller{Name: "token " + t.Name, Role: api.Role(t.Role), Access: t.Name, Prefix: t.Prefix, Host: t.Host}, nil
	}
	return api.Caller{}, &api.Error{Kind: api.Unauthorized, Message: why, Advice: "run `petal auth token create` on a node to get a new token"}
}

// trustLeases is how long a node accepts tokens without confirming that its state is current, as a multiple
// of the lease time.
const trustLeases = 15

// tokenTrust decides whether a node's list of access tokens is recent enough to rely on. An isolated node
// does not learn that a token was removed, so each node confirms once per lease period that its state is
// current. A node that has just started has confirmed nothing. A tokenTrust is safe for concurrent use.
type tokenTrust struct {
	sync   func(context.Context) error // returns nil when the node's state is current
	quorum func() bool                 // reports whether the node has a quorum; without one, sync would only time out
	lease  func() time.Duration

	confirmed atomic.Pointer[time.Time] // start of the last successful sync, by the monotonic clock
}

// run keeps confirming the node's state until ctx ends.
func (t *tokenTrust) run(ctx context.Context) {
	for {
		t.confirm(ctx)
		select {
		case <-time.After(t.lease()):
		case <-ctx.Done():
			return
		}
	}
}

func (t *tokenTrust) confirm(ctx context.Context) bool {
	began := time.Now()
	if !t.quorum() || t.sync(ctx) != nil {
		return false
	}
	t.confirmed.Store(&began)
	return true
}

// check returns an *api.Error if the node must not rely on its list of tokens.
func (t *tokenTrust) check(ctx context.Context) error {
	limit := trustLeases * t.lease()
	last := t.confirmed.Load()
	if last != nil && time.Since(*last) < limit || t.confirm(ctx) {
		return nil
	}
	since := "since it started"
	if last != nil {
		since = fmt.Sprintf("for more than %v", limit)
	}
	return &api.Error{Kind: api.Unavailable,
		Message: "this node has had no quorum " + since + ", so it cannot check that the token or login is still valid; it answers only status requests",
		Advice:  "ask another node, or log in to this node and omit --node; `petal status` shows what is wrong"}
}

// Anybody who reaches the port can send requests without a valid token. These limits keep such requests from
// flooding the log. The node logs the first refusalBurst refusals one by one, and after that refusalRate
// refusals per second. It counts the remaining refusals without logging them, and logs a summary after
// summaryAfter. The summary has one line for each of the first summaryAddresses addresses, and one line for
// all other addresses.
const (
	refusalBurst     = 100
	refusalRate      = 1
	summaryAfter     = 10 * time.Second
	summaryAddresses = 16
)

// refusalLog logs requests without a valid token. It may be used concurrently.
type refusalLog struct {
	log   *slog.Logger
	lines *rate.Limiter

	mu      sync.Mutex
	counted map[netip.Addr]int // since the last summary; the zero Addr stands for all further addresses
}

func newRefusalLog(log *slog.Logger) *refusalLog {
	return &refusalLog{log: log, lines: rate.NewLimiter(refusalRate, refusalBurst), counted: map[netip.Addr]int{}}
}

const refusedMessage = "a request over the network was refused"

func (l *refusalLog) add(from netip.Addr, why string) {
	if l.lines.Allow() {
		l.log.Warn(refusedMessage, "from", from.String(), "why", why, "requests", 1)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.counted) == 0 {
		time.AfterFunc(summaryAfter, l.summarize)
	}
	if l.counted[from] == 0 && len(l.counted) >= summaryAddresses {
		from = netip.Addr{}
	}
	l.counted[from]++
}

// summarize logs the requests that were only counted.
func (l *refusalLog) summarize() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for address, n := range l.counted {
		from := "further addresses"
		if address.IsValid() {
			from = address.String()
		}
		l.log.Warn(refusedMessage, "from", from, "why", "no valid token or password; there were too many such requests to log each one", "requests", n)
	}
	clear(l.counted)
}
