package sim

import (
	"bytes"
	"math"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
	"petal/placement/erasure"
)

// Space is the space that the disk uses on all bricks at the end of a run, in bytes.
type Space struct{ Copies, Shards int64 }

// stripe identifies a stripe that a seal names.
type stripe struct {
	family placement.Family
	link   placement.LinkID
	seal   placement.Seal
}

type shardAt struct {
	brick placement.Brick
	key   placement.Key
}

// shardAudit compares the shards on all bricks with the seals.
type shardAudit struct {
	*Sim
	st      *meta.State
	unnamed map[shardAt][]byte
	stripes map[stripe]*erasure.Row
}

// auditShards checks that every shard that a seal names is in its place and correct, and that no other shard
// exists.
func (s *Sim) auditShards(st *meta.State, bricks []opened) {
	a := shardAudit{s, st, map[shardAt][]byte{}, map[stripe]*erasure.Row{}}
	var found []shardAt
	chunks, f := make([][]brick.Listed, len(bricks)), st.Disk(diskName).Family
	for i, b := range bricks {
		s.report.Space.Copies += b.Usage(f, 0)
		s.report.Space.Shards += b.Usage(f.DataShards(), 0) + b.Usage(f.ParityShards(), 0)
		for _, c := range a.list(b) {
			if !c.Key.Family.IsShards() {
				chunks[i] = append(chunks[i], c)
			}
			if c.Valid == 0 {
				continue
			}
			if data := a.read(b, c); c.Key.Family.IsShards() {
				at := shardAt{placement.Brick{Server: b.node, Number: b.number}, c.Key}
				a.unnamed[at], found = data, append(found, at)
			}
		}
	}
	for i, b := range bricks {
		for _, c := range chunks[i] {
			a.checkSeals(b, c)
		}
		a.checkSpace(b, chunks[i])
	}
	for _, at := range found {
		if position, i, number := at.key.Shard(); a.unnamed[at] != nil && !s.failed() {
			s.failf("%+v has shard %d of stripe %#x of family %d at position %d, which nobody names there",
				at.brick, i, number, at.key.Family.Disks(), position)
		}
	}
}

// list returns all chunks of a brick, except the copies of deleted families.
func (a *shardAudit) list(b opened) (all []brick.Listed) {
	families, err := b.Families(nil)
	for _, f := range families {
		if err == nil && (f.IsShards() || !a.st.FamilyGone(f)) {
			var some []brick.Listed
			some, err = b.List(f, func(c placement.Chunk) placement.Chunk { return c }, placement.Key{}, math.MaxInt)
			all = append(all, some...)
		}
	}
	if err != nil {
		a.failf("the chunks at %v: %v", b, err)
	}
	return all
}

// read returns a chunk's data, and fails the run if a block is bad.
func (a *shardAudit) read(b opened, c brick.Listed) (data []byte) {
	ops := []brick.ReadOp{{Family: c.Key.Family, Lineage: []placement.Epoch{c.Key.Node}, Chunk: c.Key.Chunk}}
	b.ReadRun(ops, func() {})
	for b.StepRead() {
	}
	defer ops[0].Bufs.Release()
	if bad, err := ops[0].Bad(); bad != 0 || err != nil || c.Key.Family.IsShards() && c.Valid != placement.Full {
		a.failf("%v has blocks %#x of %+v, of which %#x are bad: %v", b, c.Valid, c.Key, bad, err)
	}
	for _, r := range ops[0].Bufs {
		data = append(data, r.Bytes()...)
	}
	return data
}

// checkSeals checks that the sealed blocks of a chunk match their stripes.
func (a *shardAudit) checkSeals(b opened, c brick.Listed) {
	g := a.st.GMap(a.st.Family(c.Key.Family).GMap)
	k, m := g.Scheme.Shards()
	for seal, blocks := range c.Seals.All() {
		x := stripe{c.Key.Family, g.LinkOf(placement.BucketOf(c.Key.Family, c.Key.Chunk)), seal}
		if a.stripes[x] == nil && !a.failed() {
			a.stripes[x] = a.take(x, k, m)
		}
		for i := range blocks.All() {
			if !a.failed() && wire.Sum(a.stripes[x][int(c.Key.Chunk)%k][i*placement.BlockSize:][:placement.BlockSize]) != c.Seals.Sum[i] {
				a.failf("block %d of %+v at %v is not what stripe %#x has", i, c.Key, b, seal.Number())
			}
		}
	}
}

// take collects the shards of a stripe from their places, and checks its parity.
func (a *shardAudit) take(x stripe, k, m int) *erasure.Row {
	var row, coded erasure.Row
	for i, p := range a.st.Shards(x.link).Places {
		row[i], coded[i] = make([]byte, placement.ChunkSize), make([]byte, placement.ChunkSize)
		if at := (shardAt{p.At, placement.ShardKey(x.family, x.link.Position, x.seal, i, k)}); x.seal.Shards(k, m).Has(i) {
			if copy(row[i], a.unnamed[at]) == 0 {
				a.failf("%+v lacks shard %d of stripe %#x of link %v", p.At, i, x.seal.Number(), x.link)
			}
			delete(a.unnamed, at)
		}
	}
	copy(coded[:k], row[:k])
	err := (&erasure.Coder{K: k, M: m}).Fill(&coded, 1<<k-1, (1<<m-1)<<k)
	for i := k; i < k+m && !a.failed(); i++ {
		if err != nil || !bytes.Equal(row[i], coded[i]) {
			a.failf("shard %d of stripe %#x of link %v is not its parity: %v", i, x.seal.Number(), x.link, err)
		}
	}
	return &row
}

// checkSpace checks that every group of K adjacent chunks uses at most 5 % more space than it would as one
// stripe. It measures only the head's copy, because the members differ in how many blocks they keep in the
// slots of shared extents. A chunk that is stored entirely in such slots is exempt.
func (a *shardAudit) checkSpace(b opened, chunks []brick.Listed) {
	takes, needs, counted := map[placement.Key]int{}, map[placement.Key]int{}, map[stripe]bool{}
	var groups []placement.Key
	for _, c := range chunks {
		g := a.st.GMap(a.st.Family(c.Key.Family).GMap)
		k, m := g.Scheme.Shards()
		l := a.st.LinkInfo(g.LinkOf(placement.BucketOf(c.Key.Family, c.Key.Chunk)))
		if k == 0 || l.Nodes[l.Head] != b.node || c.Seals.Mask == 0 && c.Takes < placement.BlocksPerChunk {
			continue
		}
		first := c.Key
		if first.Chunk -= first.Chunk % placement.Chunk(k); needs[first] == 0 {
			needs[first], groups = m*placement.BlocksPerChunk, append(groups, first)
		}
		needs[first] += placement.BlocksPerChunk
		takes[first] += g.Copies * c.Takes
		for seal := range c.Seals.All() {
			if x := (stripe{c.Key.Family, l.ID, seal}); !counted[x] {
				counted[x] = true
				takes[first] += seal.Shards(k, m).Len() * placement.BlocksPerChunk
			}
		}
	}
	for _, first := range groups {
		if 100*takes[first] > 105*needs[first] && !a.failed() {
			a.failf("by %v the chunks from %+v on take %d blocks, and as one stripe they would take %d", b, first, takes[first], needs[first])
		}
	}
}
