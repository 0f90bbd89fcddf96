package hollow

import (
	"errors"
	"hash/crc32"
	"iter"
	"log/slog"

	"github.com/cockroachdb/pebble/v2"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal/vfs"
	"petal/placement"
)

// Inflate gives a cleanly closed brick a whole chunk of zeros for each key. The brick must not have any of the keys
// yet. The arguments fs, maps and path are those of brick.Options. The result is durable.
func Inflate(fs vfs.FS, maps pebblefs.FS, path string, keys iter.Seq[placement.Key]) error {
	files, err := fs.List("data")
	if err != nil {
		return err
	}
	m, err := pmap.Open(pmap.Options{FS: maps, Dir: maps.PathJoin(path, "map"), CacheBytes: 8 << 20, OpenFiles: 64, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	end, err := addEntries(m.DB, uint64(len(files))*extent.PerFile, keys)
	// Without an inventory, the brick reads its whole map at the next start.
	err = errors.Join(err, m.DB.Delete([]byte("minventory2"), pebble.NoSync), m.DB.Flush(), m.Close())
	for i := len(files); err == nil && uint64(i)*extent.PerFile < end; i++ {
		var f vfs.File
		if f, err = fs.Create(extent.FileName(i), 0); err == nil {
			err = errors.Join(f.Truncate(extent.PerFile*extent.Size), f.Sync(), f.Close())
		}
	}
	return errors.Join(err, fs.SyncDir("data"))
}

// addEntries maps the keys to consecutive extents, and returns the first extent after them.
func addEntries(db *pebble.DB, first uint64, keys iter.Seq[placement.Key]) (end uint64, err error) {
	e := pmap.Entry{Kind: pmap.KindExtent, Valid: placement.Full, Extent: first}
	for i := range e.Sum {
		e.Sum[i] = crc32.Checksum(make([]byte, placement.BlockSize), crc32.MakeTable(crc32.Castagnoli))
	}
	batch := db.NewBatch()
	defer batch.Close()
	var key, value []byte
	for k := range keys {
		key, value = pmap.AppendKey(key[:0], k), e.Append(value[:0])
		if err = batch.Set(key, value, nil); err == nil && k.Node != 1 {
			err = batch.Set(pmap.AppendEpochKey(key[:0], k), nil, nil)
		}
		if err == nil && batch.Len() > 1<<20 {
			err = batch.Commit(pebble.NoSync)
			batch.Reset()
		}
		if err != nil {
			return 0, err
		}
		e.Extent++
	}
	return e.Extent, batch.Commit(pebble.NoSync)
}
