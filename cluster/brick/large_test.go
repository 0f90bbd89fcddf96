package brick

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal/vfs"
	"petal/placement"
)

// These flags describe a large synthetic brick, as after years of writes, that takes a minute to build. 10 TB
// of chunks in randomly ordered extents need a map of 13 GB. The data files are holes and the checksums are
// those of zeros, so everything is readable.
var (
	terabytes = flag.Float64("terabytes", 0.02, "data of the brick that BenchmarkLargeMap makes")
	largeDir  = flag.String("largedir", "", "where it is kept, and taken from the next time")
)

const largeFamilies = 10

// makeLarge fills a new brick's map and makes the data files that it names. It
// returns how many chunks each family has.
func makeLarge(t testing.TB, o Options, terabytes float64) (chunks int) {
	t.Helper()
	chunks = int(terabytes*1e12/extent.Size) / largeFamilies
	if _, err := Peek(o.FS); err == nil {
		return chunks
	}
	if err := Create(o, testID); err != nil {
		t.Fatal(err)
	}
	total := uint64(chunks * largeFamilies)
	for i := range int((total + extent.PerFile - 1) / extent.PerFile) {
		name := filepath.Join(o.Path, extent.FileName(i))
		if err := os.WriteFile(name, nil, 0o640); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(name, (extent.PerFile * extent.Size)); err != nil {
			t.Fatal(err)
		}
	}
	o.setDefaults()
	m, err := o.openMap(pebblefs.Default, false)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	e := pmap.Entry{Kind: pmap.KindExtent, Valid: placement.Full}
	for i := range e.Sum {
		e.Sum[i] = checksum(make([]byte, placement.BlockSize))
	}
	var tables []string
	var w *sstable.Writer
	finish := func() {
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
	var key [pmap.KeySize]byte
	var value []byte
	for n := range total {
		if n%190_000 == 0 { // 16 MB, as compaction leaves them
			if w != nil {
				finish()
			}
			tables = append(tables, filepath.Join(o.Path, fmt.Sprintf("new%04d.sst", len(tables))))
			f, err := pebblefs.Default.Create(tables[len(tables)-1], pebblefs.WriteCategoryUnspecified)
			if err != nil {
				t.Fatal(err)
			}
			w = sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{
				BlockSize: 8 << 10, Compression: sstable.NoCompression, FilterPolicy: bloom.FilterPolicy(10),
				TableFormat: m.DB.FormatMajorVersion().MaxTableFormat()})
		}
		k := placement.Key{Family: 1 + placement.Family(n/uint64(chunks)), Node: 1, Chunk: placement.Chunk(n % uint64(chunks))}
		e.Extent = n * 1000003 % total // a prime that does not divide it
		value = e.Append(value[:0])
		if err := w.Set(pmap.AppendKey(key[:0], k), value); err != nil {
			t.Fatal(err)
		}
	}
	finish()
	if err := m.DB.Ingest(t.Context(), tables); err != nil {
		t.Fatal(err)
	}
	return chunks
}

// BenchmarkLargeMap opens a brick with a large map after a clean stop and after a
// crash, and reads random blocks.
func BenchmarkLargeMap(b *testing.B) {
	o := benchOptions(b)
	o.CapacityBytes = 0
	if *largeDir != "" {
		fsys, err := vfs.NewOS(*largeDir)
		if err != nil {
			b.Fatal(err)
		}
		o.FS, o.Path = fsys, *largeDir
	}
	chunks := makeLarge(b, o, *terabytes)
	open := func(b *testing.B, end func(*Brick)) {
		for range b.N {
			k, rec, err := Open(o)
			if err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(rec.Took.Seconds(), "s/open")
			if rec.ScanDeferred && b.Name() != "BenchmarkLargeMap/first" {
				b.Error("the map's inventory was not used")
			}
			b.StopTimer()
			end(k)
			b.StartTimer()
		}
	}
	stop := func(k *Brick) {
		if err := k.Close(); err != nil {
			b.Fatal(err)
		}
	}
	b.Run("first", func(b *testing.B) { // nothing is known of the map yet
		open(b, func(k *Brick) {
			touched := make(chan error, 1)
			k.Touch(func(err error) { touched <- err }) // a journal without any record does not count its openings
			if err := <-touched; err != nil {
				b.Fatal(err)
			}
			began, tick := time.Now(), time.NewTicker(time.Millisecond)
			defer tick.Stop()
			for k.alloc.ScanDeferred() {
				<-tick.C
			}
			b.ReportMetric(time.Since(began).Seconds(), "s/behind")
			stop(k)
		})
	})
	b.Run("stopped", func(b *testing.B) { open(b, stop) })
	b.Run("killed", func(b *testing.B) { open(b, kill) })
	b.Run("read", func(b *testing.B) {
		k := reopen(b, o)
		defer stop(k)
		rng := rand.New(rand.NewPCG(1, 1))
		done := make(chan struct{}, 1)
		op := &ReadOp{Lineage: []placement.Epoch{1}, Count: 1, Done: func(*ReadOp) { done <- struct{}{} }}
		b.ResetTimer()
		for range b.N {
			op.Family, op.Chunk, op.First = 1+placement.Family(rng.IntN(largeFamilies)), placement.Chunk(rng.IntN(chunks)), rng.IntN(16)
			k.Read(op)
			<-done
			if op.Err != nil {
				b.Fatal(op.Err)
			}
			op.Bufs.Release()
		}
	})
}
