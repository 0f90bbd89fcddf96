package lun

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// commandGate lets a change of reservations wait until every command that was checked before the change has
// been issued to the disk. Without it, a command could pass the check, a preemption could then complete, and
// the command could still write afterwards. The two sides use the gate as follows:
//
//	command   enter; check against the current state; issue to the disk; leave
//	change    replace the state; drain
//
// The store's barrier then waits for or refuses the commands that were issued before drain returned. Commands
// wait neither for each other nor for a change. The zero value is ready to use.
//
// A sync.RWMutex would not work here, because a read lock must not be acquired recursively. Calls of enter do
// nest, when a disk calls done before its method returns.
type commandGate struct {
	mu    sync.Mutex // serializes drain
	phase atomic.Uint32
	// inside[p] is the number of commands that entered in phase p and have not left.
	inside [2]atomic.Int64
}

// enter is called before a command is checked, and leave after the command has been issued to the disk. enter
// never blocks, and its result must be passed to leave.
func (g *commandGate) enter() (phase uint32) {
	phase = g.phase.Load() & 1
	g.inside[phase].Add(1)
	return phase
}

func (g *commandGate) leave(phase uint32) { g.inside[phase].Add(-1) }

// drain returns when all commands that entered before the call have left. It must not be called between enter
// and leave. Commands spend little time between these two calls and do not block there, so drain yields
// instead of sleeping.
func (g *commandGate) drain() {
	g.mu.Lock()
	defer g.mu.Unlock()
	// Each round switches the phase and waits for the counter of the old phase. Both counters must be
	// drained, because a command may have read the phase before the previous drain, and incremented that
	// phase's counter only afterwards.
	for range 2 {
		old := g.phase.Add(1) - 1
		for g.inside[old&1].Load() != 0 {
			runtime.Gosched()
		}
	}
}
