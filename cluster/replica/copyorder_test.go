package replica

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/placement"
)

// recording is a brick that records the chunks that are copied to it.
type recording struct {
	spy
	filled []placement.Chunk
}

func (d *recording) AppendFill(r *brick.Record) error {
	d.filled = append(d.filled, r.Key.Chunk)
	return d.spy.AppendFill(r)
}

// TestCopiesInAddressOrder checks that a member stores its missing chunks in the order of their addresses, although
// they are listed by bucket, and that the source reads them in runs.
func TestCopiesInAddressOrder(t *testing.T) {
	g, err := placement.NewUniform(1, placement.Mirror, []placement.Place{{Server: 1}, {Server: 2}}, 2)
	if err != nil {
		t.Fatal(err)
	}
	w := newWorldOf(t, 1, 2, g, g.Members)
	w.opened()
	w.nodes[1].stop(true)
	w.exclude(2)
	w.opened()
	var chunks []placement.Chunk
	for _, first := range []int{0, placement.Buckets / 2} { // the same buckets twice
		for i := range 3 * RunChunks {
			chunks = append(chunks, w.chunkOf(0, first+i))
			w.ok(w.write(w.nodes[0], chunks[len(chunks)-1], 0, pattern(byte(i+1), 65536)))
		}
	}
	w.nodes[0].destage()
	w.run(time.Second)
	before, d := w.nodes[0].brick.Stats().Reads, &recording{}
	w.nodes[1].startOn(func(s spy) Store { d.spy = s; return d })
	w.healed()
	if !slices.Equal(d.filled, chunks) {
		t.Errorf("copied %v, want %v", d.filled, chunks)
	}
	if reads := w.nodes[0].brick.Stats().Reads - before; reads == 0 || int(reads) > len(chunks)/4 {
		t.Errorf("the source read %d chunks with %d requests", len(chunks), reads)
	}
	w.same()
}
