package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"strings"
	"sync/atomic"

	"filippo.io/age"
	"golang.org/x/sync/errgroup"

	"petal/appliance/api"
	"petal/appliance/stream"
)

// ReadOptions are the options for reading a backup.
type ReadOptions struct {
	Keys     Keys   // a Chain uses its own
	From     uint64 // disk offset before which no data is needed; reading begins with the object that contains it
	Snapshot string // replaces the name of the snapshot in the stream, unless it is empty

	Layout *stream.Layout // for the header of the stream

	// Losses, if not nil, is advanced by the backup. Stream must then decompress the data, which it otherwise only copies.
	Losses *Losses

	// Progress, if not nil, is called with the size of each object that was read or skipped. The sizes add up to
	// Backup.Bytes. The calls are not concurrent.
	Progress func(bytes uint64)

	chain   *Chain                      // decides what becomes of damage; if it is nil, all damage is an error
	reached func(offset uint64) error   // if not nil, readExtents calls it when everything below an offset is written and in Losses
	giveUp  func([]stream.Extent) error // if not nil, readExtents passes what damage has cost to it, in order, and not to write
	passed  func(*Damage)               // if not nil, a check without a Chain isolates unreadable files as a Chain does, and passes damaged range lists to it
}

// attempt calls read, which reads one file of a backup from the store that it is given. See Store.attempt.
func (o ReadOptions) attempt(ctx context.Context, s *Store, b Backup, key string, read func(*Store) error) error {
	switch {
	case o.chain != nil:
		return o.chain.attempt(ctx, b, key, func() error { return read(s) })
	case o.passed != nil:
		return s.attempt(ctx, b, key, b, func() error { return read(s.forIsolate()) })
	}
	return read(s)
}

// passOver hands the damage of a range list to o.passed if it can. It returns all other errors.
func (o ReadOptions) passOver(err error) error {
	if damage := harmless(err); damage != nil && o.passed != nil {
		o.passed(damage)
		return nil
	}
	return err
}

