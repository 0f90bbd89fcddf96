// Package badsector distinguishes a bad sector from an outage of its drive, by how long the reads of each block keep failing. See
// docs/internals/storage.md, Read errors.
package badsector

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"petal/placement"
)

const (
	chunksMax  = 4096           // chunks; the errors of further chunks are not timed until others have ended
	kept       = 24 * time.Hour // after the last attempt
	keptIfFull = time.Hour      // the same, while there are chunksMax
	// steps is the least number of repeated attempts that must fail before a block is given up. Without it, two short
	// outages would look like a long one if nothing read the block between them.
	steps = 8
)

// Pause returns the time until the next attempt to read blocks that have been failing for the time "waited". The argument "patience"
// is that of Errors.Lasting.
func Pause(waited, patience time.Duration) time.Duration {
	return min(max(time.Second, waited/8), patience/steps)
}

// Errors measures for each block how long drives have failed to read it. The zero value is ready for use, and is safe for concurrent use.
type Errors struct {
	size   atomic.Int32 // len(chunks), so that End is cheap while no drive fails
	mu     sync.Mutex
	chunks map[placement.Key]*failingChunk
}

type failingChunk struct {
	contents     any
	blocks       placement.Mask
	last, lasted [placement.BlocksPerChunk]time.Duration // time of the last attempt, and duration of the errors until then
	touched      time.Duration                           // the latest of last
}

// Lasting records that a drive has failed to read some blocks of a chunk at the time now. It returns those of them that have been
// failing for the time "patience"; the others must be read again later. The argument "contents" is comparable, and identifies what the chunk
// holds. If it changes, all blocks start over.
func (x *Errors) Lasting(k placement.Key, contents any, failed placement.Mask, now, patience time.Duration) (lasting placement.Mask) {
	x.mu.Lock()
	defer x.mu.Unlock()
	defer x.publishSize()
	oldest := now - kept
	if len(x.chunks) == chunksMax {
		oldest = now - keptIfFull
	}
	maps.DeleteFunc(x.chunks, func(_ placement.Key, c *failingChunk) bool { return c.touched < oldest })
	c := x.chunks[k]
	if c == nil && len(x.chunks) == chunksMax {
		return 0
	}
	if x.chunks == nil {
		x.chunks = map[placement.Key]*failingChunk{}
	}
	if c == nil || c.contents != contents {
		c = &failingChunk{contents: contents}
		x.chunks[k] = c
	}
	for i := range failed.All() {
		if c.blocks>>i&1 == 0 {
			c.last[i], c.lasted[i] = now, 0
		}
		c.lasted[i] += min(now-c.last[i], patience/steps)
		if c.last[i] = now; c.lasted[i] >= patience {
			lasting |= 1 << i
		}
	}
	c.blocks, c.touched = c.blocks|failed, now
	return lasting
}

// Failing returns the blocks of a chunk whose errors have not ended.
func (x *Errors) Failing(k placement.Key) placement.Mask {
	x.mu.Lock()
	defer x.mu.Unlock()
	if c := x.chunks[k]; c != nil {
		return c.blocks
	}
	return 0
}

// End forgets the errors of blocks that have been read, overwritten or given up.
func (x *Errors) End(k placement.Key, blocks placement.Mask) {
	if x.size.Load() == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if c := x.chunks[k]; c != nil {
		if c.blocks &^= blocks; c.blocks == 0 {
			delete(x.chunks, k)
			x.publishSize()
		}
	}
}

func (x *Errors) publishSize() { x.size.Store(int32(len(x.chunks))) }
