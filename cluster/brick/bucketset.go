package brick

import (
	"encoding/binary"
	"math/bits"

	"petal/placement"
)

// BucketSet is a set of buckets. The zero value is empty.
type BucketSet [placement.Buckets / 8]byte

// Has reports whether a bucket is in the set.
func (s *BucketSet) Has(b placement.Bucket) bool { return s[b/8]>>(b%8)&1 != 0 }

// Add adds a bucket to the set.
func (s *BucketSet) Add(b placement.Bucket) { s[b/8] |= 1 << (b % 8) }

// Next returns the family's first chunk at or after from whose bucket is in the set, or NoChunk.
func (s *BucketSet) Next(f placement.Family, from placement.Chunk) placement.Chunk {
	first := placement.BucketOf(f, from)
	for i := placement.Bucket(0); i < placement.Buckets; {
		b := (first + i) % placement.Buckets
		if rest := binary.LittleEndian.Uint64(s[b/64*8:]) >> (b % 64); rest != 0 {
			return min(from+placement.Chunk(i)+placement.Chunk(bits.TrailingZeros64(rest)), NoChunk)
		}
		i += 64 - b%64
	}
	return NoChunk
}
