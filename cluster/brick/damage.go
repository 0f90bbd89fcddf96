package brick

import (
	"maps"
	"sync"
	"time"

	"petal/placement"
)

// damageLog remembers when each chunk last had a block that could not be read.
type damageLog struct {
	mu   sync.Mutex
	seen map[placement.Key]time.Time
}

// damageMax is the number of chunks that are tracked individually.
const damageMax = 1024

func (x *damageLog) add(k placement.Key, now time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.seen == nil {
		x.seen = map[placement.Key]time.Time{}
	}
	if _, known := x.seen[k]; !known && len(x.seen) >= damageMax {
		k = placement.Key{}
	}
	x.seen[k] = now
}

// Damage returns, for each chunk, when a read last found a bad block in it since Open. Chunks beyond the
// first damageMax share the zero key.
func (b *Brick) Damage() map[placement.Key]time.Time {
	b.damage.mu.Lock()
	defer b.damage.mu.Unlock()
	return maps.Clone(b.damage.seen)
}
