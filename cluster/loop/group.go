package loop

import "sync/atomic"

// Group holds the loops of a node. It is safe for concurrent use. A nil *Group is valid, and its Pick returns nil.
type Group struct {
	loops []*Loop
	next  [uses]atomic.Uint32
}

// Use is a kind of work that a Group spreads evenly over its loops.
type Use uint8

// These are the uses of a loop.
const (
	ForBrick Use = iota
	ForSession
	ForPeer
	uses
)

// NewGroup starts loops for three quarters of the cores, rounded down, but at least one loop. The remaining cores are
// left to the work that runs in goroutines, such as destaging, raft and garbage collection.
func NewGroup(cores int) (*Group, error) {
	g := new(Group)
	for range max(1, cores*3/4) {
		l, err := New()
		if err != nil {
			g.Close()
			return nil, err
		}
		g.loops = append(g.loops, l)
	}
	return g, nil
}

// Pick returns the loop for another brick, session or connection to a peer. It takes the loops in rotation.
func (g *Group) Pick(use Use) *Loop {
	if g == nil {
		return nil
	}
	return g.loops[(g.next[use].Add(1)-1)%uint32(len(g.loops))]
}

// Close closes the loops. See Loop.Close.
func (g *Group) Close() {
	if g == nil {
		return
	}
	for _, l := range g.loops {
		l.Close()
	}
}
