// Package placement defines the units of petal's address space and decides which nodes hold each part of it.
// It is pure: it imports no other petal package, reads no clock and uses no unseeded randomness. Every node
// therefore computes the same answer from the same cluster state.
//
//	virtual disk   0 ........................................ 2^64 bytes
//	chunk          |  64 KiB  |  64 KiB  |  64 KiB  | ...      unit of placement and of one journal record
//	block          16 x 4 KiB                                  unit of checksums and masks
//	bucket         (chunk + rot(family)) mod 4096              unit of sequencing, fencing and placement on drives
package placement

import (
	"cmp"
	"fmt"
	"iter"
	"math/bits"
)

// Sizes of the address space. They are part of the on-disk format.
const (
	BlockSize      = 4096                  // bytes in a Block
	ChunkSize      = 64 << 10              // bytes in a Chunk
	BlocksPerChunk = ChunkSize / BlockSize // 16
	Buckets        = 4096                  // buckets of a GMap
)

// Family identifies a virtual disk together with all its snapshots and clones. Zero means no
// family.
type Family uint32

// Epoch is one level of a family's snapshot tree. It identifies the period of the family's history in which
// data was written. Zero means no epoch; a family's first epoch is 1.
type Epoch uint32

// Chunk is the index of a 64 KiB chunk in a virtual disk's address space:
// byte offset / ChunkSize, so 0 <= Chunk < 2^48.
type Chunk uint64

// Bucket is a set of chunks that lie 4096 chunks apart, with 0 <= Bucket < Buckets.
type Bucket uint16

// Mask is a set of blocks of one chunk: bit i is block i.
type Mask uint16

// Full is the Mask of a whole chunk.
const Full Mask = 1<<BlocksPerChunk - 1

// Span returns the mask of n blocks from block first. It panics unless
// 0 <= first, 0 <= n and first+n <= BlocksPerChunk.
func Span(first, n int) Mask {
	if first < 0 || n < 0 || first+n > BlocksPerChunk {
		panic(fmt.Sprintf("placement: span of %d blocks at block %d extends beyond its chunk", n, first))
	}
	return Mask((1<<n - 1) << first)
}

// Len returns the number of blocks in the set.
func (m Mask) Len() int { return bits.OnesCount16(uint16(m)) }

// All returns the blocks of the set, ascending.
func (m Mask) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for left := m; left != 0 && yield(bits.TrailingZeros16(uint16(left))); left &= left - 1 {
		}
	}
}

// Key identifies the version of a chunk that was written in one epoch. The field Node holds the epoch.
type Key struct {
	Family Family
	Node   Epoch
	Chunk  Chunk
}

// CompareKeys orders keys as bricks list them: by family, then by chunk, then newest epoch first.
func CompareKeys(a, b Key) int {
	return cmp.Or(cmp.Compare(a.Family, b.Family), cmp.Compare(a.Chunk, b.Chunk), cmp.Compare(b.Node, a.Node))
}

// BucketOf returns the bucket of a chunk. It rotates the buckets by an amount that depends on the
// family, so that small disks are spread over all of them.
func BucketOf(f Family, c Chunk) Bucket {
	return Bucket((uint64(c) + uint64(rot(f))) % Buckets)
}

// rot mixes the bits of the family's number (the finalizer of MurmurHash3). It is part of the
// on-disk format.
func rot(f Family) uint32 {
	h := uint32(f)
	h ^= h >> 16
	h *= 0x85ebca6b
	h ^= h >> 13
	h *= 0xc2b2ae35
	h ^= h >> 16
	return h
}

// Node is the former name of Epoch.
//
// Deprecated: Use Epoch.
type Node = Epoch
