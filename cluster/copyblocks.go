package cluster

import (
	"bytes"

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
				r.off, r.len = r.off+uint64(n), r.len-n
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
