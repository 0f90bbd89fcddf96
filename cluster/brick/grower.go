package brick

import "sync/atomic"

// grower keeps extents free for whole chunks while space is ample. The destager does that too, but one of its batches
// can take a hard disk many seconds. Large writes would meanwhile fill the journal, and then time out.
type grower struct {
	kick  chan struct{}
	ample atomic.Bool // space was ample when run last checked
}

// observe wakes run if few extents are unclaimed. It does not block.
func (g *grower) observe(unclaimed int64) {
	if unclaimed <= stepExtents {
		select {
		case g.kick <- struct{}{}:
		default:
		}
	}
}

func (g *grower) run(b *Brick) {
	for {
		select {
		case <-b.stop:
			return
		case <-g.kick:
		}
		if g.ample.Store(b.alloc.roomToGrow() >= ampleBytes); !g.ample.Load() || b.Failed() != nil {
			continue
		}
		if err := b.alloc.topUp(); err != nil {
			b.fail(err)
		}
	}
}
