package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

const (
	// chunksInFlight is how many chunks are copied concurrently, for all disks together.
	chunksInFlight = 16
	// If a whole pass copies less than fewBytes, the next step is to switch the disk to its copy, no matter how
	// long the pass took.
	fewBytes = 1 << 20

	copyTimeoutLeases = 15 // lease times for which a step is retried before the attempt fails
	copyPauseLeases   = 5  // lease times to pause after such a failure, and after a switch that took too long
)

// copyItems lists the disks that are being copied (see disks.DiskCopy). If two nodes work on one copy for a moment, the
// cluster accepts writes only from the node that began last.
func (m *Manager) copyItems() (items []job.Item) {
	s := m.c.State()
	for _, d := range s.Copies() {
		c := &copier{m: m, id: d.ID}
		items = append(items, job.Item{
			Subject: fmt.Sprintf("%x", d.ID), Name: fmt.Sprintf("the copy of disk %s to %s", s.DiskByID(d.Copy.Of).Name, d.Name),
			Space: c.space, Failed: c.recordFailure,
			Run: func(t *job.Task) error { return explainCopy(c.copyDisk(t)) },
		})
	}
	return items
}

func explainCopy(err error) error {
	switch {
	case errors.Is(err, syscall.ENOSPC):
		return job.NoSpace("a brick is nearly full, and its remaining space is reserved for writes from hosts")
	case isUnreadable(err):
		return explainUnreadable(err)
	}
	return err
}

// copier is an attempt at the copy of a disk.
type copier struct {
	m   *Manager
	id  meta.ID        // of the new disk
	run uint64         // the disks.DiskCopy.Run of this attempt; 0 before it has claimed the copy
	to  *volume.Volume // the new disk; it accepts writes only during that run

	hurries  bool          // the copy does not yield, because hosts are waiting for it or are writing faster than it copies
	deadline time.Duration // not 0 while hosts wait for a switch
	copied   atomic.Int64  // bytes in the current pass

	lossReported atomic.Bool // reportLoss has logged its event
}

// space returns an error while a brick is nearly full, so that the remaining space is left to hosts.
func (c *copier) space() error {
	s := c.m.c.State()
	d := s.DiskByID(c.id)
	if d == nil {
		return nil
	}
	classes := s.PlacementOf(d.Family).Classes
	if why := cmp.Or(s.FullBrickIn(d, classes.Shards), s.FullBrickIn(d, classes.Copies)); why != "" {
		return job.NoSpace(why)
	}
	return nil
}

// claim takes the copy over. The cluster then refuses the writes of earlier attempts.
func (c *copier) claim(t *job.Task) (err error) {
	d := c.m.c.State().DiskByID(c.id)
	if d == nil || d.Copy == nil {
		return job.ErrInterrupted
	}
	if _, err := c.m.propose(t, meta.Command(&metapb.StepCopy{Disk: c.id[:], Run: d.Copy.Run, Begin: true})); err != nil {
		return job.ErrInterrupted // there is no quorum, or another node is working on the copy
	}
	c.run = d.Copy.Run + 1
	c.to, err = c.m.c.Volumes.Volume(c.m.c.State(), c.id)
	return err
}

// disks returns the new disk and its source. It returns job.ErrInterrupted if the copy has ended, or if
// another attempt has taken it over.
func (c *copier) disks() (d, source *disks.Disk, err error) {
	s := c.m.c.State()
	if d = s.DiskByID(c.id); d == nil || d.Copy == nil || d.Copy.Run != c.run || !c.m.leads() {
		return nil, nil, job.ErrInterrupted
	}
	return d, s.DiskByID(d.Copy.Of), nil
}

// step records the progress of the copy in the cluster state.
func (c *copier) step(t *job.Task, x *metapb.StepCopy) error {
	x.Disk, x.Run = c.id[:], c.run
	_, err := c.m.propose(t, meta.Command(x))
	return err
}