func (o ReadOptions) progress(bytes uint64) {
	if o.Progress != nil {
		o.Progress(bytes)
	}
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

// readIndex reads an index that ends at the given disk offset, and finds the versions of its files that have the right size, by key.
func (s *Store) readIndex(ctx context.Context, b Backup, p part, to uint64) (*index, map[string]candidates, error) {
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
	sizes, found := maps.Collect(x.files), map[string]candidates{}
	err = s.scan(ctx, x.prefix(), func(v version) error {
		if size, listed := sizes[v.key]; listed && v.size == size {
			found[v.key] = found[v.key].with(v)
		}
		return nil
	})
	return x, found, err
}

// files yields the keys and sizes of the files that an index lists.
func (x *index) files(yield func(string, int64) bool) {
	for _, o := range x.Objects {
		if !yield(x.objectKey(o), int64(o.Bytes)) {
			return
		}
	}
	if x.Ranges != nil {
		yield(x.rangesKey(), int64(x.Ranges.Bytes))
	}
}

const missingFile = "the file is missing or has the wrong size"

// openIndex is like readIndex, but fails if a file that the index lists is missing.
func (s *Store) openIndex(ctx context.Context, b Backup, p part, to uint64) (*index, error) {
	x, found, err := s.readIndex(ctx, b, p, to)
	if err != nil {
		return nil, err
	}
	for key := range x.files {
		if found[key] == nil {
			return nil, b.damage(key, missingFile)
		}
	}
	return x, nil
}

// checkIndexes checks that all indexes of a manifest are intact, and that their objects exist.
func (s *Store) checkIndexes(ctx context.Context, m *manifest) error {
	return checkAll(ctx, m.Indexes, func(ctx context.Context, i int) error {
		_, err := s.openIndex(ctx, m.Backup, m.Indexes[i], endOf(m.Indexes, i, m.Size))
		return err
	})
}

// checkPresent checks that all files of some backups exist, without reading their objects.
func (s *Store) checkPresent(ctx context.Context, list []Backup) error {
	return checkAll(ctx, list, func(ctx context.Context, i int) error {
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
	if err := s.checkPresent(ctx, chain); harmless(err) == nil {
		return err
	}
	return nil
}

// checkAll is like forAll, but returns the damage of a range list only if there is no other error.
func checkAll[T any](ctx context.Context, list []T, check func(context.Context, int) error) error {
	var minor atomic.Pointer[Damage]
	o := ReadOptions{passed: minor.Store}
	err := forAll(ctx, list, func(ctx context.Context, i int) error { return o.passOver(check(ctx, i)) })
	if damage := minor.Load(); err == nil && damage != nil {
		return damage
	}
	return err
}

// damage describes a damaged file of b. Reports that omit the key still tell whether the file matters.
func (b Backup) damage(key, what string) *Damage {
	if strings.HasSuffix(key, rangesSuffix) {
		what += "; it is a range list, which a restore does not need"
	}
	return &Damage{b, key, what}
}

// harmless returns err if it is the damage of a range list, which a restore does not need, and otherwise nil.
func harmless(err error) *Damage {
	if damage, ok := errors.AsType[*Damage](err); ok && strings.HasSuffix(damage.Key, rangesSuffix) {
		return damage
	}
	return nil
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

// download is an object that is being read. If it is skipped or damaged, it may stand for a whole index or manifest.
type download struct {
	part
	key      string
	to       uint64 // disk offset at which the object ends
	versions candidates
	skipped  bool // it lies before ReadOptions.From
	damage   *Damage

	header stream.Header  // set by fetch, if it has keys
	frames []stream.Frame // likewise; without the header frame
}

func (x *batch) download(i int) *download {
	key := x.objectKey(x.Objects[i])
	return &download{part: x.Objects[i], key: key, to: endOf(x.Objects, i, x.To), versions: x.versions[key]}
}

// note records err if it is a *Damage, and otherwise returns it.
func (d *download) note(err error) (*download, error) {
	if damage, ok := errors.AsType[*Damage](err); ok {
		d.damage, err = damage, nil
	}
	return d, err
}

// downloads yields the objects of a backup in order. It holds one index at a time. Unless a Chain is reading, it also checks
// the range lists, which a Chain reads only when it needs them.
func (s *Store) downloads(ctx context.Context, b Backup, o ReadOptions) iter.Seq2[*download, error] {
	from := min(o.From, b.Size-1) // at least one object is needed for its header
	return func(yield func(*download, error) bool) {
		var m *manifest
		var err error
		if o.chain != nil {
			m, err = o.chain.manifestAt(ctx, o.chain.positionOf(b))
		} else {
			m, err = s.openManifest(ctx, b)
		}
		if err != nil {
			yield((&download{part: part{Bytes: b.Bytes}, to: b.Size}).note(err))
			return
		}
		for i, p := range m.Indexes {
			whole, x := &download{part: p, to: endOf(m.Indexes, i, b.Size)}, new(batch)
			if whole.skipped = whole.to <= from; whole.skipped {
				err = nil
			} else if err = o.attempt(ctx, s, b, b.indexKey(p.SHA256), func(s *Store) (err error) {
				x.index, x.versions, err = s.readIndex(ctx, b, p, whole.to)
				return err
			}); err == nil && o.chain == nil && x.Ranges != nil {
				err = o.passOver(o.attempt(ctx, s, b, x.rangesKey(), func(s *Store) error {
					_, err := s.getFile(ctx, b, x.rangesKey(), x.versions[x.rangesKey()], x.Ranges.SHA256)
					return err
				}))
			}
			if whole.skipped || err != nil {
				if !yield(whole.note(err)) {
					return
				}
				continue
			}
			for j := range x.Objects {
				d := x.download(j)
				if d.skipped = d.to <= from; !yield(d, nil) {
					return
				}
			}
		}
	}
}

// getFile is getAny for a file that an index lists.
func (s *Store) getFile(ctx context.Context, b Backup, key string, versions candidates, sum string) ([]byte, error) {
	if versions == nil {
		return nil, b.damage(key, missingFile)
	}
	data, err := s.getAny(ctx, versions, sum)
	return data, b.asDamage(key, err)
}

// fetch reads an object and verifies its hash. If there are keys or a Chain, it also decrypts it. It records damage in d.
func (s *Store) fetch(ctx context.Context, b Backup, d *download, o ReadOptions) error {
	if d.skipped || d.damage != nil {
		return nil
	}
	var data []byte
	err := o.attempt(ctx, s, b, d.key, func(s *Store) (err error) { data, err = s.getFile(ctx, b, d.key, d.versions, d.SHA256); return err })
	if err == nil && (len(o.Keys) > 0 || o.chain != nil) {
		err = b.explainDecryption(d.key, d.decrypt(b, data, o.Keys), o.Keys)
	}
	_, err = d.note(err)
	return err
}

// readObjects fetches objects concurrently, and passes them to use in order. These include damaged ones only if a Chain is reading.
func (s *Store) readObjects(ctx context.Context, b Backup, o ReadOptions, use func(*download) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	fetch := func(d *download) (*download, error) { return d, s.fetch(ctx, b, d, o) }
	return stream.InOrder(ctx, parallel, s.downloads(ctx, b, o), fetch, func(d *download) (err error) {
		if d.damage != nil && o.chain == nil {
			err = d.damage
		} else if !d.skipped {
			err = use(d)
		}
		if err != nil {
			cancel() // do not wait for the other downloads
		} else {
			o.progress(d.Bytes)
		}
		return err
	})
}

// frame is an extent frame with the object that it comes from, or else stands in for a damaged file.
type frame struct {
	stream.Frame
	key  string
	to   uint64          // disk offset at which the object ends
	lost []stream.Extent // if not nil, the other fields are unused
}

func (f frame) pack() stream.Packed {
	if f.lost != nil {
		return stream.Pack(f.lost)
	}
	return f.Packed()
}

func (f frame) unpack(b Backup) ([]stream.Extent, error) {
	if f.lost != nil {
		return f.lost, nil
	}
	list, err := f.Extents()
	if err == nil && list[len(list)-1].Offset+list[len(list)-1].Length > f.to {
		err = errOutside
	}
	if err != nil {
		return nil, &Damage{b, f.key, err.Error()}
	}
	return list, nil
}

// readFrames decrypts a backup. It calls begin with the header of the first object, and then each with every extent frame.
func (s *Store) readFrames(ctx context.Context, b Backup, o ReadOptions, begin func(stream.Header) error, each func(frame) error) error {
	begun := false
	return s.readObjects(ctx, b, o, func(d *download) (err error) {
		var frames []frame
		if d.damage != nil {
			if frames, err = o.chain.passOver(ctx, b, d); err == nil && !begun {
				d.header, err = o.chain.headerAt(ctx, b, d.From)
			}
		}
		for _, f := range d.frames {
			frames = append(frames, frame{Frame: f, key: d.key, to: d.to})
		}
		if err == nil && !begun {
			begun, err = true, begin(d.header)
		}
		for i := 0; err == nil && i < len(frames); i++ {
			err = each(frames[i])
		}
		return err
	})
}

var (
	errOutside = errors.New("the file has data outside the range that its index lists")
	errForeign = errors.New("the file belongs to another backup")
)

// decrypt sets the header and the frames of a download, given its file.
func (d *download) decrypt(b Backup, file []byte, keys Keys) error {
	plain, err := age.Decrypt(bytes.NewReader(file), keys...)
	if err != nil {
		return err
	}
	r, err := stream.NewReader(plain)
	if err != nil {
		return err
	}
	if _, err := r.Next(); err != nil {
		return err
	}
	if h := r.Header; h.ID != b.Contents || h.SinceID != b.Since || h.Size != b.Size || h.From != d.From || h.Unsized {
		return errForeign
	}
	var frames []stream.Frame
	for range d.Frames {
		f, err := r.Next()
		if err != nil {
			return err
		}
		if f.Last || f.Offset < d.From || f.Offset >= d.to {
			return errOutside
		}
		frames = append(frames, f)
	}
	d.header, d.frames = r.Header, frames
	return nil
}

// explainDecryption converts an error in decrypting or parsing a file, which may be nil. The result is a *Damage unless the
// reader is at fault.
func (b Backup) explainDecryption(key string, err error, keys Keys) error {
	switch _, wrong := errors.AsType[*age.NoIdentityMatchError](err); {
	case err == nil:
		return nil
	case wrong || len(keys) == 0:
		return refuse(api.Forbidden, "give the private key of a recipient that the store had when the backup was made",
			"backup %s is encrypted for another key than the identity file contains", b)
	case errors.Is(err, stream.ErrNewer):
		return refuse(api.Invalid, "use a newer version of petal", "backup %s: %v", b, err)
	}
	return &Damage{b, key, err.Error()}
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
	type unpacked struct {
		list    []stream.Extent
		damaged bool
	}
	unpack := func(f frame) (unpacked, error) {
		list, err := f.unpack(b)
		if err == nil && (f.lost == nil || o.giveUp == nil) {
			err = write(list)
		}
		return unpacked{list, f.lost != nil}, err
	}
	at := uint64(0)
	return stream.InOrder(ctx, parallel, frames, unpack, func(u unpacked) error {
		if u.damaged && o.giveUp != nil {
			if err := o.giveUp(u.list); err != nil {
				return err
			}
		}
		for _, x := range u.list {
			if x.Offset < at {
				return &Damage{b, b.directory(), fmt.Sprintf("the data at offset %d is stored twice", x.Offset)}
			}
			at, x.Lost = x.Offset+x.Length, x.Lost && !u.damaged // Chain.Lost has those
			losses.apply(x)
		}
		if o.reached != nil {
			return o.reached(at)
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

	// Harmless, if not nil, is told of damaged files that a restore does not need, which are then no error. The calls are not concurrent.
	Harmless func(*Damage)
}

// Verify checks the files of one backup, without the earlier backups of its chain. The error is a *Damage if files are missing
// or corrupt or, with o.Harmless, if they cannot be read although the store works. Other errors mean that the check could not be completed.
func (s *Store) Verify(ctx context.Context, b Backup, o VerifyOptions) error {
	read := ReadOptions{Keys: o.Keys, Losses: o.Losses, Progress: o.Progress, passed: o.Harmless}
	switch {
	case o.Quick:
		m, err := s.openManifest(ctx, b)
		if err == nil {
			err = read.passOver(read.attempt(ctx, s, b, b.indexKey(""), func(s *Store) error { return s.checkIndexes(ctx, m) }))
		}
		if err == nil {
			read.progress(b.Bytes)
		}
		return err
	case len(o.Keys) == 0:
		return s.readObjects(ctx, b, read, ignore)
	}
	return s.readExtents(ctx, b, read, ignore)
}
