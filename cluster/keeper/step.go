package keeper

import (
	"cmp"
	"sync"
	"time"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/placement"
)

// Sealing and rebuilding proceed in steps, each of which sends one run to a holder. A step costs a hard drive several
// seeks whatever its length, so steps are long if possible. They are short, with brick.RunChunks stripes, if memory
// is scarce or the holders are slow. The scheduler of a holder's drive divides a step that would keep hosts waiting.

// MaxStepBytes is the largest useful value of Config.StepBytes. With it, the steps of two nodes together fill at most
// a third of the send queue between them, whose overflow would end the connection.
const MaxStepBytes = 64 << 20

// After a long step has failed or was slow, the node's steps stay short for this many times its duration, and at least
// for this many times Times.Complain/2.
const shortAfterSetback = 16

// stepBudget shares the memory for long steps among the lanes of a node. Short steps do not count, so every lane
// can proceed without it. It is safe for concurrent use.
type stepBudget struct {
	mu         sync.Mutex
	free       int // chunks
	shortUntil time.Duration
	aloneUntil time.Duration // until this time, each lane works on one link at a time
}

// take returns the number of stripes for a step that would like to have "want", each of which occupies "width" chunks.
// The caller must pass the result to give afterwards.
func (b *stepBudget) take(want, width int, now time.Duration) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := min(want, b.free/width/brick.RunChunks*brick.RunChunks)
	if n <= brick.RunChunks || now < b.shortUntil {
		return min(want, brick.RunChunks)
	}
	b.free -= n * width
	return n
}

func (b *stepBudget) give(n, width int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n > brick.RunChunks {
		b.free += n * width
	}
}

func (b *stepBudget) keepShort(until time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.shortUntil = max(b.shortUntil, until)
}

func (b *stepBudget) keepAlone(until time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.aloneUntil = max(b.aloneUntil, until)
}

// spare returns the free chunks, and whether a lane may work on several links.
func (b *stepBudget) spare(now time.Duration) (free int, several bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.free, now >= max(b.shortUntil, b.aloneUntil)
}

// contendedStripes limits a step to SSDs beside hosts. Their reads of shards use the same connections as the step.
const contendedStripes = 4 * brick.RunChunks

// longestStep returns the number of stripes that the holders, the network and the limit on the copy rate allow in a step.
func (w *work) longestStep() int {
	most := w.MaxRun()
	if w.store.Share().Contended() && !w.OnHardDisks() {
		most = min(most, contendedStripes)
	}
	if rate := w.c.Replica.FillRate(); rate >= 0 {
		most = max(brick.RunChunks, min(most, w.burst(rate)/brick.RunChunks*brick.RunChunks))
	}
	return most
}

// burst returns the number of stripes that a rate allows in a quarter of a second.
func (w *work) burst(rate int64) int { return int(rate / 4 / placement.ChunkSize / int64(w.K+w.M)) }

// step processes the first n of some stripes, each of which occupies "width" chunks of memory, and then rests. The function do
// returns the number of shards that it has stored.
//
// Holders refuse long runs when they are busy, so the failure of a long step is no error. step then returns 0, and the
// next steps are short, or are at least taken for one link at a time.
func (w *work) step(stripes, width int, do func(n int) (stored int, err error)) (n int, err error) {
	shared, err := w.awaitTurn(stripes, width)
	if err != nil {
		return 0, err
	}
	began := w.task.Now()
	n = w.steps.take(min(stripes, w.longestStep()), width, began)
	stored, err := do(n)
	w.steps.give(n, width)
	if n > brick.RunChunks && err != job.ErrInterrupted {
		if until := w.setback(began, err); until == 0 {
			w.widen(stripes, width)
		} else if w.steps.keepAlone(2*until - w.task.Now()); !shared { // a shared step may merely have been one too many
			w.steps.keepShort(until)
		}
		if err != nil {
			n, err = 0, nil
		}
	}
	return n, cmp.Or(err, w.rest(stored))
}

// setback returns the time until which steps stay short after a long one that has just ended with the given error. It
// returns 0 if that step succeeded and was not slow.
func (w *work) setback(began time.Duration, err error) time.Duration {
	took, t := w.task.Now()-began, w.c.Times.Current()
	if err == nil && took <= t.Barrier/2 { // half of the time after which a call fails
		return 0
	}
	return w.task.Now() + shortAfterSetback*max(took, t.Complain/2)
}
