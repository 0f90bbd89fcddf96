package brick

import (
	"petal/cluster/cache"
	"petal/placement"
)

// A sequential reader takes only a K-th of a MiB from the shards of one link, and returns for the next ones after it has
// visited all other links. A hard disk would seek for each visit, so the brick reads the shards of later visits too.
//
//	shards of a place   . . . . c c c c c c c c R R a a a a a a a a . . .
//	                            `-- cached ---' |   `-- read ahead'
//	                                            requested
//
// The brick reads as many shards ahead as it finds cached directly before the request. That number shows that the reader is
// sequential, and also how long the cache keeps its shards. The read-ahead therefore doubles while there is room, and
// shrinks if the cache is small or shared by many readers. It needs no state, and no memory beyond one request.
const (
	// aheadMax limits the read-ahead, in chunks. A hard disk transfers them in the time of five seeks.
	aheadMax = 128

	// aheadShared is divided among the reads that wait for the drive. Read-ahead then delays a read by about 0.4 s, however
	// long the queue is.
	aheadShared = 10 * aheadMax

	// holeMax is the number of consecutive chunks that may be missing among the cached ones. A stripe at the boundary of two
	// links lacks some of its shards, and so leaves a hole in their places.
	holeMax = 2
)

// chunksAhead returns the number of chunks to read after those of a prefetch.
func chunksAhead(c *cache.Cache, p Prefetch) int {
	if p.AheadAfter == 0 {
		return 0
	}
	k, cached, span := placement.Key{Family: p.Family, Node: p.Lineage[0]}, 0, 0
	for back := 1; back <= min(aheadMax, span+1+holeMax) && placement.Chunk(back) <= p.First; back++ {
		if k.Chunk = p.First - placement.Chunk(back); c.Has(k) == placement.Full {
			cached, span = cached+1, back
		}
	}
	if cached < p.AheadAfter {
		return 0
	}
	return span
}

// readWithAhead is like readWhole, but also reads the chunks of the read-ahead for as long as they follow on the drive.
// The read-ahead thus never costs a seek. The caller has its turn in the sweep.
func (r *rowRead) readWithAhead(b *Brick, whole []*ReadOp) {
	requested, end := len(whole), min(len(r.fills), r.count+aheadShared/(1+b.reader.sweep.len()))
	for i := r.count; i < end && r.fills[i] != nil; i++ {
		op, last := &r.chunks[i], whole[len(whole)-1]
		if !b.findWhole(op) || op.place[0].slot != last.place[placement.BlocksPerChunk-1].slot+1 {
			break
		}
		whole = append(whole, op)
	}
	b.readWhole(whole)
	if len(whole) > requested && len(whole[0].Bufs) == 0 {
		// A drive takes seconds to report an unreadable sector. Make the read-ahead start over, or else every request
		// would include that sector until the reader has passed it.
		k := r.chunks[0].key()
		for range min(holeMax+1, k.Chunk) {
			k.Chunk--
			b.o.Cache.Drop(k, placement.Full)
		}
	}
}
