package integration

import (
	"context"
	"errors"
	"maps"
	"math"
	"os"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
)

// nodeClock measures the time during which the nodes of a world were able to work. The operator loses patience by this
// clock, so it does not mistake a stalled machine for a dead end, or for a reason to give up data.
//
// At every beat, each running node answers a request, and the drive completes a synchronous write. The clock runs at
// normal speed while the beats are punctual, and stops when one is late. It is safe for concurrent use.
type nodeClock struct {
	mu    sync.Mutex
	now   time.Duration          // the reading at the last beat
	at    time.Time              // when that beat was
	next  chan struct{}          // closed at the next beat; nil once run has returned
	nodes map[string]*api.Client // by the path of the admin socket
}

// beatEvery is the interval between beats. A beat is late after twice this time.
const beatEvery = 250 * time.Millisecond

func newNodeClock() *nodeClock {
	return &nodeClock{at: time.Now(), next: make(chan struct{}), nodes: map[string]*api.Client{}}
}

// watch includes a node in the beats, and returns its client. A node that does not run delays no beat.
func (c *nodeClock) watch(socket string) *api.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nodes[socket] == nil {
		c.nodes[socket] = api.NewClient(socket)
	}
	return c.nodes[socket]
}

// run makes beats until ctx is cancelled, and uses the named file for their writes. It returns an error if a node or
// the drive hangs. Afterwards the clock never stops, so that the test ends.
func (c *nodeClock) run(ctx context.Context, name string) error {
	defer c.beat(nil)
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_SYNC, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	for ticks := time.Tick(beatEvery); ctx.Err() == nil; <-ticks {
		if _, err := file.WriteAt([]byte{0}, 0); err != nil {
			return err
		}
		if err := c.askNodes(ctx); err != nil {
			return err
		}
		c.beat(make(chan struct{}))
	}
	return nil
}

func (c *nodeClock) askNodes(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	c.mu.Lock()
	nodes := slices.Collect(maps.Values(c.nodes))
	c.mu.Unlock()
	for _, node := range nodes {
		node.Events(ctx, math.MaxInt64) // an error is an answer, too
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return errors.New("a node does not answer on its admin socket")
	}
	return nil
}

func (c *nodeClock) beat(next chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.next)
	c.now, c.at, c.next = c.reading(), time.Now(), next
}

// reading returns the time. The caller holds c.mu.
func (c *nodeClock) reading() time.Duration {
	if c.next == nil {
		return c.now + time.Since(c.at)
	}
	return c.now + min(time.Since(c.at), 2*beatEvery)
}

// Now implements operator.Site.
func (c *nodeClock) Now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reading()
}

// Sleep implements operator.Site. It returns when the clock has advanced by d. A run uses it for the intervals between
// its polls and between its failures. It never relies on something having happened meanwhile.
func (c *nodeClock) Sleep(d time.Duration) {
	for end := c.Now() + d; ; {
		c.mu.Lock()
		left, beat := end-c.reading(), c.next
		c.mu.Unlock()
		if left <= 0 {
			return
		}
		select {
		case <-beat:
		case <-time.After(left):
		}
	}
}
