package backup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petal/appliance/api"
	"petal/appliance/stream"
)

// ChainOptions are the options of OpenChain.
type ChainOptions struct {
	Keys Keys
	// Salvage marks the ranges that damaged files have cost as lost, and continues. Without it, they are an error.
	Salvage bool
	// Damaged, if not nil, is told of each damaged file that is passed over, once. The calls are not concurrent.
	Damaged func(*Damage)
}

// Chain reads the disk of one backup, from that backup and those on which it builds. Damage matters only if no later
// backup of the chain replaces the data. A file that cannot be read while the rest of the store can counts as damaged.
//
// A Chain is safe for concurrent use. Its caches take up to 384 MiB, but stay small unless it meets damage or ReadAt is called.
type Chain struct {
	Backups []Backup // from the full backup up to the requested one

	store    *Store // for all reads but those of attempt's probe
	patient  *Store // for that probe
	last     Backup
	options  ChainOptions
	unlisted map[string]substitute // by ID; constant after OpenChain

	maps, data *cache        // manifests, indexes and range lists; objects and frames
	fetching   chan struct{} // holds one element for each object that is being fetched for the cache
	saveEvery  time.Duration // between the checkpoints of an image

	lostVersion atomic.Int64 // grows after lost has

	mu       sync.Mutex
	lost     cover
	reported map[string]bool // by key
}

// substitute stands in for a manifest that is missing or damaged.
type substitute struct {
	m   *manifest
	err error // a *Damage if m is nil
}

// OpenChain prepares to read a backup of a catalog. It does I/O only if b is Broken: it then rebuilds the manifests that the
// chain lacks. If that fails, the first of the chain's Backups is a placeholder, all of whose data counts as damaged.
func (s *Store) OpenChain(ctx context.Context, catalog *Catalog, b Backup, o ChainOptions) (*Chain, error) {
	if i, ok := catalog.byID[b.ID]; ok && catalog.Backups[i].Archived {
		return nil, b.NeedsArchive()
	}
	c := &Chain{Backups: []Backup{b}, store: s.forIsolate(), patient: s, last: b, options: o, unlisted: map[string]substitute{}, reported: map[string]bool{},
		maps: &cache{budget: 256 << 20, entries: map[place]*cached{}}, data: &cache{budget: 128 << 20, entries: map[place]*cached{}},
		fetching: make(chan struct{}, parallel), saveEvery: 30 * time.Second}
	for b.Parent != "" {
		var err error
		if parent, ok := catalog.parentOf(b); ok {
			b = parent
		} else if b, err = c.replaceParent(ctx, catalog, b); err != nil {
			return nil, err
		}
		c.Backups = append(c.Backups, b)
	}
	slices.Reverse(c.Backups)
	return c, nil
}

// replaceParent returns the parent of a backup although the catalog lacks it, or else a placeholder.
func (c *Chain) replaceParent(ctx context.Context, catalog *Catalog, child Backup) (Backup, error) {
	b, err := c.locateParent(ctx, catalog, child)
	if err != nil {
		return b, err
	}
	m, err := c.rebuild(ctx, b)
	if err != nil && !isDamage(err) {
		return b, err
	}
	damage := &Damage{b, b.manifestKey(), "the manifest is missing or damaged"}
	if m == nil {
		b.Parent, b.Since, damage.Key = "", "", manifestsTree+b.Origin+"/"+b.DiskID+"/*-"+b.ID
		c.unlisted[b.ID] = substitute{err: damage}
		return b, nil
	}
	c.unlisted[b.ID] = substitute{m: m}
	c.report(damage)
	return m.Backup, nil
}