// recordFailure records in the cluster state why the copy is waiting. Recording that also stops the
// throttling of writes to the source (disks.Disk.Slowed).
func (c *copier) recordFailure(t *job.Task, cause error) {
	if c.run == 0 && c.claim(t) != nil {
		return
	}
	if d, _, err := c.disks(); err == nil {
		c.m.c.Log.Warn("the copy of a disk is waiting", "disk", d.Name, "error", cause)
		// If this fails, the next failure of the copy tries again.
		_ = c.step(t, &metapb.StepCopy{Pass: d.Copy.Pass, At: d.Copy.At, Waits: cause.Error()})
	}
}

// copyDisk copies one pass after another, until the copy is complete.
func (c *copier) copyDisk(t *job.Task) error {
	if err := c.claim(t); err != nil {
		return err
	}
	previous, failedSwitches := int64(0), 0 // previous is the number of bytes in the previous pass
	for {
		d, _, err := c.disks()
		if err != nil {
			return err
		}
		if d.Copy.Pass > 1 { // further passes are of no use until the switch is possible
			if err := c.awaitSafety(t); err != nil {
				return err
			}
		}
		snap, err := c.takeSnapshot(t, d)
		if err != nil {
			return err
		}
		c.hurries = d.Copy.Pass > 2
		if err := c.pass(t, d, d.Copy.Pass, d.Copy.At); err != nil {
			return err
		}
		if f := c.m.c.State().Family(d.Family); f != nil && !c.hurries { // later passes copy only recent writes of hosts
			if err := c.m.AwaitCheckpoint(t, f.GMap); err != nil {
				return err
			}
		}
		if !d.Copy.Replaces {
			return c.step(t, &metapb.StepCopy{Whole: true})
		}
		_, source, err := c.disks()
		if err != nil {
			return err
		}
		copied, slowed := c.copied.Load(), source.Slowed
		littleChanged := c.m.c.Wall().Sub(snap.Created) < c.m.c.Times.Current().Admission/4 || copied < fewBytes && d.Copy.At == 0
		if (littleChanged || slowed >= disks.MaxSlowed) && c.checkSafety() == nil {
			// The switch may fail after it has taken its snapshot. The next pass then uses that snapshot, and can wait
			// for an unreadable block without holding up hosts.
			if err := c.switchDisk(t, d, source); !job.Temporary(err) && !errors.Is(err, change.ErrExists) && !isUnreadable(err) {
				return err
			}
			// the failed switch has delayed hosts, so back off
			if err := t.Sleep(copyPauseLeases * c.m.c.Times.Current().Lease << min(failedSwitches, 5)); err != nil {
				return err
			}
			failedSwitches++
		}
		if c.hurries && previous > 0 && copied > previous/2 {
			slowed = max(time.Millisecond, 2*slowed)
		}
		if err := c.step(t, &metapb.StepCopy{Pass: d.Copy.Pass + 1, SlowedUs: uint64(slowed.Microseconds())}); err != nil {
			return err
		}
		if err := t.CheckSpace(); err != nil {
			return err
		}
		previous = copied
	}
}

// switchDisk copies the last changes while hosts wait, and then switches the source disk over to the copy.
func (c *copier) switchDisk(t *job.Task, d, source *disks.Disk) error {
	last := d.Copy.Pass + 1
	x, err := job.Call(t, func(done func(*Switch, error)) { c.m.BeginSwitch(source.ID, d.ID, d.PassSnapshot(last), done) })
	if err != nil {
		return err
	}
	c.hurries, c.deadline = true, t.Now()+c.m.c.Times.Current().Admission
	copied := c.pass(t, d, last, 0)
	if c.deadline = 0; copied == nil {
		copied = c.checkSafety()
	}
	return t.Await(func(done func(error)) { x.End(copied, done) })
}

