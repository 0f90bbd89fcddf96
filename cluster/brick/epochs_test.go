package brick

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/placement"
	"petal/tools/testenv"
)

// epochTree is the rig's tree of epochs, numbered up to the one that receives writes. By default an epoch's
// parent is the previous one.
type epochTree struct {
	grows   bool // act changes the tree
	merges  bool // act takes snapshots, and moves chunks to their parents
	parents map[placement.Epoch]placement.Epoch
	erased  map[placement.Epoch]bool         // dropped epochs, and whether the drop has completed; under model.mu
	unnamed map[placement.Epoch]bool         // read only through others
	covered map[placement.Key]placement.Mask // erased blocks of the unnamed epochs
}

// live returns the epochs that are not dropped, ascending.
func (g *rig) live() (all []placement.Epoch) {
	for n := placement.Epoch(1); n <= g.epoch; n++ {
		if _, dropped := g.tree.erased[n]; !dropped {
			all = append(all, n)
		}
	}
	return all
}

// anyEpoch returns a readable epoch.
func (g *rig) anyEpoch() placement.Epoch {
	all := slices.DeleteFunc(g.live(), func(n placement.Epoch) bool { return g.tree.unnamed[n] })
	return all[g.rng.IntN(len(all))]
}

// lineage returns an epoch and its ancestors that are not dropped.
func (g *rig) lineage(n placement.Epoch) (l []placement.Epoch) {
	for n > 0 {
		if _, dropped := g.tree.erased[n]; !dropped {
			l = append(l, n)
		}
		if up, ok := g.tree.parents[n]; ok {
			n = up
		} else {
			n--
		}
	}
	return l
}

// changeTree takes a snapshot, branches from an older one, deletes one, erases covered blocks, or drops an
// epoch.
func (g *rig) changeTree() error {
	switch g.rng.IntN(4) {
	case 0:
		if n := g.anyEpoch(); n != g.epoch {
			g.unname(n)
		}
		return nil
	case 1:
		return g.eraseCovered()
	}
	if leaves := g.leaves(); len(leaves) > 0 && (len(g.live()) > 5 || g.rng.IntN(2) == 0) {
		n := leaves[g.rng.IntN(len(leaves))]
		if n == g.epoch { // the disk goes back to what it was before
			if g.tree.unnamed[g.parent(n)] {
				return nil
			}
			g.epoch++
			g.setParent(g.epoch, n)
		}
		return g.dropEpoch(n)
	}
	from := g.epoch
	if g.rng.IntN(3) == 0 {
		from = g.anyEpoch()
	}
	g.epoch++
	g.setParent(g.epoch, from)
	return nil
}

// leaves returns the live epochs without children, except the first epoch.
func (g *rig) leaves() []placement.Epoch {
	all := g.live()[1:]
	return slices.DeleteFunc(slices.Clone(all), func(n placement.Epoch) bool {
		return slices.ContainsFunc(all, func(m placement.Epoch) bool { return m != n && slices.Contains(g.lineage(m), n) })
	})
}

func (g *rig) setParent(n, parent placement.Epoch) {
	if g.tree.parents == nil {
		g.tree.parents = map[placement.Epoch]placement.Epoch{}
	}
	g.tree.parents[n] = parent
}

// dropEpoch starts to drop an epoch, and may wait for completion.
func (g *rig) dropEpoch(n placement.Epoch) error {
	g.beginDrop(n)
	if g.rng.IntN(2) == 0 {
		return nil
	}
	return g.endDrops()
}

func (g *rig) beginDrop(n placement.Epoch) {
	g.model.mu.Lock()
	if g.tree.erased == nil {
		g.tree.erased = map[placement.Epoch]bool{}
	}
	g.tree.erased[n] = false
	g.model.mu.Unlock()
	g.b.DropEpoch(1, n, func(err error) {
		g.model.mu.Lock()
		defer g.model.mu.Unlock()
		g.tree.erased[n] = err == nil
	})
}

// endDrops completes all drops in progress.
func (g *rig) endDrops() error {
	for range 1000 {
		for g.b.Step() {
		}
		if !slices.Contains(slices.Collect(maps.Values(g.tree.erased)), false) {
			return nil
		}
		if !g.b.StepDestage(0) {
			g.commitDone()
		}
		if err := g.b.Failed(); err != nil {
			return err
		}
		if g.rng.IntN(10) == 0 { // the journal may be full
			if err := g.b.StepFlushMap(); err != nil {
				return err
			}
		}
	}
	return fmt.Errorf("epochs are not erased: %v", g.tree.erased)
}

// dropAgain does what a node does after a restart: it repeats the drops that had not completed before the
// power failed, and those of epochs that received late records.
func (g *rig) dropAgain(erased map[placement.Epoch]bool) error {
	late, err := g.b.Epochs(1, nil)
	if err != nil {
		return err
	}
	for _, n := range slices.Sorted(maps.Keys(g.tree.erased)) {
		if !erased[n] || slices.Contains(late, n) {
			g.beginDrop(n)
		}
	}
	return g.endDrops()
}

