package appliance

import (
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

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