// takeSnapshot returns the snapshot of the current pass, and takes it first if it does not exist.
func (c *copier) takeSnapshot(t *job.Task, d *disks.Disk) (*disks.Snapshot, error) {
	name := d.PassSnapshot(d.Copy.Pass)
	err := c.retry(t, func() error {
		_, source, err := c.disks()
		if err != nil || c.m.c.State().Snapshot(source.ID, name) != nil {
			return err
		}
		return except(change.ErrExists, c.m.take(t, []CutDisk{{Disk: source.Name, ID: source.ID, Snapshot: name}}, d.CopyLabel()))
	})
	if err != nil {
		return nil, err
	}
	return passSnapshot(c.m.c.State(), d, d.Copy.Pass)
}

// passSnapshot returns the snapshot of a pass. Its epoch may change when other snapshots are deleted.
func passSnapshot(s *meta.State, d *disks.Disk, pass uint32) (*disks.Snapshot, error) {
	if x := s.Snapshot(d.Copy.Of, d.PassSnapshot(pass)); x != nil {
		return x, nil
	}
	return nil, fmt.Errorf("snapshot %s, which was being copied, has been deleted: delete the incomplete copy, and start a new one", d.PassSnapshot(pass))
}

// reading returns the current cluster state and the two snapshots whose differences the pass copies. The copy
// has the contents of "base", and will have the contents of "next" when the pass is complete. "base" is nil
// for the first snapshot.
func (c *copier) reading(pass uint32) (s *meta.State, base, next *disks.Snapshot, err error) {
	s = c.m.c.State()
	d := s.DiskByID(c.id)
	switch {
	case d == nil || d.Copy == nil || d.Copy.Run != c.run:
		return nil, nil, nil, job.ErrInterrupted
	case d.Copy.Conversion != nil:
		return s, s.Snapshot(d.Copy.Of, d.Copy.Conversion.Base), s.Snapshot(d.Copy.Of, d.Copy.Conversion.Next), nil
	case pass > 1:
		if base, err = passSnapshot(s, d, pass-1); err != nil {
			return nil, nil, nil, err
		}
	}
	next, err = passSnapshot(s, d, pass)
	return s, base, next, err
}

// pass performs one pass, after which the copy has the contents of the pass's snapshot. It starts at the
// offset "begin", which an earlier attempt has reached.
func (c *copier) pass(t *job.Task, d *disks.Disk, pass uint32, begin uint64) error {
	c.copied.Store(0)
	if d.Copy.Conversion != nil {
		return c.convert(t, pass)
	}
	return c.copyChanges(t, pass, begin)
}

