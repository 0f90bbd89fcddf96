package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"

	"filippo.io/age"
	"golang.org/x/sync/errgroup"

	"petal/appliance/api"
	"petal/appliance/stream"
)

// ReadOptions are the options for reading a backup.
type ReadOptions struct {
	Keys     Keys
	From     uint64 // disk offset before which no data is needed; reading begins with the object that contains it
	Snapshot string // replaces the name of the snapshot in the stream, unless it is empty

	// Losses, if not nil, is advanced by the backup. Stream must then decompress the data, which it otherwise only copies.
	Losses *Losses

	// Progress, if not nil, is called with the size of each object that was read or skipped. The sizes add up to
	// Backup.Bytes. The calls are not concurrent.
	Progress func(bytes uint64)
}

func (s *Store) openManifest(ctx context.Context, b Backup) (*manifest, error) {
	key := b.manifestKey()
	data, err := s.getNamed(ctx, key, b.ID, maxManifest)
	if err != nil {
		return nil, b.asDamage(key, err)
	}
	m, err := parseManifest(key, data)
	if err != nil {
		return nil, &Damage{b, key, err.Error()}
	}
	return m, nil
}

// openIndex reads an index that ends at the given disk offset, and finds the versions of its objects, by key. It fails
// if an object has no version of the right size.
func (s *Store) openIndex(ctx context.Context, b Backup, p part, to uint64) (*index, map[string]candidates, error) {
	key := b.indexKey(p.SHA256)
	data, err := s.getNamed(ctx, key, p.SHA256, maxIndex)
	if err != nil {
		return nil, nil, b.asDamage(key, err)
	}
	x, err := parseIndex(b, data)
	if err == nil && (x.asPart(p.SHA256) != p || x.To != to) {
		err = errInvalid
	}
	if err != nil {
		return nil, nil, &Damage{b, key, err.Error()}
	}
	sizes, found := map[string]int64{}, map[string]candidates{}
	for _, o := range x.Objects {
		sizes[x.objectKey(o)] = int64(o.Bytes)
	}
	err = s.scan(ctx, x.prefix(), func(v version) error {
		if size, listed := sizes[v.key]; listed && v.size == size {
			found[v.key] = found[v.key].with(v)
		}
		return nil
	})
	for _, o := range x.Objects {
		if err == nil && found[x.objectKey(o)] == nil {
			err = &Damage{b, x.objectKey(o), "the file is missing or has the wrong size"}
		}
	}
	return x, found, err
}

// checkIndexes checks that all indexes of a manifest are intact, and that their objects exist.
func (s *Store) checkIndexes(ctx context.Context, m *manifest) error {
	return forAll(ctx, m.Indexes, func(ctx context.Context, i int) error {
		_, _, err := s.openIndex(ctx, m.Backup, m.Indexes[i], endOf(m.Indexes, i, m.Size))
		return err
	})
}

// checkPresent checks that all files of some backups exist, without reading their objects.
func (s *Store) checkPresent(ctx context.Context, list []Backup) error {
	return forAll(ctx, list, func(ctx context.Context, i int) error {
		m, err := s.openManifest(ctx, list[i])
		if err != nil {
			return err
		}
		return s.checkIndexes(ctx, m)
	})
}

// checkChain checks that all files that are needed to restore b exist.
func (s *Store) checkChain(ctx context.Context, c *Catalog, b Backup) error {
	chain, err := c.Chain(b)
	if err != nil {
		return err
	}
	return s.checkPresent(ctx, chain)
}

// forAll calls do concurrently with each position in a list, and returns the first error.
func forAll[T any](ctx context.Context, list []T, do func(context.Context, int) error) error {
	group, inner := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for i := 0; i < len(list) && inner.Err() == nil; i++ {
		group.Go(func() error { return do(inner, i) })
	}
	return cmp.Or(group.Wait(), context.Cause(ctx))
}