// auditDropped checks that dropped epochs have left nothing, and that the brick is empty once their family is
// dropped too.
func (g *rig) auditDropped() error {
	if err := errors.Join(g.endDrops(), g.audit()); err != nil {
		return err
	}
	left, err := g.b.Epochs(1, nil)
	if err != nil {
		return err
	}
	for _, n := range left {
		if _, dropped := g.tree.erased[n]; dropped {
			return fmt.Errorf("something is left of epoch %d", n)
		}
	}
	for _, n := range g.live()[1:] {
		if err := g.dropEpoch(n); err != nil {
			return err
		}
	}
	if err := errors.Join(g.endDrops(), g.audit()); err != nil {
		return err
	}
	if left, err := g.b.Epochs(1, nil); err != nil || len(left) > 0 {
		return fmt.Errorf("something is left of epochs %v, %v", left, err)
	}
	over := false
	g.b.DropFamily(1, func(err error) { over = err == nil })
	for g.b.Step() || g.b.StepDestage(0) { // all pieces
	}
	if err := g.audit(); err != nil {
		return err
	}
	b := g.b
	if !over || b.alloc.Counts().Used != 0 || len(b.counts()) != 0 {
		return fmt.Errorf("dropped: %v; %d extents are used, counts are %v", over, b.alloc.Counts().Used, b.counts())
	}
	return b.pmap.ScanRaw([]byte{0}, []byte{0xff}, func(k, _ []byte) error {
		if slices.Contains([]byte{pmap.KeyData, pmap.KeyEpoch, keyMissing, keyMarks, extent.KeyPiece, keyCount}, k[0]) {
			return fmt.Errorf("the map has %x", k)
		}
		return nil
	})
}

// compareLists checks that the epochs' chunk lists match the entries.
func (b *Brick) compareLists() error {
	entries := map[placement.Key]bool{}
	err := b.pmap.Scan([]byte{pmap.KeyData}, []byte{pmap.KeyData + 1}, func(k placement.Key, _ *pmap.Entry) error {
		if !root(k) {
			entries[k] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = b.pmap.ScanRaw([]byte{pmap.KeyEpoch}, []byte{pmap.KeyEpoch + 1}, func(raw, _ []byte) error {
		k, err := pmap.ParseEpochKey(raw)
		if err == nil && !entries[k] {
			err = fmt.Errorf("%+v is listed, and has no entry", k)
		}
		delete(entries, k)
		return err
	})
	if err == nil && len(entries) > 0 {
		err = fmt.Errorf("entries are not listed: %v", entries)
	}
	return err
}

// TestTreeModel takes, rolls back to and drops snapshots. It checks that every epoch reads correctly and that
// all space is freed in the end.
func TestTreeModel(t *testing.T) {
	testenv.CI(t)
	withPieces(t, 2)
	for seed := range uint64(20) {
		g := newRig(seed, nil)
		g.tree.grows = true
		if err := g.start(); err != nil {
			t.Fatal(err)
		}
		for i := range 400 {
			if err := g.act(); err != nil {
				t.Fatalf("seed %d, act %d: %v", seed, i, err)
			}
		}
		if err := errors.Join(g.auditCovered(), g.auditDropped()); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if err := g.b.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestTreeCrashAtEveryCall does the same and cuts the power at every device call.
func TestTreeCrashAtEveryCall(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	withPieces(t, 2)
	for seed := range uint64(8) {
		stride := 3
		if seed > 0 || testing.Short() {
			stride = 17
		}
		if testenv.Full() {
			stride = 1
		}
		for at := 1 + int(seed); ; at += stride {
			more, err := treeLives(seed, at, epochTree{grows: true})
			if err != nil {
				t.Fatalf("seed %d, crash at call %d: %v", seed, at, err)
			}
			if !more {
				break
			}
		}
	}
}

func treeLives(seed uint64, at int, tree epochTree) (more bool, err error) {
	g := newRig(seed, nil)
	g.tree = tree
	if err := g.start(); err != nil {
		return false, err
	}
	for life := range 3 {
		g.crashAtCall(at)
		if err := g.runActs(150); err != nil {
			return false, err
		}
		more = more || life == 0 && g.counted() >= at
		if err := g.restart(nil); err != nil {
			return false, err
		}
		at = 1 + g.rng.IntN(60)
	}
	if err := errors.Join(g.auditCovered(), g.auditDropped()); err != nil {
		return false, err
	}
	return more, errors.Join(g.b.Close(), g.o.Pool.Close())
}

// TestEpochsWithPreparedRecords checks that Epochs lists an epoch whose only record is not committed yet. A node
// that starts must drop such an epoch if it is deleted, because the record may be committed afterwards.
func TestEpochsWithPreparedRecords(t *testing.T) {
	g := newRig(1, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	defer g.b.Kill()
	g.prepare(t, 2, 0, Write)
	if found, err := g.b.Epochs(1, nil); err != nil || !slices.Equal(found, []placement.Epoch{2}) {
		t.Errorf("the epochs are %v, %v; want [2]", found, err)
	}
}
