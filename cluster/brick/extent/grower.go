package extent

import "sync/atomic"

// grower keeps extents free for whole chunks while space is ample. The destager does that too, but one of its batches
// can take a hard disk many seconds. Large writes would meanwhile fill the journal, and then time out.
type grower struct {
	kick  chan struct{}
	ample atomic.Bool // space was ample when run last checked
}

// Ample reports whether the goroutines of Start keep extents free, because there is much room to grow.
func (a *Allocator) Ample() bool { return a.grower.ample.Load() }

// observe wakes run if few extents are unclaimed. It does not block.
func (g *grower) observe(unclaimed int64) {
	if unclaimed <= Step {
		select {
		case g.kick <- struct{}{}:
		default:
		}
	}
}

func (g *grower) run(a *Allocator, stop <-chan struct{}, owner Owner) {
	for {
		select {
		case <-stop:
			return
		case <-g.kick:
		}
		if g.ample.Store(a.roomToGrow() >= AmpleBytes); !g.ample.Load() || owner.Failed() != nil {
			continue
		}
		if err := a.topUp(); err != nil {
			owner.Fail(err)
		}
	}
}
