package brick

// flushWait is a call of Flush that waits for extent-writes.
type flushWait struct {
	lsn  uint64
	done func(error)
}

// Flush calls done when all records appended so far, including lazy ones, are durable or have failed. done
// may be called before Flush returns, and must not block.
func (b *Brick) Flush(done func(error)) {
	if err := b.Failed(); err != nil {
		done(err)
		return
	}
	last := uint64(b.journal.Next() - 1)
	b.journal.Flush(func(err error) {
		if err != nil {
			b.fail(err)
			done(err)
			return
		}
		b.flushMu.Lock()
		b.flushes = append(b.flushes, flushWait{last, done})
		b.flushWaits.Add(1)
		b.flushMu.Unlock()
		b.wakeFlushes()
		if err := b.Failed(); err != nil { // the brick may have failed just before the flush was added to the list
			b.endFlushes(err)
		}
	})
}

// wakeFlushes completes the flushes whose extent-writes have all finished.
func (b *Brick) wakeFlushes() {
	if b.flushWaits.Load() == 0 {
		return
	}
	b.endFlushes(nil)
}

func (b *Brick) endFlushes(err error) {
	var over []flushWait
	b.flushMu.Lock()
	kept := b.flushes[:0]
	for _, w := range b.flushes {
		if err != nil || b.order.settled.Load() >= w.lsn {
			over = append(over, w)
		} else {
			kept = append(kept, w)
		}
	}
	clear(b.flushes[len(kept):])
	b.flushes = kept
	b.flushWaits.Add(-int64(len(over)))
	b.flushMu.Unlock()
	for _, w := range over {
		w.done(err)
	}
}

// Touch journals a record without an effect, and calls done when the record is durable or has failed. The
// latency indicates the drive's health. done must not block, and may be called before Touch returns if the
// brick has failed.
func (b *Brick) Touch(done func(error)) { b.appendOwn(header{Type: typeMarker}, done) }
