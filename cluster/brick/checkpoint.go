package brick

import (
	"sync/atomic"
	"time"

	"petal/journal"
)

// Checkpoint tells which records the brick would keep if it lost a journal on another device: those up to the LSN safe,
// of the durable records up to last. A journal on the brick's own drive is as safe as the data files, so safe then equals
// last, unless a move is only in the journal. One corrupt header would lose many moves, whose blocks are intact in the child.
//
// Checkpoint also asks for a flush of the map once those records are destaged. A caller that must not free the source of
// some records remembers last, and calls again until safe has reached it. Checkpoint does not block, and is safe for
// concurrent use.
func (b *Brick) Checkpoint() (safe, last uint64) {
	c := &b.destager.checkpoint
	safe, last = c.reached.Load(), uint64(b.journal.Durable())
	if b.o.journalAt.Path == "" && b.moves.allFlushed() {
		return last, last
	}
	if c.wanted.Load() <= safe { // a later request must not put off an earlier one
		c.wanted.Store(last)
	}
	return safe, last
}

// checkpoint holds the LSN for which Checkpoint has asked, and the applied mark of the last flush since the brick was opened.
type checkpoint struct {
	wanted, reached atomic.Uint64

	seen   uint64 // the value of wanted that overdue has seen last
	seenAt int64  // when it saw that value first, in nanoseconds of Options.Now
}

// checkpointGrace is longer than a record waits for its commit in a link that works, even across a takeover.
const checkpointGrace = 10 * time.Second

// overdue returns the wanted LSN if it has not been reached for checkpointGrace, and otherwise 0. Only the destager calls it.
func (c *checkpoint) overdue(b *Brick) journal.LSN {
	switch wanted := c.wanted.Load(); {
	case wanted <= c.reached.Load():
	case wanted != c.seen:
		c.seen, c.seenAt = wanted, b.now()
	case b.now()-c.seenAt > checkpointGrace.Nanoseconds():
		return journal.LSN(wanted)
	}
	return 0
}

// awaitsMoves reports whether a checkpoint is wanted while some moves are not in a flushed map.
func (c *checkpoint) awaitsMoves(g *moveGate) bool {
	return c.wanted.Load() > c.reached.Load() && !g.allFlushed()
}

// due reports whether a flush of the map would reach the wanted LSN. Only the destager calls it.
func (c *checkpoint) due(o *order) bool {
	wanted := c.wanted.Load()
	return wanted > c.reached.Load() && o.finish(nil) >= journal.LSN(wanted)
}
