package cluster

import (
	"bytes"
	"errors"

	"petal/cluster/meta"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// blockRun is a run of blocks of one chunk.
type blockRun struct {
	off uint64 // bytes
	len int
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

// copyRun copies the first blocks of a run that are alike, zeros or not, and takes them off it when
// they are durable.
func copyRun(from, to *volume.Volume, r *blockRun, done func(error)) {
	from.Read(r.off, r.len, func(vec [][]byte, lent any, err error) {
		if err != nil {
			done(err)
			return
		}
		n, zero := alike(vec)
		copied := func(err error) {
			if err == nil {
				r.advance(n)
			}
			done(err)
		}
		if zero {
			from.Release(lent)
			to.Zero(r.off, uint64(n), true, copied)
			return
		}
		into, loan, err := to.Reserve(r.off, n)
		if err == nil {
			copyVec(into, vec)
		}
		from.Release(lent)
		if err != nil {
			done(err)
			return
		}
		to.Write(loan, true, copied)
	})
}

var zeroBlock [placement.BlockSize]byte

// alike returns how many bytes at the beginning of some whole blocks are in blocks that are all
// zeros, or of which none is.
func alike(vec [][]byte) (n int, zero bool) {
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

// copyVec fills to with the first bytes of from.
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

// salvageRun is copyRun, except that blocks without a good copy are marked as lost in to, and taken off the run.
// So the loss moves with the block, and the work goes on. gmap is the placement that from reads. It may return
// without an error and without progress.
//
// A block counts as lost if it still cannot be read a lease later, since a drive may fail for a moment. It returns
// the volume.MediumError while a node that is away may have the block, or a node cannot mark blocks yet.
func salvageRun(n *Node, from, to *volume.Volume, gmap uint32, r *blockRun, done func(error)) {
	copyRun(from, to, r, func(err error) {
		bad, ok := errors.AsType[*volume.MediumError](err)
		s := n.State()
		switch {
		case !ok || bad.Offline:
			done(err)
		case bad.Off > r.off:
			before := blockRun{r.off, int(bad.Off - r.off)}
			salvageRun(n, from, to, gmap, &before, func(err error) {
				r.advance(int(before.off - r.off))
				done(err)
			})
		case !s.Supports(meta.MovingMerges) || s.AwaitsCopies(gmap):
			done(err)
		default:
			n.env.Clock.AfterFunc(n.opt.Times.Lease, func() { confirmLoss(n, s, from, to, gmap, r, done) })
		}
	})
}

// confirmLoss reads a run again whose first block was unreadable in the state before, and marks what still is.
func confirmLoss(n *Node, before *meta.State, from, to *volume.Volume, gmap uint32, r *blockRun, done func(error)) {
	copyRun(from, to, r, func(err error) {
		bad, ok := errors.AsType[*volume.MediumError](err)
		switch {
		case !ok || bad.Offline:
			done(err)
		case bad.Off > r.off || n.State().Versions(gmap) != before.Versions(gmap): // a member may have left in between
			done(nil)
		default:
			lost := min(int(bad.N), r.len)
			to.Lose(r.off, lost, func(err error) {
				if err == nil {
					n.opt.Log.Error("blocks without a good copy stay unreadable after a merge or a copy", "offset", r.off, "bytes", lost)
					r.advance(lost)
				}
				done(err)
			})
		}
	})
}

// chunk returns the run's chunk and blocks. The run consists of whole blocks.
func (r *blockRun) chunk() replica.MappedChunk {
	first := int(r.off % placement.ChunkSize / placement.BlockSize)
	return replica.MappedChunk{Chunk: placement.Chunk(r.off / placement.ChunkSize), Mask: placement.Span(first, r.len/placement.BlockSize)}
}

// advance takes n bytes off the beginning of the run.
func (r *blockRun) advance(n int) { r.off, r.len = r.off+uint64(n), r.len-n }
