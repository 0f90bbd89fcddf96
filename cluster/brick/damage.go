package brick

import (
	"maps"
	"sync"
	"time"

	"petal/placement"
)

// damageLog remembers when each chunk last had a block that could not be read.
type damageLog struct {
	mu     sync.Mutex
	seen   map[placement.Key]time.Time
	chunks map[placement.Key]bool // the keys of seen, without their epochs
}

// damageMax is the number of chunks that are tracked individually.
const damageMax = 1024

// WithoutEpoch returns the key under which damage is remembered for a chunk in any epoch.
func WithoutEpoch(k placement.Key) placement.Key {
	return placement.Key{Family: k.Family, Chunk: k.Chunk}
}

func (x *damageLog) add(k placement.Key, now time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.seen == nil {
		x.seen, x.chunks = map[placement.Key]time.Time{}, map[placement.Key]bool{}
	}
	if _, known := x.seen[k]; !known && len(x.seen) >= damageMax {
		k = placement.Key{}
	}
	x.seen[k], x.chunks[WithoutEpoch(k)] = now, true
}

// Damage returns, for each chunk, when a read last found a bad block in it since Open. Chunks beyond the
// first damageMax share the zero key.
func (b *Brick) Damage() map[placement.Key]time.Time {
	b.damage.mu.Lock()
	defer b.damage.mu.Unlock()
	return maps.Clone(b.damage.seen)
}

// MayBeDamaged reports whether a read may have found a bad block in a chunk since Open. It ignores the epoch,
// because a merge moves damaged blocks too. Once Damage has overflowed, the result is true for every key, including the
// zero key.
func (b *Brick) MayBeDamaged(k placement.Key) bool {
	b.damage.mu.Lock()
	defer b.damage.mu.Unlock()
	return b.damage.chunks[WithoutEpoch(k)] || b.damage.chunks[placement.Key{}]
}
