package replica

import (
	"testing"
	"time"

	"petal/placement"
)

// written returns a world of two nodes with one fully written and committed chunk.
func written(t *testing.T) (w *world, c placement.Chunk, data []byte) {
	t.Helper()
	w = newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	c = w.chunkOf(0, 0)
	data = pattern(1, 65536)
	w.ok(w.write(w.nodes[0], c, 0, data))
	w.run(20 * time.Millisecond)
	return w, c, data
}

// continueAlone removes the second node, so that the first continues without it.
func (w *world) continueAlone() {
	w.t.Helper()
	w.nodes[1].stop(true)
	w.exclude(2)
	w.opened()
}
