package brick

import (
	"errors"
	"time"

	"petal/cluster/brick/extent"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// Timing of the destager.
const (
	destageTick = 100 * time.Millisecond

	// A map flush writes every changed bucket's progress and the recent operations, which Pebble must then
	// compact. Flushes are therefore at least mapFlushPause apart unless space is short, and up to
	// mapFlushPauseMax apart while the extents that overwrites have freed take little of the free space.
	mapFlushPause    = time.Second
	mapFlushPauseMax = 10 * time.Second
	mapFlushInterval = 30 * time.Second // maximum time between flushes, if there is anything to flush

	giveBackInterval = 30 * time.Second

	// scatteredBlockTime is the time that a hard disk needs at most to destage a block. Records that the throttle does not
	// reach, such as copies of missing blocks, fill the journal's last segment at this pace.
	scatteredBlockTime = 10 * time.Millisecond
)

func (b *Brick) kickDestage() {
	select {
	case b.destager.kick <- struct{}{}:
	default:
	}
}

func (b *Brick) destageLoop() {
	tick := time.NewTicker(destageTick)
	defer tick.Stop()
	for {
		select {
		case <-b.stop:
			return
		case <-tick.C:
		case <-b.destager.kick:
		}
		if b.Failed() != nil {
			return
		}
		b.marker.wake() // for the brick's internal records
		if err := b.destageRound(); err != nil {
			// during Close, these two errors do not fail the brick; Close reports the outcome itself
			if !b.stopping() || !vfs.Full(err) && !errors.Is(err, errNotScanned) {
				b.fail(err)
			}
			return
		}
	}
}

// destageRound destages the records that are due and preallocates extents. From time to time it also flushes
// the map and returns unneeded space to the file system. Records that become due during a round wait for the
// next round, because each batch costs a sync.
func (b *Brick) destageRound() error {
	defer b.hangWatch.rounds.End(b.hangWatch.rounds.Begin())
	d := &b.destager
	began := b.now()
	for upTo := began - b.dueAge().Nanoseconds(); ; {
		n, err := b.destageBatch(upTo)
		if err == nil {
			err = b.alloc.GrowAhead()
		}
		if err == nil && b.mapFlushDue() {
			err = b.flushMap()
		}
		if err != nil || b.stopping() {
			return err
		}
		if n == 0 {
			break
		}
	}
	if began-d.gaveBackAt < giveBackInterval.Nanoseconds() {
		return nil
	}
	d.gaveBackAt = began
	return b.alloc.GiveBack()
}

func (b *Brick) stopping() bool {
	select {
	case <-b.stop:
		return true
	default:
		return false
	}
}

// dueAge returns the minimum age of the records to destage in this round. The age drops to zero as the
// journal or memory fills. It is also zero after many extent-writes, because their data is already in place
// and they gain nothing by waiting. Destaging them frees the extents that they replace, and reused extents
// are faster to write than newly allocated ones. Nor does the end of a merge wait for its moves to age.
// Each piece of a dropped family waits for all earlier records, so the age is also short during a drop.
func (b *Brick) dueAge() time.Duration {
	d := &b.destager
	used, capacity := b.journal.Fill()
	switch extents := b.stats.extentWrites.Load(); {
	case used >= capacity/4*3 || b.pending.bytes.Load() > b.o.PendingBytes/2 || b.alloc.Slack() < scarceExtents,
		extents-d.extentWrites >= extent.Step, b.moves.len() >= MovesMax/2, d.checkpoint.awaitsMoves(&b.moves):
		d.extentWrites = extents
		return 0
	case used >= capacity/2 || b.discards.dropping():
		return b.o.DestageAge / 8
	}
	return b.o.DestageAge
}

// restingFlush is the number of resting extents at which the map is flushed without a pause. A drop frees extents so quickly
// that returning those of a whole second to the file system would hold up the destager for many seconds.
const restingFlush = 1 << 15

// mapFlushDue reports whether the map should be flushed. That is the case if:
//   - the drop of an epoch or the end of a merge is waiting for moves to become durable,
//   - Checkpoint has asked for it,
//   - the journal needs room,
//   - resting extents are needed or have become numerous, or
//   - there are changes and the last flush was long ago.
func (b *Brick) mapFlushDue() bool {
	d := &b.destager
	if b.moves.needsFlush() || d.checkpoint.due(&b.order) || d.checkpoint.awaitsMoves(&b.moves) && b.moves.len() == 0 {
		return true
	}
	used, capacity := b.journal.Fill()
	if used >= capacity/2 {
		b.order.finish(nil) // no batch moves the mark past sync points, or past abandoned and relocated records
	}
	resting, slots := b.alloc.Resting()
	if journal.LSN(b.order.applied.Load()) == d.flushed && resting+slots == 0 {
		return false
	}
	since := b.o.Now().Sub(d.flushAt)
	return used >= capacity/2 || resting+slots/placement.BlocksPerChunk > 0 && b.alloc.Unclaimed() < scarceExtents ||
		since >= mapFlushInterval || resting >= restingFlush ||
		resting > extent.Step && since >= mapFlushPause && (since >= mapFlushPauseMax || !b.alloc.MayKeepResting())
}
