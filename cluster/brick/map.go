package brick

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/journal"
	"petal/placement"
)

// pmap is the brick's map from chunks to extents. It is a Pebble database without a write-ahead log, because
// the journal serves as its log. A crash loses the most recent batches, but keeps all earlier ones. The
// applied mark, an LSN stored in the map, shows where they end: the effect of every record up to that LSN is
// in the map.
//
// Three rules ensure that the applied mark is correct, and that the journal has all records after it. Every
// batch sets the applied mark. The map is flushed before the journal is trimmed. Pebble's Ingest is never used,
// because an ingested table could become durable before earlier batches.
type pmap struct {
	skips atomic.Uint64 // number of seeks with which lookupAlong has skipped other branches

	db           *pebble.DB
	cache        *pebble.Cache
	hot          hotEntries
	lookups      lookups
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

// openMap opens the map, and creates it unless readOnly is set. A map that may be damaged must be opened
// read-only. Otherwise Pebble would treat unreadable data as absent, delete files that it does not recognize,
// and retry the compaction of damaged tables forever.
func (o *Options) openMap(fsys pebblefs.FS, readOnly bool) (*pmap, error) {
	return openMap(fsys, o.mapDir(), readOnly, o.MapCacheBytes, o.OpenFiles/4, o.Log)
}

func openMap(fsys pebblefs.FS, dir string, readOnly bool, cache int64, files int, log *slog.Logger) (_ *pmap, err error) {
	m := &pmap{cache: pebble.NewCache(cache - cache/4 + 2*memTable), idle: make(chan struct{}, 1)}
	m.hot.limit = hotBytesMin + cache/4
	m.pebbleErrors.init(log)
	defer func() {
		if err != nil {
			m.cache.Unref()
		}
	}()
	defer recoverFatal(&err)
	o := &pebble.Options{
		FS:                          orderedFS{fsys},
		Cache:                       m.cache,
		DisableWAL:                  true,
		ReadOnly:                    readOnly,
		FormatMajorVersion:          mapFormat,
		MemTableSize:                memTable,
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       2,
		L0StopWritesThreshold:       1000,
		LBaseMaxBytes:               64 << 20,
		MaxOpenFiles:                files,
		Logger:                      &m.pebbleErrors,
		DisableTableStats:           readOnly, // statistics read tables in a background goroutine
		EventListener: &pebble.EventListener{BackgroundError: m.pebbleErrors.background,
			DataCorruption: func(pebble.DataCorruptionInfo) {}, // the reader gets the error; by default Pebble would exit the process
		},
	}
	for i := range o.Levels {
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
		o.Levels[i].BlockSize = 8 << 10
	}
	m.pebbleErrors.open.Store(!readOnly)
	switch err := m.start(dir, o); {
	case err != nil && readOnly:
		return nil, mapOpenError(fsys, dir, err)
	case err != nil:
		return nil, mapError(err)
	}
	return m, nil
}

// start opens Pebble in a separate goroutine, because a fatal error ends the calling goroutine (see Fatalf).
// A read-only map is opened in the caller's goroutine, because Fatalf then panics instead, and the caller
// recovers.
func (m *pmap) start(dir string, o *pebble.Options) (err error) {
	if o.ReadOnly {
		m.db, err = pebble.Open(dir, o)
		return err
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.db, err = pebble.Open(dir, o)
	}()
	<-ended
	if m.db == nil && err == nil {
		return m.pebbleErrors.why()
	}
	return err
}

// beginRead makes close wait until endRead. A brick may be removed from a running node and closed while it
// still has users; beginRead returns ErrClosed to them from then on.
func (m *pmap) beginRead() error {
	if m.readers.Add(1); m.closed.Load() {
		m.endRead()
		return ErrClosed
	}
	return nil
}

func (m *pmap) endRead() {
	if m.readers.Add(-1) == 0 && m.closed.Load() {
		select {
		case m.idle <- struct{}{}:
		default:
		}
	}
}

// close closes the map. After a fatal Pebble error it does nothing, because some of Pebble's goroutines have
// exited with locks held.
func (m *pmap) close() error {
	if m.pebbleErrors.gaveUp() {
		return nil
	}
	m.closed.Store(true)
	for m.readers.Load() > 0 {
		<-m.idle
	}
	err := m.db.Close()
	m.cache.Unref()
	return err
}

// bytes returns the size of the map's tables.
func (m *pmap) bytes() int64 { return m.db.Metrics().Total().TablesSize }

// applied returns the applied mark: the effect of every record up to this LSN is in the map.
func (m *pmap) applied() (journal.LSN, error) { return m.loadLSN(keyApplied) }

// loadLSN returns the LSN that is stored under a key, or zero if there is none.
func (m *pmap) loadLSN(key []byte) (journal.LSN, error) {
	if err := m.beginRead(); err != nil {
		return 0, err
	}
	defer m.endRead()
	v, c, err := m.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, nil
	} else if err != nil {
		return 0, mapError(err)
	}
	defer c.Close()
	if len(v) != 8 {
		return 0, corrupt("map", "has a malformed LSN %q of %d bytes", key, len(v))
	}
	return journal.LSN(binary.LittleEndian.Uint64(v)), nil
}

