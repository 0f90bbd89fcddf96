package shard

import (
	"time"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// Prefetch announces that the data shards of up to brick.RunChunks stripes are about to be read, from the place that
// holds the chunk of key. The holder then reads adjacent shards with one request, and the Reads find them in its cache.
// Prefetch is only a hint. A holder that runs petal 0.2 refuses it, and reads each shard separately.
func (s *Service) Prefetch(link placement.LinkID, key placement.Key, seals []placement.Seal, job bool) {
	l := s.Link(s.c.State(), link)
	if l.job = job; l.Shards == nil {
		return
	}
	i := int(key.Chunk % placement.Chunk(l.K))
	marks := make([]wire.Mark, len(seals))
	for n, seal := range seals {
		marks[n] = wire.Mark{Key: l.Key(key.Family, seal, i), Mask: placement.Full}
	}
	if at := l.Shards.Places[i].At; at.Server != 0 && l.state.Serves(at) {
		l.call(at, codePrefetch, placement.Key{}, marks, &call{done: func(wire.Status, []byte) {}})
	}
}

// prefetch handles Service.Prefetch. Only shards that were sealed one after the other can be adjacent on the drive.
func (r *request) prefetch() {
	// The reads that follow are counted as queued, so this check also bounds the prefetches behind a hung drive.
	blocks := len(r.marks) * placement.BlocksPerChunk
	if !r.enter(blocks) {
		return
	}
	defer r.leave(blocks)
	for rest := r.marks; len(rest) > 0; {
		first, n := rest[0].Key, 1
		for n < len(rest) && rest[n].Key.Node == first.Node && rest[n].Key.Chunk == first.Chunk+placement.Chunk(n) {
			n++
		}
		r.prefetchShards(first, n)
		rest = rest[n:]
	}
	r.end(nil)
}

// prefetchShards prefetches n consecutive shards that are about to be read. On hard disks it asks for read-ahead once the
// cache holds the place's share of two whole MiB. With less, the cache would often evict those shards before their use.
func (r *request) prefetchShards(first placement.Key, n int) {
	l := r.h.s.Link(r.h.s.c.State(), r.link)
	if n == 1 && !l.OnHardDisks() {
		return
	}
	p := brick.Prefetch{Family: first.Family, Lineage: []placement.Epoch{first.Node}, First: first.Chunk, Count: n, Awaited: true, Job: r.job}
	if l.OnHardDisks() {
		p.HardDisk, p.AheadAfter = true, 2*brick.RunChunks/l.K
	}
	r.b.Prefetch(p)
}

// OnHardDisks reports whether the link has shards, and they belong on drives that seek slowly.
func (l Link) OnHardDisks() bool {
	return l.Shards != nil && l.state.HardDisks(l.state.GMap(l.ID.GMap).Classes.Shards)
}

// lateOnHardDisks is the multiple of Times.Renewal after which the read of a whole shard from a hard disk is late.
const lateOnHardDisks = 4

// lateAfter returns the time after which a host's read asks other holders too. On hard disks a whole shard may wait behind
// the read-ahead of many other places, and reconstructing it would cost several drives a seek. The read of a job waits for its turn.
func (l Link) lateAfter(blocks placement.Mask) time.Duration {
	after := l.s.c.Times.Current().Renewal
	if l.job || blocks == placement.Full && l.OnHardDisks() {
		return lateOnHardDisks * after
	}
	return after
}