// download is an object that is being read.
type download struct {
	part
	key      string
	to       uint64 // disk offset at which the object ends
	versions candidates
	skipped  bool // it lies before ReadOptions.From, and may stand for a whole index
	data     []byte
}

// downloads yields the objects of a backup in order. It holds one index at a time.
func (s *Store) downloads(ctx context.Context, m *manifest, from uint64) iter.Seq2[*download, error] {
	from = min(from, m.Size-1) // at least one object is needed for its header
	return func(yield func(*download, error) bool) {
		for i, p := range m.Indexes {
			end := endOf(m.Indexes, i, m.Size)
			if end <= from {
				if !yield(&download{part: p, skipped: true}, nil) {
					return
				}
				continue
			}
			x, versions, err := s.openIndex(ctx, m.Backup, p, end)
			if err != nil {
				yield(nil, err)
				return
			}
			for j, o := range x.Objects {
				key, to := x.objectKey(o), endOf(x.Objects, j, end)
				if !yield(&download{part: o, key: key, to: to, versions: versions[key], skipped: to <= from}, nil) {
					return
				}
			}
		}
	}
}

// readObjects reads objects concurrently, verifies their hashes, and passes them to use in order.
func (s *Store) readObjects(ctx context.Context, b Backup, o ReadOptions, use func(*download) error) error {
	m, err := s.openManifest(ctx, b)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	fetch := func(d *download) (_ *download, err error) {
		if !d.skipped {
			d.data, err = s.getAny(ctx, d.versions, d.SHA256)
		}
		return d, b.asDamage(d.key, err)
	}
	return stream.InOrder(ctx, parallel, s.downloads(ctx, m, o.From), fetch, func(d *download) (err error) {
		if !d.skipped {
			err = use(d)
		}
		if err != nil {
			cancel() // do not wait for the other downloads
		} else if o.Progress != nil {
			o.Progress(d.Bytes)
		}
		return err
	})
}

// frame is an extent frame, with the object that it comes from.
type frame struct {
	stream.Frame
	key string
	to  uint64 // disk offset at which the object ends
}

// readFrames decrypts a backup. It calls begin with the header of the first object, and then each with every extent frame.
func (s *Store) readFrames(ctx context.Context, b Backup, o ReadOptions, begin func(stream.Header) error, each func(frame) error) error {
	begun := false
	return s.readObjects(ctx, b, o, func(d *download) error {
		r, err := decrypt(b, d, o.Keys)
		if err == nil && !begun {
			begun, err = true, begin(r.Header)
		}
		for i := 0; err == nil && i < d.Frames; i++ {
			f, failed := r.Next()
			if failed == nil && (f.Last || f.Offset < d.From || f.Offset >= d.to) {
				failed = errOutside
			}
			if failed != nil {
				return &Damage{b, d.key, failed.Error()}
			}
			err = each(frame{f, d.key, d.to})
		}
		return err
	})
}

var errOutside = errors.New("the file has data outside the range that its index lists")

// decrypt returns a reader that is positioned at the first extent frame of an object.
func decrypt(b Backup, d *download, keys Keys) (*stream.Reader, error) {
	plain, err := age.Decrypt(bytes.NewReader(d.data), keys...)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong || len(keys) == 0 {
		return nil, refuse(api.Forbidden, "give the private key of a recipient that the store had when the backup was made",
			"backup %s is encrypted for another key than the identity file contains", b)
	}
	var r *stream.Reader
	if err == nil {
		r, err = stream.NewReader(plain)
	}
	if errors.Is(err, stream.ErrNewer) {
		return nil, refuse(api.Invalid, "use a newer version of petal", "backup %s: %v", b, err)
	}
	if err == nil {
		_, err = r.Next()
	}
	if err != nil {
		return nil, &Damage{b, d.key, err.Error()}
	}
	if h := r.Header; h.ID != b.Contents || h.SinceID != b.Since || h.Size != b.Size || h.From != d.From || h.Unsized {
		return nil, &Damage{b, d.key, "the file belongs to another backup"}
	}
	return r, nil
}

