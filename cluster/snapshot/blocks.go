package snapshot

import (
	"bytes"
	"errors"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// blockRun is a run of adjacent blocks in one chunk.
type blockRun struct {
	off uint64 // bytes
	len int    // bytes
}

// runsOf returns the runs of a chunk's blocks that lie before the end of a disk of size bytes.
func runsOf(c replica.MappedChunk, size uint64) (runs []blockRun) {
	for i := 0; i < placement.BlocksPerChunk; i++ {
		n := 0
		for i+n < placement.BlocksPerChunk && c.Mask>>(i+n)&1 != 0 {
			n++
		}
		off := uint64(c.Chunk)*placement.ChunkSize + uint64(i)*placement.BlockSize
		if n > 0 && off < size {
			runs = append(runs, blockRun{off, int(min(uint64(n)*placement.BlockSize, size-off))})
		}
		i += n
	}
	return runs
}

// chunk returns the run's chunk and blocks. The run consists of whole blocks.
func (r *blockRun) chunk() replica.MappedChunk {
	first := int(r.off % placement.ChunkSize / placement.BlockSize)
	return replica.MappedChunk{Chunk: placement.Chunk(r.off / placement.ChunkSize), Mask: placement.Span(first, r.len/placement.BlockSize)}
}

func (r *blockRun) advance(n int) { r.off, r.len = r.off+uint64(n), r.len-n }

// page is a part of a list of chunks. The following page begins at the chunk "next".
type page struct {
	found []replica.MappedChunk
	next  placement.Chunk
}

// changed returns the next chunks of v that were written since an epoch. With epoch 0 it lists all that hold data.
func changed(t *job.Task, v *volume.Volume, since placement.Epoch, from placement.Chunk) (page, error) {
	return job.Call(t, func(done func(page, error)) {
		v.ChangedAsync(since, from, func(found []replica.MappedChunk, next placement.Chunk, err error) { done(page{found, next}, err) })
	})
}

func isUnreadable(err error) bool {
	_, is := errors.AsType[*volume.MediumError](err)
	return is
}

// explainUnreadable describes the error of a block that blockCopier cannot read and must not mark as lost.
func explainUnreadable(err error) error {
	if bad, ok := errors.AsType[*volume.MediumError](err); ok && bad.Drive {
		return job.Explain(err, "a drive reports read errors for a block, which is marked as lost if they last for several minutes",
			"check that drive; if a node or drive that is down may have a good copy, bring it back, or remove it from the cluster")
	}
	return job.Explain(err, "a block cannot be read, and a node or drive that is down may have a good copy",
		"bring back that node or drive, or remove it from the cluster")
}

// blockCopier copies blocks from one volume to the same offsets of another one.
type blockCopier struct {
	m        *Manager
	from, to *volume.Volume
	gmap     uint32 // of the source volume

	// These identify the work in Manager.readErrors, which outlives an attempt.
	into     placement.Key // the destination, without a chunk
	contents any           // the merge, or the cut of the snapshot that is copied; the data of either never changes

	// onLoss is called after blocks were marked as lost. The blocks are treated as copied only
	// if onLoss succeeds.
	onLoss func(*job.Task, *volume.MediumError) error
}

// copy copies a run, and removes blocks from r as they become durable. Blocks without a good copy are marked
// as lost in the destination, so that the work can continue. In these cases, copy returns the
// volume.MediumError instead:
//   - An unavailable node may have the block.
//   - A drive returns read errors for the block, and has done so for less than Times.GiveUp.
//   - Some node runs a version of petal that cannot mark blocks as lost.
func (c *blockCopier) copy(t *job.Task, r *blockRun) error {
	for r.len > 0 {
		err := c.copyPrefix(t, r)
		bad, ok := errors.AsType[*volume.MediumError](err)
		switch s := c.m.c.State(); {
		case !ok || bad.Offline:
		case bad.Off > r.off:
			before := blockRun{r.off, int(bad.Off - r.off)}
			err = c.copy(t, &before)
			r.advance(int(before.off - r.off))
		case bad.Final:
			err = c.lose(t, r, bad)
		case !s.Supports(change.MovingMerges) || s.AwaitsCopies(c.gmap):
		case !bad.Drive || c.lasts(t, r, bad):
			err = c.confirmLoss(t, s, r, bad)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// lasts records a read error of the first blocks of a run, and reports whether they have all been failing for Times.GiveUp. The
// times of blocks that were given up are kept, because the next attempt may have to pass them again to reach another bad sector.
func (c *blockCopier) lasts(t *job.Task, r *blockRun, bad *volume.MediumError) bool {
	_, failed := bad.Blocks()
	key, all := c.blocksOf(r.off, r.len)
	lasting := c.m.readErrors.Lasting(key, c.contents, failed, t.Now(), c.m.c.Times.Current().GiveUp())
	// The error does not tell whether the later blocks were readable. Those that have failed before start over if they are.
	for i := range (c.m.readErrors.Failing(key) & all &^ failed).All() {
		off := uint64(key.Chunk)*placement.ChunkSize + uint64(i)*placement.BlockSize
		block := make([]byte, min(placement.BlockSize, r.off+uint64(r.len)-off))
		if t.Await(func(done func(error)) { read(c.from, off, block, done) }) == nil {
			c.m.readErrors.End(key, 1<<i)
		}
	}
	return lasting == failed
}

// blocksOf returns what identifies n bytes at the start of a block in Manager.readErrors.
func (c *blockCopier) blocksOf(off uint64, n int) (placement.Key, placement.Mask) {
	whole := blockRun{off, n + placement.BlockSize - 1} // a disk may end inside a block
	key, at := c.into, whole.chunk()
	key.Chunk = at.Chunk
	return key, at.Mask
}

// confirmLoss handles a run whose first block was unreadable; the arguments "before" and "first" are the cluster state
// and the error of that read. It reads the run again after Times.Lease, and marks the first blocks as lost if they are
// still unreadable, unless a read error is new. It may return nil without having advanced r.
func (c *blockCopier) confirmLoss(t *job.Task, before *meta.State, r *blockRun, first *volume.MediumError) error {
	if err := t.Sleep(c.m.c.Times.Current().Lease); err != nil {
		return err
	}
	err := c.copyPrefix(t, r)
	bad, ok := errors.AsType[*volume.MediumError](err)
	if !ok || bad.Offline || bad.Drive && (!first.Drive || bad.N > first.N) {
		return err
	}
	// if a link has changed, a member with a good copy may have just left
	if bad.Off > r.off || c.m.c.State().Versions(c.gmap) != before.Versions(c.gmap) {
		return nil
	}
	c.m.c.Log.Error("some blocks have no good copy, so they will still be unreadable after the merge or the disk copy",
		"offset", r.off, "bytes", min(int(bad.N), r.len))
	return c.lose(t, r, bad)
}

// lose marks the unreadable blocks at the beginning of a run as lost in the destination, and removes them from the run.
func (c *blockCopier) lose(t *job.Task, r *blockRun, bad *volume.MediumError) error {
	if err := c.checkBeyondRepair(r); err != nil {
		return err
	}
	lost := min(int(bad.N), r.len)
	if err := t.Await(func(done func(error)) { c.to.Lose(r.off, lost, done) }); err != nil {
		return err
	}
	if err := c.onLoss(t, bad); err != nil {
		return err
	}
	r.advance(lost)
	return nil
}

// checkBeyondRepair returns an error if an unreadable run is meant for the copy of a disk, and a kept copy may still repair the source.
// A conversion continues through a gap, because its switch waits for the repair, and a later pass copies the repaired blocks.
func (c *blockCopier) checkBeyondRepair(r *blockRun) error {
	s := c.m.c.State()
	for _, d := range s.Copies() {
		if d.Family != c.into.Family || d.Family == c.from.Family() || s.GMap(c.gmap) == nil {
			continue
		}
		source, link := s.DiskByID(d.Copy.Of), s.GMap(c.gmap).LinkOf(placement.BucketOf(c.from.Family(), r.chunk().Chunk))
		snap := s.Snapshot(source.ID, d.PassSnapshot(d.Copy.Pass))
		if d.Copy.Replaces && (snap == nil || snap.Gaps != nil || source.Gaps != nil) {
			return nil
		}
		if refusal, ok := errors.AsType[*change.Error](s.CheckCopyable(source, snap, link)); ok {
			return job.Explain(refusal, refusal.Error(), refusal.Advice+"; after a repair, delete this copy and start it again")
		}
	}
	return nil
}

// copyPrefix reads a run and copies its first blocks, up to the first change between zeros and data. It
// unmaps blocks of zeros instead of writing them. It removes the blocks from the run when they are durable.
func (c *blockCopier) copyPrefix(t *job.Task, r *blockRun) error {
	n, err := job.Call(t, func(done func(int, error)) {
		off := r.off
		c.from.Read(off, r.len, func(vec [][]byte, lent any, err error) {
			if err != nil {
				done(0, err)
				return
			}
			n, zero := uniformPrefix(vec)
			written := func(err error) { done(n, err) }
			if zero {
				c.from.Release(lent)
				c.to.Zero(off, uint64(n), true, written)
				return
			}
			into, loan, err := c.to.Reserve(off, n)
			if err == nil {
				copyVec(into, vec)
			}
			c.from.Release(lent)
			if err != nil {
				done(0, err)
				return
			}
			c.to.Write(loan, true, written)
		})
	})
	if err == nil {
		c.m.readErrors.End(c.blocksOf(r.off, n))
		r.advance(n)
	}
	return err
}

var zeroBlock [placement.BlockSize]byte

// uniformPrefix returns the length in bytes of the longest prefix of vec that consists either only of zero
// blocks or only of other blocks, and which of the two it is.
func uniformPrefix(vec [][]byte) (n int, zero bool) {
	for _, part := range vec {
		for len(part) > 0 {
			b := part[:min(len(part), placement.BlockSize)]
			part = part[len(b):]
			z := bytes.Equal(b, zeroBlock[:len(b)])
			if n == 0 {
				zero = z
			}
			if z != zero {
				return n, zero
			}
			n += len(b)
		}
	}
	return n, zero
}

// copyVec fills the buffers in "to" with the first bytes of the buffers in "from".
func copyVec(to, from [][]byte) {
	var rest []byte
	for _, b := range to {
		for len(b) > 0 {
			if len(rest) == 0 {
				rest, from = from[0], from[1:]
			}
			n := copy(b, rest)
			b, rest = b[n:], rest[n:]
		}
	}
}

func read(v *volume.Volume, off uint64, buf []byte, done func(error)) {
	v.Read(off, len(buf), func(vec [][]byte, lent any, err error) {
		if err == nil {
			copyVec([][]byte{buf}, vec)
			v.Release(lent)
		}
		done(err)
	})
}