// copyChanges copies the differences between the two snapshots that the method reading returns, starting at
// the offset "begin". It records its position every 1.5 Times.Lease, so that another node can continue.
func (c *copier) copyChanges(t *job.Task, pass uint32, begin uint64) error {
	blocks, err := c.open(pass)
	if err != nil {
		return err
	}
	interval, size := 3*c.m.c.Times.Current().Lease/2, blocks.from.Size()
	due := t.Now() + interval
	for p := (page{next: placement.Chunk(begin / placement.ChunkSize)}); uint64(p.next)*placement.ChunkSize < size; {
		if p, err = c.list(t, blocks, pass, p.next); err != nil {
			return err
		}
		for left := p.found; len(left) > 0; {
			at := uint64(left[0].Chunk) * placement.ChunkSize
			if t.Progress(at, size); t.Now() >= due {
				if err := c.checkpoint(t, pass, at); err != nil {
					return err
				}
				due = t.Now() + interval
			}
			if left, err = c.copyUntil(t, due, blocks, left); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *copier) open(pass uint32) (*blockCopier, error) {
	s, _, snap, err := c.reading(pass)
	if err != nil {
		return nil, err
	}
	from, err := c.m.c.Volumes.Snapshot(s, snap)
	if err != nil {
		return nil, err
	}
	to := c.to
	if !c.hurries {
		from, to = from.ForJob(CopyJob), to.ForJob(CopyJob)
	}
	return &blockCopier{m: c.m, from: from, to: to, into: placement.Key{Family: to.Family()}, gmap: s.Family(snap.Family).GMap,
		contents: snap.Cut, onLoss: c.reportLoss}, nil
}

// list returns the next chunks of a pass.
func (c *copier) list(t *job.Task, blocks *blockCopier, pass uint32, from placement.Chunk) (p page, err error) {
	err = c.retry(t, func() error {
		s, base, next, err := c.reading(pass)
		if err == nil {
			p, err = c.differences(t, s, base, next, blocks.from, from)
		}
		return err
	})
	return p, err
}

// checkpoint records that a pass has copied everything before an offset.
func (c *copier) checkpoint(t *job.Task, pass uint32, at uint64) error {
	if err := c.step(t, &metapb.StepCopy{Pass: pass, At: at}); err != nil {
		return err
	}
	if c.copied.Load() > 0 {
		t.Recovered()
	}
	return t.CheckSpace()
}

// copyUntil copies chunks concurrently, but starts no further chunk after the time "end". It returns the rest
// of the list, starting with the first chunk that it has not copied.
func (c *copier) copyUntil(t *job.Task, end time.Duration, blocks *blockCopier, chunks []replica.MappedChunk) ([]replica.MappedChunk, error) {
	limit := chunksInFlight
	if !c.hurries {
		limit = max(1, limit/max(1, len(c.m.c.State().Copies())))
	}
	begun := make([]bool, len(chunks)+1)
	err := t.Each(len(chunks), limit, func(t *job.Task, i int) error {
		if begun[i] = t.Now() < end; !begun[i] {
			return nil
		}
		return c.copyChunk(t, blocks, chunks[i])
	})
	if err != nil {
		return nil, err
	}
	return chunks[slices.Index(begun, false):], nil
}

// copyChunk copies the listed blocks of a chunk. Unless c.hurries is set, it obeys the node's limit on the
// rate of copying.
func (c *copier) copyChunk(t *job.Task, blocks *blockCopier, x replica.MappedChunk) error {
	runs := runsOf(x, blocks.from.Size())
	for i := 0; i < len(runs) && !c.hurries; {
		if wait := c.m.c.Throttle(runs[i].len); wait == 0 {
			i++
		} else if err := t.Sleep(wait); err != nil {
			return err
		}
	}
	for _, r := range runs {
		c.copied.Add(int64(r.len))
		t.Processed(r.len)
		if err := c.retry(t, func() error { return blocks.copy(t, &r) }); err != nil {
			return err
		}
	}
	return nil
}

// retry repeats a step that fails with a temporary error, as long as the copy belongs to this attempt.
func (c *copier) retry(t *job.Task, do func() error) error {
	timeout := copyTimeoutLeases * c.m.c.Times.Current().Lease
	if c.deadline != 0 {
		if timeout = c.deadline - t.Now(); timeout <= 0 {
			return context.DeadlineExceeded
		}
	}
	return t.Retry(timeout, func() error {
		err := do()
		if _, _, over := c.disks(); over != nil {
			return over
		}
		if errors.Is(err, volume.ErrClosed) { // the snapshot was deleted, and the conversion keeps it under another name
			return job.ErrInterrupted
		}
		return err
	})
}

// reportLoss logs an event about unreadable blocks in the copy. The copy does not advance past these blocks
// until the event is logged. A copy therefore never completes without the event, even if another node takes
// it over.
func (c *copier) reportLoss(t *job.Task, _ *volume.MediumError) error {
	d, source, err := c.disks()
	if err != nil || c.lossReported.Load() {
		return err
	}
	name, cause := d.Name, "its source "+source.Name+" could not read them either"
	if d.Copy.Replaces {
		name, cause = source.Name, "they were already damaged when the disk's data was copied"
	}
	// The event log drops an event whose text repeats an earlier one. The text names the copy but no offset,
	// so each copy is reported once.
	text := fmt.Sprintf("disk %s has unreadable blocks, because %s (copy %s): "+
		"`petal cluster scrub now --wait` lists them; overwrite them from a host", name, cause, meta.UUID(c.id))
	if _, err := c.m.propose(t, change.Note(change.CopyLoss, disks.AboutDisk(d), text)); err != nil {
		return err
	}
	c.lossReported.Store(true)
	return nil
}