// locateParent describes the missing parent of a backup well enough to name its directory. It fills a gap in the sequence, and
// builds on any earlier backup of the chain. If the store has no such directory, the parent is taken for the full backup.
func (c *Chain) locateParent(ctx context.Context, catalog *Catalog, child Backup) (Backup, error) {
	guess := func(sequence uint64, parent Backup) Backup {
		b := Backup{ID: child.Parent, Origin: child.Origin, DiskID: child.DiskID, Disk: child.Disk, Snapshot: "unknown", Contents: child.Since,
			Sequence: sequence, Chain: child.Chain, Parent: parent.ID, Since: parent.Contents, Size: child.Size, Recipients: child.Recipients, Loss: child.Loss}
		b.Attempt = b.attempt()
		return b
	}
	earlier := only(catalog.Backups, func(x Backup) bool {
		return x.Origin == child.Origin && x.DiskID == child.DiskID && x.Chain == child.Chain
	})
	for sequence := child.Sequence - 1; child.Sequence-sequence <= maxChainLength; sequence-- {
		if earlier = slices.DeleteFunc(earlier, func(x Backup) bool { return x.Sequence > sequence }); len(earlier) == 0 {
			break
		}
		if earlier[len(earlier)-1].Sequence == sequence {
			continue
		}
		guesses, prefix := map[string]Backup{}, guess(sequence, Backup{}).prefixIn(dataTree)
		for _, x := range earlier {
			b := guess(sequence, x)
			guesses[b.Attempt] = b
		}
		var found Backup
		err := c.patient.scan(ctx, prefix, func(v version) error {
			attempt, _, _ := strings.Cut(strings.TrimPrefix(v.key, prefix), "/")
			if found = guesses[attempt]; found.ID != "" {
				return errEnough
			}
			return nil
		})
		if err != nil || found.ID != "" {
			return found, err
		}
	}
	return guess(child.Chain, Backup{}), nil
}

// rebuild returns the manifest of a backup as its indexes imply it, or nil if some are missing. That is as trustworthy as the
// original, because the signature of an index covers its directory, whose name depends on the contents and the parent.
func (c *Chain) rebuild(ctx context.Context, b Backup) (*manifest, error) {
	var found []checkpoint
	err := c.attempt(ctx, b, b.indexKey(""), func() (err error) { found, err = c.store.checkpoints(ctx, b); return err })
	if err != nil {
		return nil, err
	}
	m := &manifest{Backup: b}
	m.Size = 0
	for _, x := range found {
		if x.From == m.Size {
			m.Indexes, m.Size, m.Bytes = append(m.Indexes, x.part), x.to, m.Bytes+x.Bytes
		}
	}
	// The header of any object has the size of the disk, which shows whether the last indexes are missing.
	for i, p := range m.Indexes {
		x := new(batch)
		if x.index, x.versions, err = c.patient.readIndex(ctx, b, p, endOf(m.Indexes, i, m.Size)); err != nil {
			return nil, err
		}
		for j := range x.Objects {
			d := x.download(j)
			switch err := c.store.fetch(ctx, m.Backup, d, c.readOptions(ReadOptions{})); {
			case err != nil || d.damage != nil && d.damage.What == errForeign.Error():
				return nil, err
			case d.damage == nil:
				m.Created = d.header.Created
				return m, nil
			}
		}
	}
	return nil, nil
}

func (c *Chain) readOptions(o ReadOptions) ReadOptions {
	o.Keys, o.chain = c.options.Keys, c
	return o
}

func (c *Chain) positionOf(b Backup) int {
	return slices.IndexFunc(c.Backups, func(x Backup) bool { return x.ID == b.ID })
}

// Stream writes one of the chain's Backups as a stream, which is incremental if the backup is. If it fails, the stream has no
// end frame. The stream of an earlier backup omits damaged data that a later one replaces, so only the last one completes a disk.
func (c *Chain) Stream(ctx context.Context, b Backup, o ReadOptions, to io.Writer) error {
	var w *stream.Writer
	begin := func(h stream.Header) (err error) {
		h.Snapshot = cmp.Or(o.Snapshot, h.Snapshot)
		h.Layout = o.Layout
		if b.Loss != nil { // the first object may be from an attempt before the loss
			h.Loss = &stream.Loss{Since: b.Loss.Since, LastWrites: b.Loss.LastWrites, Unreadable: b.Loss.Bytes > 0}
		}
		if len(c.Lost()) > 0 {
			h.Loss = cmp.Or(h.Loss, new(stream.Loss))
			h.Loss.Unreadable = true
		}
		w, err = stream.NewWriter(to, h)
		return err
	}
	add := func(f frame) error { return w.Add(f.pack()) }
	var err error
	if o = c.readOptions(o); o.Losses == nil {
		err = c.store.readFrames(ctx, b, o, begin, add)
	} else {
		err = c.store.unpackFrames(ctx, b, o, begin, add, ignore)
	}
	if err != nil {
		return err
	}
	return w.End()
}

// Check reads all of the chain like a restore, but writes nothing. It completes Lost and o.Losses after a restore that has
// skipped what an earlier one had sent.
func (c *Chain) Check(ctx context.Context, o ReadOptions) error {
	o.From = 0
	for _, b := range c.Backups {
		if err := c.store.readExtents(ctx, b, c.readOptions(o), ignore); err != nil {
			return err
		}
	}
	return nil
}

