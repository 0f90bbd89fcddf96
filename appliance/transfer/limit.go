package transfer

import (
	"context"
	"io"
	"sync"
	"time"
)

// route is the way to one other cluster. The replications with a bandwidth limit take turns on it, so that together they do not
// exceed the highest of their limits. It is safe for concurrent use.
type route struct {
	mu   sync.Mutex
	free time.Time // when the last reserved turn begins
}

// routes holds the routes of a node, by the ID of the other cluster. The zero value is ready to use.
type routes struct{ sync.Map }

func (r *routes) to(cluster string) *route {
	x, _ := r.LoadOrStore(cluster, new(route))
	return x.(*route)
}

// turnTime is the time of one turn on a route, in which a replication may send at its own limit. Up to plans.MaxReplications
// turns lie between two of the same replication, and must take less than replicateTimeout.
const turnTime = 50 * time.Millisecond

// take reserves the next turn, and returns the delay until it begins. A route that was idle has credit for one turn, which makes up
// for timers that fire late.
func (r *route) take() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if earliest := time.Now().Add(-turnTime); r.free.Before(earliest) {
		r.free = earliest
	}
	r.free = r.free.Add(turnTime)
	return time.Until(r.free)
}

// bandwidth is the limit of one replication. The zero value is no limit.
type bandwidth struct {
	perSecond uint64 // in bytes
	route     *route
}

// limit returns a reader that obeys the limit, and fails when ctx ends.
func (b bandwidth) limit(ctx context.Context, r io.Reader) io.Reader {
	if b.perSecond == 0 {
		return r
	}
	return &limitedReader{ctx: ctx, r: r, bandwidth: b}
}

type limitedReader struct {
	ctx context.Context
	r   io.Reader
	bandwidth
	left uint64 // bytes of the current turn
}

func (l *limitedReader) Read(b []byte) (int, error) {
	if l.left == 0 {
		select {
		case <-time.After(l.route.take()):
			l.left = l.perSecond / uint64(time.Second/turnTime)
		case <-l.ctx.Done():
			return 0, context.Cause(l.ctx)
		}
	}
	n, err := l.r.Read(b[:min(uint64(len(b)), l.left)])
	l.left -= uint64(n)
	return n, err
}
