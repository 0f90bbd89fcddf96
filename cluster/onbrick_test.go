package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// memoryNode is a real standalone node with two drives in memory, for its state and its brick.
type memoryNode struct {
	*Node
	t    testing.TB
	opt  Options
	env  Env
	disk *vfs.Memory // the brick's drive
	maps *pebblefs.MemFS
}

func newMemoryNode(t testing.TB, change func(*memoryNode)) *memoryNode {
	t.Helper()
	m := &memoryNode{t: t, disk: vfs.NewMemory(1 << 30), maps: pebblefs.NewCrashableMem(), opt: Options{
		Name: "n1", CacheBytes: 4 << 20, MemoryBytes: 128 << 20, Bricks: []BrickOptions{{Path: "/brick", Journal: 8 << 20, Capacity: 256 << 20}},
		brick: func(o *brick.Options) { o.SegmentBytes, o.DestageAge = 1<<20, 20*time.Millisecond },
	}}
	seed := rand.New(rand.NewPCG(1, 2))
	var mu sync.Mutex
	m.env = Env{FS: vfs.NewMemory(1 << 30), Clock: virtualClock{time.Now().Add(-time.Hour)}, Wall: time.Now, Rand: func(b []byte) {
		mu.Lock()
		defer mu.Unlock()
		for i := range b {
			b[i] = byte(seed.Uint32())
		}
	}}
	if change != nil {
		change(m)
	}
	t.Cleanup(func() {
		if m.Node != nil {
			m.Node.Close(context.Background())
		}
	})
	m.start()
	return m
}

// start opens the node on its drives.
func (m *memoryNode) start() {
	m.t.Helper()
	if err := m.try(); err != nil {
		m.t.Fatal(err)
	}
}

func (m *memoryNode) try() (err error) {
	m.env.Bricks = []BrickEnv{{FS: m.disk, MapFS: m.maps, Path: "/brick"}}
	n, err := OpenWith(m.opt, m.env)
	if err == nil {
		m.Node = n
	}
	return err
}

// volume returns the volume of the named disk, and creates the disk if necessary.
func (m *memoryNode) volume(name string, size uint64, blockSize int, writeBack bool) *volume.Volume {
	m.t.Helper()
	d := m.State().Disk(name)
	if d == nil {
		var err error
		if d, err = m.CreateDisk(context.Background(), DiskSpec{Name: name, Size: size, BlockSize: blockSize, WriteBack: writeBack}); err != nil {
			m.t.Fatal(err)
		}
	}
	if d.WriteBack != writeBack {
		awaitLease(m.t, m.Node) // the change flushes the disk, which fails just after a start
		if _, err := m.UpdateDisk(context.Background(), name, DiskChange{WriteBack: &writeBack}); err != nil {
			m.t.Fatal(err)
		}
	}
	v, err := m.Volume(d.ID)
	if err != nil {
		m.t.Fatal(err)
	}
	return v
}

// crash replaces both drives by what a power failure leaves of them.
func (m *memoryNode) crash(seed uint64, r *rand.Rand) {
	_ = m.Node.Close(context.Background()) // fails because the drive has stopped
	m.disk = m.disk.Crash(seed)
	m.maps = m.maps.CrashClone(pebblefs.CrashCloneCfg{UnsyncedDataPercent: r.IntN(101), RNG: r})
	m.env.FS = m.env.FS.(*vfs.Memory).Crash(seed)
}

func TestLinearizableOnBrick(t *testing.T) { virtual(t, linearizableOnBrick) }