// Lost returns the ranges of the disk that Salvage has given up so far, in order. If there are more than half a million,
// neighbours are joined.
func (c *Chain) Lost() []api.Range {
	c.mu.Lock()
	defer c.mu.Unlock()
	return asRanges(c.lost.list)
}

func asRanges(list []span) (out []api.Range) {
	for _, r := range list {
		out = append(out, api.Range{Offset: r.from, Length: r.to - r.from})
	}
	return out
}

func (c *Chain) addLost(list []span) {
	if len(list) == 0 {
		return
	}
	defer c.lostVersion.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	all := union(slices.Concat(c.lost.list, list))
	c.lost.list = nil
	for _, r := range all {
		c.lost.add(r)
	}
}

func (c *Chain) report(damage *Damage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.options.Damaged != nil && !c.reported[damage.Key] {
		c.reported[damage.Key] = true
		c.options.Damaged(damage)
	}
}

// passOver returns the frames that replace a damaged file of a backup: none if the disk does not need its data, or else marks
// of lost ranges. It returns the damage if those are not allowed.
func (c *Chain) passOver(ctx context.Context, b Backup, d *download) (frames []frame, _ error) {
	needed, err := c.stillNeeded(ctx, c.positionOf(b), span{d.From, d.to})
	if err != nil {
		return nil, err
	}
	if len(needed) > 0 && !c.options.Salvage {
		return nil, d.damage
	}
	c.report(d.damage)
	c.addLost(needed)
	for some := range slices.Chunk(needed, stream.MaxExtents) {
		var f frame
		for _, r := range some {
			f.lost = append(f.lost, stream.Extent{Offset: r.from, Length: r.to - r.from, Lost: true})
		}
		frames = append(frames, f)
	}
	return frames, nil
}

// headerAt returns the header for a stream of b that begins at a damaged file.
func (c *Chain) headerAt(ctx context.Context, b Backup, from uint64) (stream.Header, error) {
	other, err := c.Header(ctx)
	h := stream.Header{Disk: b.Disk, Snapshot: b.Snapshot, ID: b.Contents, Size: b.Size, BlockSize: other.BlockSize, Created: b.Created,
		SinceID: b.Since, Cut: b.Cut, From: from, Access: other.Access}
	if i := c.positionOf(b); i > 0 {
		h.Since = c.Backups[i-1].Snapshot
	}
	return h, err
}

// attempt is Store.attempt for a file of the chain.
func (c *Chain) attempt(ctx context.Context, b Backup, key string, read func() error) error {
	return c.patient.attempt(ctx, b, key, c.last, read)
}

// attempt calls read, which reads one file of b from the result of forIsolate. Its error becomes a *Damage if only that file is
// affected, which is so if the manifest of the wanted backup can be read.
func (s *Store) attempt(ctx context.Context, b Backup, key string, wanted Backup, read func() error) error {
	alone, err := isolate(ctx, read, func() error {
		switch _, err := s.getNamed(ctx, wanted.manifestKey(), wanted.ID, maxManifest); err {
		case errMismatch:
			return nil
		case errGone: // all files would seem to be lost
			return refuse(api.NotFound, "if the store is a share, mount it again; otherwise choose a backup that has not expired",
				"backup %s has disappeared from the store", wanted)
		default:
			return err
		}
	})
	if IsArchived(err) {
		return wanted.NeedsArchive()
	}
	if alone && !isDamage(err) {
		return b.damage(key, "the file cannot be read: "+err.Error())
	}
	return err
}

// forIsolate returns the store with which the argument read of isolate should read. For a directory, that leaves the wait for an
// outage to the probe, so that a bad sector costs seconds and not minutes. An S3 service may refuse some requests for a long time
// while it answers others, so each request to a bucket waits.
func (s *Store) forIsolate() *Store {
	if !s.onDirectory || s.patience == nil {
		return s
	}
	quick := *s
	quick.patience = nil
	return &quick
}

// isolate calls read, and reports whether it fails although the store works. That is so if it fails twice, and probe, which
// reads something else, succeeds after each failure. If probe fails, isolate returns that error.
func isolate(ctx context.Context, read, probe func() error) (alone bool, err error) {
	for range 2 {
		err = read()
		if ctx.Err() != nil || !isDamage(err) && !api.IsKind(err, api.Forbidden) && !api.IsKind(err, api.Unavailable) && !api.IsKind(err, api.NotFound) {
			return false, err
		}
		if failed := probe(); errors.Is(failed, errEnough) { // there is nothing else to read
			return false, err
		} else if failed != nil {
			return false, failed
		}
	}
	return true, err
}
