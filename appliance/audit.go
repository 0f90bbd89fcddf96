package appliance

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"petal/appliance/api/server"
	"petal/cluster/meta"
)

// auditLog returns a logger that writes to the same place as log, whatever log.level is. Its lines
// have the attribute audit=true.
func auditLog(log *slog.Logger) *slog.Logger {
	return slog.New(anyLevel{log.Handler().WithAttrs([]slog.Attr{slog.Bool("audit", true)})})
}

type anyLevel struct{ slog.Handler }

// Enabled implements slog.Handler.
func (anyLevel) Enabled(context.Context, slog.Level) bool { return true }

// auditedService is a node's api.Service together with the record of who calls it.
type auditedService struct {
	*appliance
	audit *slog.Logger
}

var _ server.Attributor = auditedService{}

// Attribute makes the events of a request name its sender.
func (s auditedService) Attribute(ctx context.Context, who string, from netip.Addr) context.Context {
	if from.IsValid() {
		return meta.WithCaller(ctx, who+" from "+from.String())
	}
	return meta.WithCaller(ctx, who+" on "+s.conf.Node.Name)
}

// Audited logs a record of the audit. docs/api.md describes the lines.
func (s auditedService) Audited(c server.Change) {
	message, outcome := "asked for a change", "done"
	if c.Read {
		message = "asked to read"
	}
	switch {
	case c.Err != nil:
		outcome = c.Err.Error()
	case c.Started:
		outcome = "started"
	}
	attrs := []any{"who", c.Who, "what", c.What, slog.Any("request", slog.GroupValue(c.Request...)), "outcome", outcome, "from", c.From}
	if c.Via != "" {
		attrs = append(attrs, "via", c.Via)
	}
	if c.Bytes > 0 {
		attrs = append(attrs, "bytes", c.Bytes)
	}
	s.audit.Info(message, attrs...)
}

// Anybody who reaches the port can send requests without a valid token, and must not fill the log
// with them. A burst of refusalsAtOnce, and then refusalsASecond, are logged individually. The rest are
// counted for summaryAfter, and logged as one line for each of the first addresses and one for all others.
const (
	refusalsAtOnce   = 100
	refusalsASecond  = 1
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
	return &refusalLog{log: log, lines: rate.NewLimiter(refusalsASecond, refusalsAtOnce), counted: map[netip.Addr]int{}}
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
		l.log.Warn(refusedMessage, "from", from, "why", "no valid token; too many such requests came to list them all", "requests", n)
	}
	clear(l.counted)
}
