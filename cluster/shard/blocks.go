package shard

import (
	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/cluster/wire"
	"petal/placement"
)

// Blocks is a set of blocks of one chunk in memory. It holds a buffer reference for each block. The zero
// value is empty.
type Blocks struct {
	Have placement.Mask
	Bad  placement.Mask                   // in a reply: blocks that the brick has but cannot read
	Sum  [placement.BlocksPerChunk]uint32 // CRC32C, by block

	// DriveFailed is set if blocks are absent because a drive has returned an error, which may pass.
	DriveFailed bool

	buf [placement.BlocksPerChunk]*slab.Buf
	at  [placement.BlocksPerChunk]uint8 // index of the block within buf
}

var zeroSum = wire.Sum(make([]byte, placement.BlockSize))

// set adds block i unless it is already present.
func (b *Blocks) set(i int, buf *slab.Buf, at int, sum uint32) {
	if b.Have>>i&1 == 0 {
		b.Have |= 1 << i
		b.buf[i], b.at[i], b.Sum[i] = buf.Retain(), uint8(at), sum
	}
}

// Add adds the blocks in m. The arguments "data" and "sums" hold the contents and checksums of only these
// blocks, in order.
func (b *Blocks) Add(m placement.Mask, data cache.Refs, sums []uint32) {
	off := 0
	for i := range m.All() {
		b.set(i, data[0].Buf, (data[0].Off+off)/placement.BlockSize, sums[0])
		sums = sums[1:]
		if off += placement.BlockSize; off == data[0].Len {
			data, off = data[1:], 0
		}
	}
}

func (b *Blocks) AddZeros(m placement.Mask, pool *slab.Pool) {
	for i := range m.All() {
		b.set(i, pool.Zero(), i, zeroSum)
	}
}

// Take adds those blocks in m that the set "from" has, and takes over its DriveFailed. It does not modify "from".
func (b *Blocks) Take(from *Blocks, m placement.Mask) {
	b.DriveFailed = b.DriveFailed || from.DriveFailed
	for i := range (m & from.Have).All() {
		b.set(i, from.buf[i], int(from.at[i]), from.Sum[i])
	}
}

// Matching returns the blocks that have the given checksums.
func (b *Blocks) Matching(sums *[placement.BlocksPerChunk]uint32) (m placement.Mask) {
	for i := range b.Have.All() {
		if b.Sum[i] == sums[i] {
			m |= 1 << i
		}
	}
	return m
}

// AppendTo appends the blocks in m to refs, which takes separate references.
func (b *Blocks) AppendTo(refs *cache.Refs, m placement.Mask) {
	for i := range m.All() {
		refs.Add(b.buf[i], int(b.at[i])*placement.BlockSize, placement.BlockSize)
	}
}

func (b *Blocks) bytes(i int) []byte {
	return b.buf[i].Bytes()[int(b.at[i])*placement.BlockSize:][:placement.BlockSize]
}

// sums returns the checksums of the blocks in b.Have, in order and without gaps.
func (b *Blocks) sums() (sums [placement.BlocksPerChunk]uint32) {
	n := 0
	for i := range b.Have.All() {
		sums[n] = b.Sum[i]
		n++
	}
	return sums
}

// Release drops the references to all blocks.
func (b *Blocks) Release() {
	for i := range b.Have.All() {
		b.buf[i].Release()
		b.buf[i] = nil
	}
	b.Have, b.DriveFailed = 0, false
}
