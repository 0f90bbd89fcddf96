package brick

import (
	"bytes"
	"fmt"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"petal/cluster/brick/pmap"
	"petal/placement"
)

// unname deletes the snapshot at an epoch, which is then read only through its children.
func (g *rig) unname(n placement.Epoch) {
	if g.tree.unnamed == nil {
		g.tree.unnamed, g.tree.covered = map[placement.Epoch]bool{}, map[placement.Key]placement.Mask{}
	}
	g.tree.unnamed[n] = true
}

// parent returns the parent of an epoch, or 0.
func (g *rig) parent(n placement.Epoch) placement.Epoch {
	if l := g.lineage(n); len(l) > 1 {
		return l[1]
	}
	return 0
}

// over returns the epochs through which an epoch is read.
func (g *rig) over(epoch placement.Epoch) (all []Over) {
	for _, n := range g.live() {
		up := g.parent(n)
		if up == epoch || slices.ContainsFunc(all, func(o Over) bool { return o.Epoch == up && !o.Read }) {
			all = append(all, Over{n, up, !g.tree.unnamed[n]})
		}
	}
	slices.Reverse(all)
	return all
}

// eraseCovered erases the blocks that no reader can reach, as a cluster does periodically.
func (g *rig) eraseCovered() error {
	for _, n := range g.live() {
		over := g.over(n)
		if !g.tree.unnamed[n] || !slices.ContainsFunc(over, func(o Over) bool { return o.Read }) {
			continue // it can be dropped
		}
		var found []*modelRecord
		for m, err := range g.b.Covered(CoverQuery{Family: 1, Epoch: n, Over: over, Buckets: allBuckets}, 0, pmap.MaxChunk) {
			if err != nil {
				return err
			}
			if m.Mask != 0 {
				found = append(found, &modelRecord{r: &Record{Key: m.Key, Bucket: m.Bucket, Kind: Zero}, mask: m.Mask})
				g.tree.covered[m.Key] |= m.Mask
			}
		}
		for _, r := range found {
			if err := g.append(r); err != nil {
				return err
			}
		}
	}
	return g.checkCovered()
}

// checkCovered checks that no reader can reach an erased block.
func (g *rig) checkCovered() error {
	for _, reader := range g.live() {
		if g.tree.unnamed[reader] {
			continue
		}
		lineage := g.lineage(reader)
		for k, m := range g.tree.covered {
			younger := lineage[:max(0, slices.Index(lineage, k.Node))]
			if len(younger) == 0 {
				continue
			}
			for _, n := range younger {
				s := g.model.chunk(placement.Key{Family: 1, Node: n, Chunk: k.Chunk}).committed()
				for i := range s {
					if s[i] != absent {
						m &^= 1 << i
					}
				}
			}
			if m != 0 {
				return fmt.Errorf("epoch %d reads blocks %#x of %+v, which were erased", reader, m, k)
			}
		}
	}
	return nil
}

// auditCovered deletes all snapshots and rewrites everything. It checks that the disk then uses as much space
// as one that never had snapshots.
func (g *rig) auditCovered() error {
	const chunks = 6
	for _, n := range g.live() {
		if n != g.epoch {
			g.unname(n)
		}
	}
	for again := true; again; {
		again = false
		for _, n := range g.leaves() {
			if n != g.epoch {
				again = true
				g.beginDrop(n)
			}
		}
	}
	if err := g.endDrops(); err != nil {
		return err
	}
	for c := range placement.Chunk(chunks) {
		r := &Record{Key: placement.Key{Family: 1, Node: g.epoch, Chunk: c}, Bucket: placement.BucketOf(1, c)}
		if err := g.append(&modelRecord{r: r, mask: placement.Full}); err != nil {
			return err
		}
	}
	for range 2 {
		if err := g.destageAll(); err != nil {
			return err
		}
		if err := g.eraseCovered(); err != nil {
			return err
		}
	}
	if err := g.audit(); err != nil {
		return err
	}
	if used := g.b.Usage(1, 0); used != chunks*placement.ChunkSize {
		return fmt.Errorf("%d chunks take %d bytes after all snapshots were deleted", chunks, used)
	}
	return nil
}

// TestCoveredWhileRead overwrites a block and erases the covered copy while a read is between the younger and
// the older epoch. It checks that the read returns one of the two writes.
func TestCoveredWhileRead(t *testing.T) {
	var meanwhile atomic.Pointer[func()]
	g := newRig(1, func(o *Options) {
		o.MapFS = errorfs.Wrap(o.MapFS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if f := meanwhile.Load(); f != nil && op.Kind == errorfs.OpFileReadAt && bytes.Contains(debug.Stack(), []byte("findOnce(")) {
				meanwhile.Store(nil) // Pebble's background reads must not trigger the function again
				(*f)()
			}
			return nil
		}))
	})
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	add := func(n placement.Epoch, first, count int, kind Kind) *modelRecord {
		t.Helper()
		r := &modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: n}, Kind: kind}, mask: placement.Span(first, count)}
		if err := g.append(r); err != nil {
			t.Fatal(err)
		}
		return r
	}
	add(1, 0, 16, Write)
	g.epoch = 2
	add(2, 0, 1, Write)
	if err := g.destageAll(); err != nil {
		t.Fatal(err)
	}
	add(1, 1, 1, Write) // both epochs have records that are not in the map
	add(2, 2, 1, Write)
	for g.b.Step() {
	}
	before, err := g.read(2, 0, 5, 1)
	if err != nil {
		t.Fatal(err)
	}
	over := []*modelRecord{add(2, 5, 1, Write), add(1, 5, 1, Zero)}
	for _, r := range over { // it is committed below
		r.r.Done = func(*Record, error) {}
	}
	for g.b.Step() {
	}
	g.o.Cache.DropFamily(1)
	if err := g.b.pmap.Close(); err != nil {
		t.Fatal(err)
	}
	if g.b.pmap, err = g.openMap(); err != nil { // it has nothing in memory
		t.Fatal(err)
	}
	commit := func() {
		for _, r := range over {
			g.b.Commit(r.r)
		}
	}
	meanwhile.Store(&commit)
	now, err := g.read(2, 0, 5, 1)
	if err != nil || meanwhile.Load() != nil {
		t.Fatal("nothing happened during the read", err)
	}
	if later := over[0].set[5]; now[0] != before[0] && now[0] != later {
		t.Errorf("the block held write %d, then %d, and a read finds %d", before[0], later, now[0])
	}
	g.open = nil
	if err := g.b.Close(); err != nil {
		t.Fatal(err)
	}
}
