package brick

import (
	"math/bits"
	"slices"
	"sync"

	"petal/cluster/brick/extent"
	"petal/journal/vfs"
	"petal/placement"
)

// piece is a sequence of adjacent blocks in one extent, and the memory that receives them.
type piece struct {
	first extent.Slot
	to    []byte
}

func (p piece) end() extent.Slot { return p.first + extent.Slot(len(p.to)/placement.BlockSize) }

// gather builds the requests that read pieces concurrently, and keeps their files open. It keeps its memory when it is
// released, so a reused gather does not allocate.
type gather struct {
	requests []vfs.Request
	files    []*extent.File // one for each request
	parts    [][]byte       // the vectors of all requests, in order
}

var gathers = sync.Pool{New: func() any { return new(gather) }}

// add adds a request for a piece. It returns false if the file cannot be opened immediately. With noWait, the file must
// be open already.
func (g *gather) add(b *Brick, p piece, noWait bool) bool {
	f := b.alloc.Files.GetOpen(p.first.File(), vfs.Direct)
	if f == nil && !noWait && b.alloc.Exists(p.first.Extent()) {
		f, _ = b.alloc.Files.Get(p.first.File(), vfs.Direct) // readRun reports the error
	}
	if f == nil {
		return false
	}
	g.files = append(g.files, f)
	g.requests = append(g.requests, vfs.Request{File: f.File, Off: p.first.Offset()})
	g.extend(p.to)
	return true
}

// addRun is like add for a run of a chunk's blocks. It also returns false if the run is not in an extent.
func (g *gather) addRun(b *Brick, at *places, run placement.Mask, to *target, noWait bool) bool {
	i := bits.TrailingZeros16(uint16(run))
	return at[i].kind == placeExtent && g.add(b, piece{at[i].slot, to[i][:run.Len()*placement.BlockSize]}, noWait)
}

// extend makes the last request read the following blocks too.
func (g *gather) extend(to []byte) {
	r := &g.requests[len(g.requests)-1]
	first := len(g.parts) - len(r.Vec)
	g.parts = append(g.parts, to)
	r.Vec = slices.Clip(g.parts[first:])
}

// release releases the files, and empties g.
func (g *gather) release(b *Brick) {
	for _, f := range g.files {
		b.alloc.Files.Put(f)
	}
	clear(g.files)
	clear(g.requests)
	clear(g.parts)
	g.files, g.requests, g.parts = g.files[:0], g.requests[:0], g.parts[:0]
}
