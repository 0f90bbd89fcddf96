package placement

import (
	"encoding/binary"
	"iter"
	"math/bits"
)

// Seal identifies a stripe of a link: k adjacent chunks of one epoch as they were at one moment, plus m
// parity chunks. A link never reuses a seal, so a shard that is stored under a seal can never be outdated,
// whichever node holds it. Zero means no stripe. The layout is part of the on-disk and wire formats:
//
//	bits 63..32  the link version under which the head encoded the stripe
//	     31..8   the head's counter within that version
//	      7..0   the data shards that exist; the others count as zeros and take no space
type Seal uint64

// The maximum version and count of a Seal.
const (
	MaxSealVer   = 1<<32 - 1
	MaxSealCount = 1<<24 - 1
)

// LostSeal marks blocks whose data is lost. It identifies no stripe (every real seal has a data shard) and
// may occur with any scheme. Reading such a block returns a medium error until the block is rewritten.
const LostSeal Seal = MaxSealVer<<32 | MaxSealCount<<8

// NewSeal returns the seal with these parts.
func NewSeal(ver uint64, count uint32, data ShardSet) Seal {
	return Seal(ver<<32 | uint64(count)<<8 | uint64(uint8(data)))
}

// Ver returns the link version under which the stripe was encoded.
func (s Seal) Ver() uint64 { return uint64(s >> 32) }

// Number returns the seal's version and count as one number, which increases with each new stripe of a link.
func (s Seal) Number() uint64 { return uint64(s >> 8) }

// Shards returns the shards that the stripe has.
func (s Seal) Shards(k, m int) ShardSet { return ShardSet(s)&(1<<k-1) | (1<<m-1)<<k }

// ShardSet is a set of shards of a stripe: bit i is shard i. Data shards come first.
type ShardSet uint16

// Has reports whether shard i is in the set.
func (s ShardSet) Has(i int) bool { return s>>i&1 != 0 }

// Len returns the number of shards in the set.
func (s ShardSet) Len() int { return bits.OnesCount16(uint16(s)) }

// All returns the shards of the set, ascending.
func (s ShardSet) All() iter.Seq[int] { return Mask(s).All() }

// MaxFamily is the highest family number of a disk. The two highest bits of a Family select a derived family; see
// the methods Seals, DataShards and ParityShards.
const MaxFamily Family = 1<<30 - 1

// Seals returns a derived family number, under which bricks count the sealed blocks of f. No chunks are stored
// under it.
func (f Family) Seals() Family { return f | 1<<30 }

// DataShards returns the family under which bricks keep the data shards of f.
func (f Family) DataShards() Family { return f | 2<<30 }

// ParityShards returns the family under which bricks keep the parity shards of f.
func (f Family) ParityShards() Family { return f | 3<<30 }

// IsShards reports whether the family's chunks are shards.
func (f Family) IsShards() bool { return f>>31 != 0 }

// Disks returns the disk family from which f is derived, or f itself.
func (f Family) Disks() Family { return f & MaxFamily }

// ShardKey returns the key under which a brick stores shard i of a stripe with k data shards. It is part of
// the on-disk format. A family's shards in one place of a link form a range of chunks:
//
//	epoch   the seal's version
//	chunk   position of the link << 28 | i << 24 | the seal's count
func ShardKey(f Family, position uint32, s Seal, i, k int) Key {
	key := Key{Family: f.DataShards(), Node: Epoch(s.Ver()), Chunk: Chunk(position)<<28 | Chunk(i)<<24 | Chunk(s.Number()&MaxSealCount)}
	if i >= k {
		key.Family = f.ParityShards()
	}
	return key
}

// labelBit distinguishes the chunk of a label from that of its shard.
const labelBit Chunk = 1 << 47

// Label returns the key under which a brick stores the label of the shard k. It is part of the on-disk format.
func (k Key) Label() Key { return Key{k.Family, k.Node, k.Chunk | labelBit} }

// Shard is the inverse of ShardKey, and also accepts the key of a label. number is the seal's Number.
func (k Key) Shard() (position uint32, i int, number uint64) {
	return uint32(k.Chunk &^ labelBit >> 28), int(k.Chunk >> 24 & 15), uint64(k.Node)<<24 | uint64(k.Chunk&MaxSealCount)
}

// Seals records which blocks of a chunk are read from shards, and from which stripes. In a stripe with k data
// shards, block i of chunk c is block i of shard number (c mod k). Nearly always, all blocks have the same seal.
type Seals struct {
	Mask Mask
	Seal [BlocksPerChunk]Seal   // by block; valid only for the blocks in Mask
	Sum  [BlocksPerChunk]uint32 // by block, for the blocks in Mask: CRC32C of the block's data
}

// Set adds block i.
func (s *Seals) Set(i int, seal Seal, sum uint32) {
	s.Mask |= 1 << i
	s.Seal[i], s.Sum[i] = seal, sum
}

// All yields each distinct seal with the blocks that have it.
func (s *Seals) All() iter.Seq2[Seal, Mask] {
	return func(yield func(Seal, Mask) bool) {
		for left := s.Mask; left != 0; {
			seal := s.Seal[bits.TrailingZeros16(uint16(left))]
			m := s.Under(seal)
			if left &^= m; !yield(seal, m) {
				return
			}
		}
	}
}

// Under returns the blocks that have the given seal.
func (s *Seals) Under(seal Seal) (m Mask) {
	for i := range s.Mask.All() {
		if s.Seal[i] == seal {
			m |= 1 << i
		}
	}
	return m
}

// Lost returns the blocks that have LostSeal.
func (s *Seals) Lost() Mask { return s.Under(LostSeal) }

// Append appends the encoding of s, as used in maps, journals and messages. The encoding is little-endian and
// has one entry for each seal, in the order of their first blocks:
//
//	mask u16 | seal u64 | crc u32 for each block of the mask
func (s *Seals) Append(b []byte) []byte {
	for seal, m := range s.All() {
		b = binary.LittleEndian.AppendUint16(b, uint16(m))
		b = binary.LittleEndian.AppendUint64(b, uint64(seal))
		for i := range m.All() {
			b = binary.LittleEndian.AppendUint32(b, s.Sum[i])
		}
	}
	return b
}

// Parse decodes all of b into s. It returns false unless b is exactly what Append would produce.
func (s *Seals) Parse(b []byte) bool {
	*s = Seals{}
	for first := Mask(0); len(b) >= 10; {
		m, seal := Mask(binary.LittleEndian.Uint16(b)), Seal(binary.LittleEndian.Uint64(b[2:]))
		if b = b[10:]; m&-m <= first || m&s.Mask != 0 || seal.Ver() == 0 || s.Under(seal) != 0 || len(b) < 4*m.Len() {
			return false
		}
		first = m & -m
		for i := range m.All() {
			s.Set(i, seal, binary.LittleEndian.Uint32(b))
			b = b[4:]
		}
	}
	return len(b) == 0
}
