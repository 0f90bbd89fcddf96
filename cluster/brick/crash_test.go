package brick

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/placement"
	"petal/tools/testenv"
)

// audit drains the brick and checks that nothing has leaked: there are no reservations, and every extent is
// either mapped or free.
func (g *rig) audit() error {
	b := g.b
	if err := errors.Join(g.destageAll(), g.recount()); err != nil {
		return err
	}
	named := map[uint64]bool{}
	slots := map[extent.Slot]bool{}
	err := b.pmap.Scan([]byte{pmap.KeyData}, []byte{pmap.KeyData + 1}, func(k placement.Key, e *pmap.Entry) error {
		if e.Kind == pmap.KindExtent {
			if named[e.Extent] {
				return errors.New("an extent is mapped twice")
			}
			named[e.Extent] = true
		}
		for i := range e.Slot {
			if e.Kind == pmap.KindFrags && e.Valid>>i&1 != 0 {
				if slots[e.Slot[i]] {
					return errors.New("a slot is mapped twice")
				}
				slots[e.Slot[i]] = true
			}
		}
		return nil
	})
	used, errAudit := b.alloc.Audit()
	frags := maps.Clone(used)
	maps.DeleteFunc(frags, func(_ uint64, m placement.Mask) bool { return m == 0 })
	restingExtents, restingSlots := b.alloc.Resting()
	switch {
	case err != nil || errAudit != nil:
		return errors.Join(err, errAudit)
	case len(used) != len(named)+len(frags):
		return fmt.Errorf("%d extents are used, %d named, %d hold frags", len(used), len(named), len(frags))
	case restingSlots != 0:
		return errors.New("slots are still resting")
	case b.alloc.Counts().Reserved != 0:
		return errors.New("reservations are left")
	case restingExtents != 0:
		return errors.New("extents are still resting")
	case b.order.n != 0:
		return errors.New("records are left in order")
	case b.pending.bytes.Load() != 0:
		return fmt.Errorf("%d bytes of buffers are left in the pending index, %d chunks", b.pending.bytes.Load(), b.Stats().PendingChunks)
	}
	for x, m := range frags {
		for i := range placement.BlocksPerChunk {
			if slots[extent.Slot(x<<4|uint64(i))] != (m>>i&1 != 0) {
				return fmt.Errorf("slot %d of extent %d: used and named differ", i, x)
			}
		}
		named[x] = true
	}
	for e := range named {
		if _, ok := used[e]; !ok {
			return errors.New("the map references a free extent")
		}
	}
	return nil
}

// destageAll completes and destages all appended records.
func (g *rig) destageAll() error {
	for range 1000 {
		for g.b.Step() {
		}
		if err := g.b.drain(); err != nil {
			return err
		}
		if len(g.open) == 0 {
			return nil
		}
	}
	return fmt.Errorf("%d records do not complete", len(g.open))
}

// start makes the rig's brick.
func (g *rig) start() error {
	if err := Create(g.o, testID); err != nil {
		return err
	}
	b, _, err := Open(g.o)
	g.b = b
	return err
}

// runActs performs n random actions, or fewer if the power fails.
func (g *rig) runActs(n int) error {
	return g.guard(func() error {
		for range n {
			if g.powerless() {
				return nil
			}
			if err := g.act(); err != nil {
				return err
			}
		}
		g.crash()
		return nil
	})
}

// TestModel checks that a brick behaves like its model when there is no crash.
func TestModel(t *testing.T) {
	testenv.CI(t)
	for seed := range uint64(20) {
		g := newRig(seed, nil)
		if err := g.start(); err != nil {
			t.Fatal(err)
		}
		for i := range 400 {
			if err := g.act(); err != nil {
				t.Fatalf("seed %d, act %d: %v", seed, i, err)
			}
		}
		if err := g.audit(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if err := g.b.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// crashSum totals the results of recoveries.
type crashSum struct {
	Recovery
	believed, later int // recoveries that used the inventory, and that deferred the scan of the map
}

// TestCrashAtEveryCall cuts the power at every device call of a run, and at every ninth call of
// some more runs. After the restart it cuts the power again, twice.
func TestCrashAtEveryCall(t *testing.T) {
	testenv.CI(t)
	var sum crashSum
	const acts = 150
	for seed := range uint64(6) {
		stride := 1
		if seed > 0 || testing.Short() {
			stride = 9
		}
		for at := 1 + int(seed); ; at += stride {
			g := newRig(seed, nil)
			if err := g.start(); err != nil {
				t.Fatal(err)
			}
			more, err := g.crashLives(acts, at, &sum)
			if err != nil {
				t.Fatalf("seed %d, crash at call %d: %v", seed, at, err)
			}
			if !more {
				t.Logf("seed %d: %d device calls", seed, at)
				break
			}
		}
	}
	t.Logf("replayed %d records, verified %d extents, %d torn; the inventory was used %d times, the scan deferred %d times",
		sum.Replayed, sum.Verified, sum.Torn, sum.believed, sum.later)
	if sum.believed == 0 || sum.later == 0 || sum.Replayed == 0 || sum.Torn == 0 || sum.Verified == sum.Torn {
		t.Error("the crashes did not exercise all recovery paths")
	}
}

// counted returns the number of device calls so far. Pebble's goroutines may still be making more.
func (g *rig) counted() int {
	g.crashMu.Lock()
	defer g.crashMu.Unlock()
	return g.calls
}

// powerless reports whether the power has failed.
func (g *rig) powerless() bool {
	g.crashMu.Lock()
	defer g.crashMu.Unlock()
	return g.crashed != nil
}

// crashAtCall makes the power fail at the given device call, counted from now. Zero means never.
func (g *rig) crashAtCall(at int) {
	g.crashMu.Lock()
	defer g.crashMu.Unlock()
	g.calls, g.crashAt = 0, at
}

// crashLives runs a brick that loses power at the given device call, and again in each of the next two runs.
// It reports whether the first run reached that call.
func (g *rig) crashLives(acts, at int, sum *crashSum) (more bool, err error) {
	g.crashAtCall(0)
	for life := range 3 {
		g.crashAtCall(at)
		if err := g.runActs(acts); err != nil {
			return false, err
		}
		more = more || life == 0 && g.counted() >= at
		if err := g.restart(nil); err != nil {
			return false, err
		}
		sum.Replayed += g.recovery.Replayed
		sum.Verified += g.recovery.Verified
		sum.Torn += g.recovery.Torn
		switch {
		case g.recovery.ScanDeferred:
			sum.later++
		case !g.recovery.EntriesRead:
			sum.believed++
		}
		at = 1 + g.rng.IntN(60)
	}
	if err := g.audit(); err != nil {
		return false, err
	}
	err = g.b.Close()
	g.o.Cache.DropFamily(1)
	return more, errors.Join(err, g.o.Pool.Close())
}

// clonePebble copies a map's file system as it is.
func clonePebble(fs *pebblefs.MemFS) *pebblefs.MemFS {
	return fs.CrashClone(pebblefs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
}