// Stream writes one backup as a stream, which is incremental if the backup is. If it fails, the stream has no end frame.
func (s *Store) Stream(ctx context.Context, b Backup, o ReadOptions, to io.Writer) error {
	var w *stream.Writer
	begin := func(h stream.Header) (err error) {
		h.Snapshot = cmp.Or(o.Snapshot, h.Snapshot)
		if b.Loss != nil { // the first object may be from an attempt before the loss
			h.Loss = &stream.Loss{Since: b.Loss.Since, LastWrites: b.Loss.LastWrites, Unreadable: b.Loss.Bytes > 0}
		}
		w, err = stream.NewWriter(to, h)
		return err
	}
	add := func(f frame) error { return w.Add(f.Packed()) }
	var err error
	if o.Losses == nil {
		err = s.readFrames(ctx, b, o, begin, add)
	} else {
		err = s.unpackFrames(ctx, b, o, begin, add, ignore)
	}
	if err != nil {
		return err
	}
	return w.End()
}

func ignore[T any](T) error { return nil }

// readExtents decompresses the frames of a backup, and passes the extents of each frame to write concurrently.
func (s *Store) readExtents(ctx context.Context, b Backup, o ReadOptions, write func([]stream.Extent) error) error {
	return s.unpackFrames(ctx, b, o, ignore, ignore, write)
}

// unpackFrames combines readFrames and readExtents. It also advances o.Losses.
func (s *Store) unpackFrames(ctx context.Context, b Backup, o ReadOptions, begin func(stream.Header) error, each func(frame) error,
	write func([]stream.Extent) error) error {
	losses := cmp.Or(o.Losses, new(Losses))
	losses.begin()
	defer losses.finish(b.Size)
	frames := func(yield func(frame, error) bool) {
		err := s.readFrames(ctx, b, o, begin, func(f frame) error {
			if err := each(f); err != nil {
				return err
			}
			if !yield(f, nil) {
				return errEnough
			}
			return nil
		})
		if err != nil && err != errEnough {
			yield(frame{}, err)
		}
	}
	unpack := func(f frame) ([]stream.Extent, error) {
		list, err := f.Extents()
		if err == nil && list[len(list)-1].Offset+list[len(list)-1].Length > f.to {
			err = errOutside
		}
		if err != nil {
			return nil, &Damage{b, f.key, err.Error()}
		}
		return list, write(list)
	}
	at := uint64(0)
	return stream.InOrder(ctx, parallel, frames, unpack, func(list []stream.Extent) error {
		for _, x := range list {
			if x.Offset < at {
				return &Damage{b, b.directory(), fmt.Sprintf("the data at offset %d is stored twice", x.Offset)}
			}
			at = x.Offset + x.Length
			losses.apply(x)
		}
		return nil
	})
}

// VerifyOptions are the options of Verify.
type VerifyOptions struct {
	Quick    bool               // check only that the objects exist and have the right size
	Keys     Keys               // if not empty, also decrypt and decompress the objects
	Losses   *Losses            // as in ReadOptions; used only with Keys
	Progress func(bytes uint64) // as in ReadOptions
}

// Verify checks the files of one backup, without the earlier backups of its chain. The error is a *Damage if files
// are missing or corrupt. Other errors mean that the check could not be completed.
func (s *Store) Verify(ctx context.Context, b Backup, o VerifyOptions) error {
	read := ReadOptions{Keys: o.Keys, Losses: o.Losses, Progress: o.Progress}
	switch {
	case o.Quick:
		err := s.checkPresent(ctx, []Backup{b})
		if err == nil && o.Progress != nil {
			o.Progress(b.Bytes)
		}
		return err
	case len(o.Keys) == 0:
		return s.readObjects(ctx, b, read, ignore)
	}
	return s.readExtents(ctx, b, read, ignore)
}