func setApplied(b *pebble.Batch, l journal.LSN) error {
	return b.Set(keyApplied, binary.LittleEndian.AppendUint64(nil, uint64(l)), nil)
}

// lookup sets e to the entry of a key, or to a zero entry if there is none.
func (m *pmap) lookup(k placement.Key, e *entry) error {
	gen, ok := m.hot.get(k, e)
	if ok {
		return nil
	}
	if err := m.beginRead(); err != nil {
		return err
	}
	defer m.endRead()
	defer m.lookups.end(m.lookups.begin())
	var kb [keySize]byte
	v, c, err := m.db.Get(appendKey(kb[:0], k))
	if errors.Is(err, pebble.ErrNotFound) {
		*e = entry{}
		m.hot.put(k, nil, gen)
		return nil
	} else if err != nil {
		return mapError(err)
	}
	defer c.Close()
	if err := parseEntry(v, e); err != nil {
		return err
	}
	m.hot.put(k, v, gen)
	return nil
}

// lookupAlong calls f with a chunk's entries at the epochs of a lineage, newest first, until f returns false.
// The entries of a chunk are adjacent, so one seek finds them all, unless entries of other branches of the
// snapshot tree lie in between. One further seek skips each group of those, so the cost does not grow with
// the number of clones.
func (m *pmap) lookupAlong(k placement.Key, lineage []placement.Epoch, f func(placement.Epoch, *entry) bool) error {
	if err := m.beginRead(); err != nil {
		return err
	}
	defer m.endRead()
	defer m.lookups.end(m.lookups.begin())
	var lo, hi [keySize + 1]byte
	k.Node = lineage[0]
	o := pebble.IterOptions{LowerBound: appendKey(lo[:0], k)}
	k.Node = lineage[len(lineage)-1]
	o.UpperBound = append(appendKey(hi[:0], k), 0)
	it, err := m.db.NewIter(&o)
	if err != nil {
		return mapError(err)
	}
	defer it.Close()
	var e entry
	var skip [keySize]byte
	for ok := it.First(); ok; {
		at, err := parseKey(it.Key())
		if err != nil {
			return err
		}
		for lineage[0] > at.Node {
			lineage = lineage[1:]
		}
		if lineage[0] != at.Node {
			k.Node = lineage[0]
			ok = it.SeekGE(appendKey(skip[:0], k))
			m.skips.Add(1)
			continue
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return mapError(err)
		}
		if err := parseEntry(v, &e); err != nil {
			return err
		}
		if !f(at.Node, &e) {
			return nil
		}
		ok = it.Next()
	}
	if err := it.Error(); err != nil {
		return mapError(err)
	}
	return nil
}

// scan calls f for each entry of the keys in [lo, hi), in order.
func (m *pmap) scan(lo, hi []byte, f func(placement.Key, *entry) error) error {
	var e entry
	return m.scanRaw(lo, hi, func(key, v []byte) error {
		k, err := parseKey(key)
		if err != nil {
			return err
		}
		if err := parseEntry(v, &e); err != nil {
			return fmt.Errorf("entry of family %d chunk %d epoch %d: %w", k.Family, k.Chunk, k.Node, err)
		}
		return f(k, &e)
	})
}

// scanRaw calls f for each key in [lo, hi), in order. Key and value are valid during the call only.
func (m *pmap) scanRaw(lo, hi []byte, f func(k, v []byte) error) error {
	return m.iterate(lo, hi, func(it *pebble.Iterator) error {
		for it.First(); it.Valid(); it.Next() {
			v, err := it.ValueAndErr()
			if err != nil {
				return mapError(err)
			}
			if err := f(it.Key(), v); err != nil {
				return err
			}
		}
		return nil
	})
}

// iterate calls f with an iterator over the keys in [lo, hi), and keeps the map open meanwhile. It returns
// the error of f, or else that of the iterator.
func (m *pmap) iterate(lo, hi []byte, f func(*pebble.Iterator) error) error {
	if err := m.beginRead(); err != nil {
		return err
	}
	defer m.endRead()
	it, err := m.db.NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
	if err != nil {
		return mapError(err)
	}
	defer it.Close()
	if err := f(it); err != nil {
		return err
	}
	if err := it.Error(); err != nil {
		return mapError(err)
	}
	return nil
}

// split returns keys that divide the map's entries into the given number of roughly equal parts.
func (m *pmap) split(parts int) (at [][]byte) {
	levels, err := m.db.SSTables()
	if err != nil {
		return nil // the map is read in one part
	}
	var all [][]byte
	for _, tables := range levels {
		for i := range tables {
			if k := tables[i].Smallest.UserKey; k[0] == keyData {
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