func linearizableOnBrick(t *testing.T) {
	for seed := range uint64(4) {
		m := newMemoryNode(t, func(m *memoryNode) {
			m.opt.brick = func(o *brick.Options) { o.SegmentBytes, o.DestageAge = 1<<20, time.Millisecond }
		})
		v := m.volume("data", 1<<20, 512, seed%2 == 1)
		volumetest.Linearize(t, v, seed, 6, 60)
		if err := v.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := m.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestTwinOnBrick checks concurrent random commands on separate ranges of a real brick against a model, with
// destaging and occasional restarts.
func TestTwinOnBrick(t *testing.T) {
	testenv.CI(t)
	virtual(t, twinOnBrick)
}

func twinOnBrick(t *testing.T) {
	const size, part = 8 << 20, 2 << 20
	m := newMemoryNode(t, nil)
	twin := make([]byte, size)
	for round := range 6 {
		v := m.volume("data", size, 512, round%2 == 1)
		errs := make(chan error, size/part)
		for i := range size / part {
			go func() { errs <- twinOn(v, twin[i*part:(i+1)*part], uint64(i*part), uint64(round*10+i)) }()
		}
		for range size / part {
			if err := <-errs; err != nil {
				t.Fatal(err)
			}
		}
		if err := m.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		m.start()
	}
	v := m.volume("data", size, 512, false)
	for off := 0; off < size; off += 1 << 20 {
		if got := <-volumetest.Read(v, uint64(off), 1<<20); got.Err != nil || !bytes.Equal(got.Data, twin[off:off+1<<20]) {
			t.Fatalf("after reopening: %v", got.Err)
		}
	}
	if err := <-volumetest.Zero(v, 0, size); err != nil {
		t.Fatal(err)
	}
	if mapped, run, err := v.Provisioned(0, size); err != nil || mapped || run != size {
		t.Errorf("after zeroing all: Provisioned = %t %d %v", mapped, run, err)
	}
	if err := m.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func twinOn(v *volume.Volume, twin []byte, base, seed uint64) error {
	r := rand.New(rand.NewPCG(seed, 12))
	for range 150 {
		n := 512 * (1 + r.IntN(16))
		if r.IntN(3) == 0 {
			n = 4096 * (1 + r.IntN(64))
		}
		off := r.IntN((len(twin)-n)/512+1) * 512
		if r.IntN(2) == 0 {
			off = min(off/4096*4096, len(twin)-n)
		}
		where := twin[off : off+n]
		at := base + uint64(off)
		switch r.IntN(6) {
		case 0, 1, 2:
			copy(where, volumetest.Pattern(r.Uint64()>>24, n))
			if err := <-volumetest.Write(v, at, where, r.IntN(4) == 0); err != nil {
				return err
			}
		case 3:
			clear(where)
			if err := <-volumetest.Zero(v, at, uint64(n)); err != nil {
				return err
			}
		default:
			got := <-volumetest.Read(v, at, n)
			if got.Err != nil || !bytes.Equal(got.Data, where) {
				return fmt.Errorf("read of %d at %d is wrong (%v)", n, at, got.Err)
			}
			mapped, run, err := v.Provisioned(at, uint64(len(twin)-off))
			if err != nil {
				return err
			}
			if end := off + int(run); run == 0 || end > len(twin) || !mapped && !volumetest.OnlyZeros(twin[off:end]) {
				return fmt.Errorf("Provisioned(%d) = %t %d hides data", at, mapped, run)
			}
		}
	}
	return nil
}

// TestPowerLoss stops the drive during writes. Each block must then hold the last acknowledged write (with a
// write cache, the last flushed one) or a later write, and no write within a chunk may be torn.
func TestPowerLoss(t *testing.T) {
	testenv.Long(t)
	virtual(t, powerLosses)
}

func powerLosses(t *testing.T) {
	seeds := uint64(20)
	if testing.Short() {
		seeds = 6
	}
	for seed := range seeds {
		powerLoss(t, seed, seed%3 == 2)
	}
}

// powerWriter writes to a separate region until the power fails.
type powerWriter struct {
	first, n int        // blocks
	allowed  [][]uint64 // values that each block may hold
	at, len  int        // blocks of the last write
	value    uint64     // value of the last write
}

func (w *powerWriter) run(v *volume.Volume, r *rand.Rand) {
	for tag := uint64(1); ; tag++ {
		if v.WriteCache() && r.IntN(10) == 0 {
			if <-volumetest.Flush(v) != nil {
				return
			}
			for i, a := range w.allowed {
				w.allowed[i] = a[len(a)-1:]
			}
		}
		w.at, w.len, w.value = r.IntN(w.n), 1, tag<<8|uint64(w.first/w.n)
		if r.IntN(4) == 0 { // a whole chunk
			w.at, w.len = w.at/placement.BlocksPerChunk*placement.BlocksPerChunk, placement.BlocksPerChunk
		}
		for i := w.at; i < w.at+w.len; i++ {
			w.allowed[i] = append(w.allowed[i], w.value)
		}
		data := volumetest.Sector(w.value, w.len*placement.BlockSize)
		if <-volumetest.Write(v, uint64(w.first+w.at)*placement.BlockSize, data, false) != nil {
			return
		}
		if !v.WriteCache() {
			for i := w.at; i < w.at+w.len; i++ {
				w.allowed[i] = []uint64{w.value}
			}
		}
	}
}

// check compares a region with the allowed values.
func (w *powerWriter) check(v *volume.Volume) error {
	got := <-volumetest.Read(v, uint64(w.first)*placement.BlockSize, w.n*placement.BlockSize)
	if got.Err != nil {
		return got.Err
	}
	news := 0
	for i, allowed := range w.allowed {
		value, ok := volumetest.SectorValue(got.Data[i*placement.BlockSize : (i+1)*placement.BlockSize])
		if !ok || !slices.Contains(allowed, value) {
			return fmt.Errorf("block %d holds %#x, want one of %#x", w.first+i, value, allowed)
		}
		if i >= w.at && i < w.at+w.len && value == w.value {
			news++
		}
	}
	if news != 0 && news != w.len {
		return fmt.Errorf("%d of %d blocks of a chunk's write have survived", news, w.len)
	}
	return nil
}

func powerLoss(t *testing.T, seed uint64, writeBack bool) {
	const writers, blocks = 4, 256 // blocks per writer
	r := rand.New(rand.NewPCG(seed, 13))
	var ops atomic.Int64 // operations left until the power fails
	ops.Store(1 << 40)
	m := newMemoryNode(t, func(m *memoryNode) {
		m.opt.brick = func(o *brick.Options) { o.SegmentBytes, o.DestageAge = 1<<20, time.Millisecond }
		m.disk.OnOp(func(vfs.Op) {
			if ops.Add(-1) == 0 {
				m.disk.Stop(errors.New("the power is gone"))
			}
		})
	})
	v := m.volume("data", writers*blocks*placement.BlockSize, 4096, writeBack)
	ops.Store(50 + r.Int64N(600))
	var all [writers]powerWriter
	var wg sync.WaitGroup
	for i := range all {
		w := &all[i]
		w.first, w.n, w.allowed = i*blocks, blocks, make([][]uint64, blocks)
		for b := range w.allowed {
			w.allowed[b] = []uint64{0}
		}
		wg.Go(func() { w.run(v, rand.New(rand.NewPCG(seed, uint64(i)))) })
	}
	wg.Wait()
	m.crash(seed, r)
	m.start()
	v = m.volume("data", writers*blocks*placement.BlockSize, 4096, writeBack)
	for i := range all {
		if err := all[i].check(v); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
	if err := m.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
