package replica

import (
	"petal/cluster/brick"
	"petal/placement"
)

// RunChunks is the maximum number of chunks that Op.Ahead announces, including the op's own.
const RunChunks = brick.RunChunks

// aheadShift is the position of Op.Ahead in the Code of a Read, Write or Replicate message. Older versions of petal
// ignore these bits and send zeros.
const aheadShift = 4

// AheadCode returns the bits of a message's Code that stand for Op.Ahead.
func AheadCode(ahead int) uint8 { return uint8(ahead) << aheadShift }

func aheadOf(code uint8) int { return int(code >> aheadShift) }

// storeOf returns the brick that stores a chunk on this node, or nil.
func (d *diskView) storeOf(f placement.Family, c placement.Chunk) *store {
	if l := d.member(placement.BucketOf(f, c)); l != nil {
		return l.store
	}
	return nil
}

// aheadOnBrick returns how many of the chunks that the task's op announces go to the task's brick.
func (t *task) aheadOnBrick() (n int) {
	for k := t.op.Key; n < t.op.Ahead && t.d.storeOf(k.Family, k.Chunk+placement.Chunk(n+1)) == t.l.store; {
		n++
	}
	return n
}

// Prefetch reads n consecutive chunks into the cache, if their drives are not busy.
func (s *Server) Prefetch(key placement.Key, n int) {
	if d := s.view.Load().disk(key); d != nil {
		d.prefetch(key, n, brick.Prefetch{})
	}
}

// prefetchRun prefetches the chunks that the task's Read announces. On a parity disk, these chunks have the same
// place, and its holder prefetches the shards of those that are sealed.
func (t *task) prefetchRun() {
	d, key, n, job := t.d, t.op.Key, 1+t.op.Ahead, t.op.Job
	k, _ := d.gmap.Scheme.Shards()
	if k == 0 {
		d.prefetch(key, n, brick.Prefetch{Awaited: true, Job: job})
		return
	}
	n = 1 + t.aheadOnBrick()
	for i := 0; i < n; i += k {
		if !d.cacheable(key.Family, key.Chunk+placement.Chunk(i)) {
			n = i
		}
	}
	shards, id := t.s.c.Shards, t.l.id
	t.l.store.Prefetch(brick.Prefetch{Family: key.Family, Lineage: d.lineage, First: key.Chunk, Count: (n + k - 1) / k, Skip: k - 1, Awaited: true,
		Job: job, Sealed: func(seals []placement.Seal) { shards.Prefetch(id, key, seals, job) }})
}

// cacheable reports whether a chunk is read through the cache. That excludes the chunks with a reference or in a gap.
func (d *diskView) cacheable(f placement.Family, c placement.Chunk) bool {
	reference, _ := d.referenceAt(c)
	_, inGap := d.gapAt(f, c)
	return reference == nil && !inGap
}

// prefetch asks each brick to prefetch its part of n chunks. It omits the chunks that are not cacheable. Only the fields Awaited
// and Job of p are used.
func (d *diskView) prefetch(key placement.Key, n int, p brick.Prefetch) {
	storeOf := func(c placement.Chunk) *store {
		if !d.cacheable(key.Family, c) {
			return nil
		}
		return d.storeOf(key.Family, c)
	}
	for c, end := key.Chunk, min(key.Chunk+placement.Chunk(n), maxChunk+1); c < end; {
		to, first := storeOf(c), c
		for c++; c < end && c-first < RunChunks && storeOf(c) == to; {
			c++
		}
		if to != nil && !to.withheld.Load() {
			p.Family, p.Lineage, p.First, p.Count, p.HardDisk = key.Family, d.lineage, first, int(c-first), d.hardDisks
			to.Prefetch(p)
		}
	}
}
