package pmap

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/inflight"
	"petal/journal"
	"petal/placement"
)

// ErrClosed is the error of reads after Close.
var ErrClosed = errors.New("brick: closed")

// Map is an open map. Reads are safe for concurrent use, also with Close, and may wait for the drive unless they say otherwise.
type Map struct {
	// DB is for writes, and for reads that the methods do not cover. A caller that changes an entry must then call Changed or
	// ForgetAll. A read that may overlap Close needs BeginRead.
	DB    *pebble.DB
	Cache *pebble.Cache // of the blocks of DB

	skips        atomic.Uint64 // number of seeks with which LookupAlong has skipped other branches
	steps        atomic.Uint64 // see Steps
	onScan       func()
	hot          hotEntries
	lookups      inflight.Counter // without scans, which may take a long time
	pebbleErrors pebbleErrors

	readers atomic.Int64 // calls that are reading the map
	closed  atomic.Bool
	idle    chan struct{} // signalled when the last reader leaves after closed was set
}

// mapFormat is the format of the files in map/. Raising it changes the brick's format, because older versions
// of petal then reject the map.
const mapFormat = pebble.FormatFlushableIngest

// memTable is the size of Pebble's memtable. Pebble charges the active memtable, and one that is being
// flushed, to its cache.
const memTable = 8 << 20

// Options configures a Map. It has no defaults.
type Options struct {
	FS         pebblefs.FS
	Dir        string
	ReadOnly   bool
	CacheBytes int64
	BaseBytes  int64 // size of the level that receives the flushed tables; 0 means 64 MiB
	OpenFiles  int
	Log        *slog.Logger
	OnScan     func() // if not nil, it is called at the start of each scan
}

// Open opens the map, and creates it unless ReadOnly is set. A map that may be damaged must be opened
// read-only. Otherwise Pebble would treat unreadable data as absent, delete files that it does not recognize,
// and retry the compaction of damaged tables forever.
func Open(c Options) (_ *Map, err error) {
	m := &Map{Cache: pebble.NewCache(c.CacheBytes - c.CacheBytes/4 + 2*memTable), idle: make(chan struct{}, 1), onScan: c.OnScan}
	m.hot.limit = hotBytesMin + c.CacheBytes/4
	m.pebbleErrors.init(c.Log)
	defer func() {
		if err != nil {
			m.Cache.Unref()
		}
	}()
	defer RecoverFatal(&err)
	o := &pebble.Options{
		FS:                          fatalDirFS{orderedFS{c.FS}, &m.pebbleErrors},
		Cache:                       m.Cache,
		DisableWAL:                  true,
		ReadOnly:                    c.ReadOnly,
		FormatMajorVersion:          mapFormat,
		MemTableSize:                memTable,
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       2,
		L0StopWritesThreshold:       1000,
		LBaseMaxBytes:               cmp.Or(c.BaseBytes, 64<<20),
		MaxOpenFiles:                c.OpenFiles,
		Logger:                      &m.pebbleErrors,
		DisableTableStats:           c.ReadOnly, // statistics read tables in a background goroutine
		EventListener: &pebble.EventListener{BackgroundError: m.pebbleErrors.background,
			DataCorruption: func(pebble.DataCorruptionInfo) {}, // the reader gets the error; by default Pebble would exit the process
		},
	}
	for i := range o.Levels {
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
		o.Levels[i].BlockSize = 8 << 10
	}
	m.pebbleErrors.open.Store(!c.ReadOnly)
	switch err := m.start(c.Dir, o); {
	case err != nil && c.ReadOnly:
		return nil, mapOpenError(c.FS, c.Dir, err)
	case err != nil:
		return nil, WrapError(err)
	}
	return m, nil
}

// start opens Pebble in a separate goroutine, because a fatal error ends the calling goroutine (see Fatalf).
// A read-only map is opened in the caller's goroutine, because Fatalf then panics instead, and the caller
// recovers.
func (m *Map) start(dir string, o *pebble.Options) (err error) {
	if o.ReadOnly {
		m.DB, err = pebble.Open(dir, o)
		return err
	}
	ended := make(chan struct{})
	var db *pebble.DB
	var openErr error
	go func() {
		defer close(ended)
		db, openErr = pebble.Open(dir, o)
	}()
	select {
	case <-ended:
	case <-m.pebbleErrors.failed:
		if m.pebbleErrors.gaveUp() { // Open would wait forever for a flush or compaction whose goroutine has ended
			return m.pebbleErrors.why()
		}
		<-ended
	}
	if m.DB = db; db == nil && openErr == nil {
		return m.pebbleErrors.why()
	}
	return openErr
}

// AwaitLookups calls f when the lookups in flight have completed, by the rules of inflight.Counter.Await.
func (m *Map) AwaitLookups(f func()) { m.lookups.Await(f) }

// BeginRead makes Close wait until EndRead. A brick may be removed from a running node and closed while it
// still has users; BeginRead returns ErrClosed to them from then on.
func (m *Map) BeginRead() error {
	if m.readers.Add(1); m.closed.Load() {
		m.EndRead()
		return ErrClosed
	}
	return nil
}

