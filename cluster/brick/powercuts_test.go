package brick

import (
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestRandomPowerCuts runs a brick with all its goroutines through several restarts. The power fails at a
// random device call of each run and of some recoveries. Space is short, and families are created and
// dropped. Unlike in TestCrashAtEveryCall, the map may keep working briefly after the drive has stopped.
func TestRandomPowerCuts(t *testing.T) {
	testenv.Long(t)
	seeds := uint64(8)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		l := newPowerCutRig(seed)
		if err := l.run(8); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}

// powerCutRig is a brick, and what its chunks may hold.
type powerCutRig struct {
	seed   uint64
	rng    *rand.Rand
	disk   *vfs.Memory
	maps   *pebblefs.MemFS
	o      Options
	b      *Brick
	calls  atomic.Int64  // drive calls left until the power fails
	ver    uint64        // version of the links; changes with each restart
	next   atomic.Uint64 // number of the next block written
	family placement.Family
	chunks []lifeChunk
}

// lifeChunk lists, for each block of a chunk, the writes that it may hold. Without a power failure that is
// only the last one.
type lifeChunk struct {
	chunk   placement.Chunk
	seq     uint64
	allowed [placement.BlocksPerChunk][]uint64
}

const (
	lifeWriters = 8
	lifeChunks  = 24 // of each writer; there is space for half of all
	lifeFamily  = 2
	always      = 1 << 40
)

func newPowerCutRig(seed uint64) *powerCutRig {
	l := &powerCutRig{seed: seed, rng: rand.New(rand.NewPCG(seed, 5)), disk: vfs.NewMemory(1 << 30), maps: pebblefs.NewCrashableMem(), family: lifeFamily}
	l.calls.Store(always)
	l.chunks = make([]lifeChunk, lifeWriters*lifeChunks)
	for i := range l.chunks {
		l.chunks[i].chunk = placement.Chunk(i)
		for k := range l.chunks[i].allowed {
			l.chunks[i].allowed[k] = []uint64{0}
		}
	}
	return l
}

func (l *powerCutRig) options() {
	pool := slab.New(64 << 20)
	l.o = Options{FS: l.disk, MapFS: l.maps, Pool: pool, Cache: cache.New(pool, 1<<20), Path: "brick", Readers: 4, HoldPrepared: true,
		JournalBytes: 4 << 20, SegmentBytes: 512 << 10, CapacityBytes: 10 << 20, DestageAge: time.Millisecond, Log: slog.New(slog.DiscardHandler)}
	if l.seed%2 == 1 { // the map counts as large
		l.o.fullScanMax = 1
	}
	disk := l.disk
	disk.OnOp(func(vfs.Op) {
		if l.calls.Add(-1) == 0 {
			disk.Stop(errors.New("the power is gone"))
		}
	})
}

func (l *powerCutRig) run(lives int) error {
	l.options()
	if err := errors.Join(Create(l.o, testID), l.open()); err != nil {
		return err
	}
	for life := range lives {
		l.calls.Store(20 + l.rng.Int64N(900))
		errs := make([]error, lifeWriters)
		var wg sync.WaitGroup
		for i := range errs {
			rng := rand.New(rand.NewPCG(l.rng.Uint64(), 1))
			wg.Go(func() { errs[i] = l.write(l.chunks[i*lifeChunks:][:lifeChunks], rng) })
		}
		wg.Go(l.churnFamilies)
		wg.Wait()
		if err := errors.Join(append(errs, l.reopen())...); err != nil {
			return fmt.Errorf("life %d: %w", life, err)
		}
		for i := range l.chunks {
			if err := l.check(&l.chunks[i]); err != nil {
				return fmt.Errorf("after life %d: %w", life, err)
			}
		}
	}
	return l.b.Close()
}

// open opens the brick and commits what is in doubt.
func (l *powerCutRig) open() error {
	b, rec, err := Open(l.o)
	if err != nil {
		return err
	}
	l.b = b
	l.ver++
	for _, r := range rec.Prepared {
		b.Commit(r)
	}
	return nil
}

// reopen opens the brick after a power failure, sometimes with another failure during recovery.
func (l *powerCutRig) reopen() error {
	for try := 0; ; try++ {
		l.calls.Store(always)
		if l.b != nil {
			l.b.Close() // fails because the drive is gone
			l.b = nil
		}
		l.disk = l.disk.Crash(l.rng.Uint64())
		l.maps = l.maps.CrashClone(pebblefs.CrashCloneCfg{UnsyncedDataPercent: l.rng.IntN(101), RNG: l.rng})
		cut := try < 2 && l.rng.IntN(2) == 0
		if cut {
			l.calls.Store(1 + l.rng.Int64N(30))
		}
		l.options()
		if err := l.open(); !cut || err != nil && l.calls.Load() > 0 {
			return err
		}
	}
}

// check verifies a chunk and records its contents as the only allowed ones.
func (l *powerCutRig) check(c *lifeChunk) error {
	done := make(chan struct{})
	op := &ReadOp{Family: lifeFamily, Lineage: []placement.Epoch{1}, Chunk: c.chunk, Count: placement.BlocksPerChunk, Done: func(*ReadOp) { close(done) }}
	l.b.Read(op)
	<-done
	defer op.Bufs.Release()
	if op.Err != nil {
		return op.Err
	}
	i := 0
	for _, r := range op.Bufs {
		for k := range r.Len / placement.BlockSize {
			id, ok := identify(block(r.Bytes(), k))
			if !ok || !slices.Contains(c.allowed[i], id) {
				return fmt.Errorf("chunk %d, block %d holds write %d (whole: %t), want one of %d", c.chunk, i, id, ok, c.allowed[i])
			}
			c.allowed[i] = []uint64{id}
			i++
		}
	}
	return nil
}

// put writes to blocks of a chunk, or zeros them, and waits until that is durable.
func (l *powerCutRig) put(f placement.Family, c *lifeChunk, kind Kind, m placement.Mask) error {
	r := &Record{Kind: kind, Key: placement.Key{Family: f, Node: 1, Chunk: c.chunk}, Mask: m,
		Link: LinkID{GMap: uint32(f)}, Bucket: placement.BucketOf(f, c.chunk), Ver: l.ver, Seq: c.seq + 1}
	var ids [placement.BlocksPerChunk]uint64
	if kind == Write {
		r.Buf = l.o.Pool.Get(blocks(m) * placement.BlockSize)
		defer r.Buf.Release()
	}
	for i := range ids {
		if kind == Write && m>>i&1 != 0 {
			ids[i] = l.next.Add(1)
			d := block(r.Buf.Bytes(), rank(m, i))
			fill(d, ids[i])
			r.Sum[rank(m, i)] = crc32.Checksum(d, castagnoli)
		}
	}
	done := make(chan error, 1)
	r.Done = func(_ *Record, err error) { done <- err }
	if err := l.b.Append(r); err != nil {
		return err
	}
	c.seq++
	for i := range ids {
		if m>>i&1 != 0 {
			c.allowed[i] = append(slices.Clip(c.allowed[i]), ids[i])
		}
	}
	if err := <-done; err != nil {
		return err
	}
	l.b.Commit(r)
	for i := range ids {
		c.allowed[i] = c.allowed[i][max(0, len(c.allowed[i])-1):]
	}
	return nil
}

// write performs random operations on chunks until the power fails. It returns an error if a read is wrong.
func (l *powerCutRig) write(chunks []lifeChunk, rng *rand.Rand) error {
	for i := range chunks {
		chunks[i].seq = 0
	}
	for l.b.Failed() == nil {
		c := &chunks[rng.IntN(len(chunks))]
		m := placement.Full
		if rng.IntN(3) > 0 {
			first := rng.IntN(16)
			m = placement.Span(first, 1+rng.IntN(min(6, 16-first)))
		}
		switch rng.IntN(8) {
		case 0, 1:
			if err := l.check(c); err != nil && l.calls.Load() > 0 {
				return err
			}
		case 2, 3:
			l.put(lifeFamily, c, Zero, m)
		default:
			if l.put(lifeFamily, c, Write, m) != nil { // perhaps for want of space
				l.put(lifeFamily, c, Zero, placement.Full)
			}
		}
	}
	return nil
}

// churnFamilies creates and drops families until the power fails.
func (l *powerCutRig) churnFamilies() {
	for l.b.Failed() == nil {
		l.family++
		for i := range 6 {
			l.put(l.family, &lifeChunk{chunk: placement.Chunk(i)}, Write, []placement.Mask{placement.Full, 0xff}[i%2])
		}
		l.b.DropFamily(l.family, func(error) {}) // it never answers if the power fails before the destage
		durable := make(chan error, 1)
		l.b.Touch(func(err error) { durable <- err })
		<-durable
	}
}