// EndRead ends a successful BeginRead.
func (m *Map) EndRead() {
	if m.readers.Add(-1) == 0 && m.closed.Load() {
		select {
		case m.idle <- struct{}{}:
		default:
		}
	}
}

// Close closes the map. After a fatal Pebble error it does nothing, because some of Pebble's goroutines have
// exited with locks held.
func (m *Map) Close() error {
	if m.pebbleErrors.gaveUp() {
		return nil
	}
	m.closed.Store(true)
	for m.readers.Load() > 0 {
		<-m.idle
	}
	err := m.DB.Close()
	m.Cache.Unref()
	return err
}

// Bytes returns the size of the map's tables.
func (m *Map) Bytes() int64 { return m.DB.Metrics().Total().TablesSize }

// Applied returns the applied mark: the effect of every record up to this LSN is in the map.
func (m *Map) Applied() (journal.LSN, error) { return m.LoadLSN(keyApplied) }

// LoadLSN returns the LSN that is stored under a key, or zero if there is none.
func (m *Map) LoadLSN(key []byte) (journal.LSN, error) {
	if err := m.BeginRead(); err != nil {
		return 0, err
	}
	defer m.EndRead()
	v, c, err := m.DB.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, nil
	} else if err != nil {
		return 0, WrapError(err)
	}
	defer c.Close()
	if len(v) != 8 {
		return 0, defect.Corrupt("map", "has a malformed LSN %q of %d bytes", key, len(v))
	}
	return journal.LSN(binary.LittleEndian.Uint64(v)), nil
}

// SetApplied adds the applied mark to a batch.
func SetApplied(b *pebble.Batch, l journal.LSN) error {
	return b.Set(keyApplied, binary.LittleEndian.AppendUint64(nil, uint64(l)), nil)
}

// Lookup sets e to the entry of a key, or to a zero entry if there is none.
func (m *Map) Lookup(k placement.Key, e *Entry) error {
	gen, ok := m.hot.get(k, e)
	if ok {
		return nil
	}
	if err := m.BeginRead(); err != nil {
		return err
	}
	defer m.EndRead()
	defer m.lookups.End(m.lookups.Begin())
	var kb [KeySize]byte
	v, c, err := m.DB.Get(AppendKey(kb[:0], k))
	if errors.Is(err, pebble.ErrNotFound) {
		*e = Entry{}
		m.hot.put(k, nil, gen)
		return nil
	} else if err != nil {
		return WrapError(err)
	}
	defer c.Close()
	if err := ParseEntry(v, e); err != nil {
		return err
	}
	m.hot.put(k, v, gen)
	return nil
}

// LookupAlong calls f with a chunk's entries at the epochs of a lineage, newest first, until f returns false.
// The entries of a chunk are adjacent, so one seek finds them all, unless entries of other branches of the
// snapshot tree lie in between. One further seek skips each group of those, so the cost does not grow with
// the number of clones.
func (m *Map) LookupAlong(k placement.Key, lineage []placement.Epoch, f func(placement.Epoch, *Entry) bool) error {
	if err := m.BeginRead(); err != nil {
		return err
	}
	defer m.EndRead()
	defer m.lookups.End(m.lookups.Begin())
	var lo, hi [KeySize + 1]byte
	k.Node = lineage[0]
	o := pebble.IterOptions{LowerBound: AppendKey(lo[:0], k)}
	k.Node = lineage[len(lineage)-1]
	o.UpperBound = append(AppendKey(hi[:0], k), 0)
	it, err := m.DB.NewIter(&o)
	if err != nil {
		return WrapError(err)
	}
	defer it.Close()
	var e Entry
	var skip [KeySize]byte
	for ok := it.First(); ok; {
		at, err := ParseKey(it.Key())
		if err != nil {
			return err
		}
		for lineage[0] > at.Node {
			lineage = lineage[1:]
		}
		if lineage[0] != at.Node {
			k.Node = lineage[0]
			ok = it.SeekGE(AppendKey(skip[:0], k))
			m.skips.Add(1)
			continue
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return WrapError(err)
		}
		if err := ParseEntry(v, &e); err != nil {
			return err
		}
		if !f(at.Node, &e) {
			return nil
		}
		ok = it.Next()
	}
	if err := it.Error(); err != nil {
		return WrapError(err)
	}
	return nil
}

// Split returns keys that divide the map's entries into the given number of roughly equal parts.
func (m *Map) Split(parts int) (at [][]byte) {
	levels, err := m.DB.SSTables()
	if err != nil {
		return nil // the map is read in one part
	}
	var all [][]byte
	for _, tables := range levels {
		for i := range tables {
			if k := tables[i].Smallest.UserKey; k[0] == KeyData {
				all = append(all, k)
			}
		}
	}
	slices.SortFunc(all, bytes.Compare)
	for i := 1; i < parts && len(all) >= 2*parts; i++ {
		at = append(at, all[i*len(all)/parts])
	}
	return at
}
