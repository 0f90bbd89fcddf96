package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/stream"
)

// Policy determines when a new chain begins, and how long backups are kept.
type Policy struct {
	Keep  time.Duration // every backup is kept at least this long
	Every time.Duration // planned interval between backups; 0 if there is none
	Lock  bool          // lock all files in compliance mode until the planned end of their chain plus Keep
	Chain time.Duration // how long a chain is continued; 0 means Keep, but at least 1 day and at most 30
}

const (
	day            = 24 * time.Hour
	maxChainLength = 1000     // backups
	smallChanges   = 64 << 20 // bytes of increments that never justify a new chain
)

func (p Policy) chain() time.Duration { return cmp.Or(p.Chain, min(max(p.Keep, day), 30*day)) }

// Writer adds backups to a store and deletes expired ones. It keeps no state between calls. It is safe for concurrent
// use, but the calls of Write and Prune for one disk must not overlap.
type Writer struct {
	Store      *Store
	Secret     []byte   // at least 32 bytes, from which the signing key is derived
	Recipients []string // public keys of age; each of the private keys can decrypt the backups
	Policy     Policy
	Now        func() time.Time // nil means time.Now
	Stopwatch  func() Stopwatch // such as ReadStopwatch; if nil, only the calendars measure the age of backups

	// Stalled means that backups are failing, so a long time since the last one is no jump of the clock.
	Stalled bool

	// ExpireFrom maps the IDs of disks to a time. Prune and Forget spare their chains that began before it. See Exemption.
	ExpireFrom map[string]time.Time

	// KnownDamage, if not nil, returns what Prove has found in the backups of a disk. The Writer passes over the manifests that are known
	// to be unreadable, and does not take a damaged backup for the last copy of lost data.
	KnownDamage func(diskID string) []Finding

	objectSize, batchSize int // replace the defaults in tests
}

func (w *Writer) now() time.Time {
	if w.Now != nil {
		return w.Now().Round(0).UTC()
	}
	return time.Now().Round(0).UTC()
}

// Source is a snapshot to back up.
type Source struct {
	DiskID   string   // 1 to 64 letters, digits and '-'
	Contents string   // the ID in the header of the snapshot's stream
	With     []string // names of the other disks whose snapshots of the same moment are backed up

	Settings *api.RestoredDisk // of the disk, for Store.DiskSettings; may be nil

	Unreadable bool   // the snapshot may have unreadable blocks, as in stream.Loss
	AfterLoss  bool   // as in Backup
	Previous   string // Contents of a backup that the store must have from an earlier call; may be empty

	// Unsound lists the chains in which damage has been found. Write does not continue them, even if one already holds the snapshot.
	Unsound []uint64

	// Damaged, if not nil, is told of damage to the earlier backups, before the new one begins. Write fails
	// if it returns an error, so that the damage is never passed over in silence.
	Damaged func(problem string) error

	// HasBase reports whether Send can write the changes since the snapshot with the given contents ID.
	HasBase func(contents string) bool
	// Send writes the stream of the snapshot, from a disk offset or somewhat before it. The argument since is empty, or
	// an ID that HasBase has accepted. Send must return when ctx ends or a write fails.
	Send func(ctx context.Context, since string, from uint64, to io.Writer) error
}

// list returns the writer's own backups of a disk. Most of them lack the field With, and their manifests have not been read.
func (w *Writer) list(ctx context.Context, diskID string) (*Catalog, error) {
	var findings []Finding
	if w.KnownDamage != nil {
		findings = w.KnownDamage(diskID)
	}
	var mu sync.Mutex
	var passed []uint64
	c, err := w.listPassing(ctx, diskID, func(key string, _ error) bool {
		mu.Lock()
		defer mu.Unlock()
		_, sequence := nameOfManifest(key)
		passed = append(passed, sequence)
		return isUnreadable(findings, key) // otherwise the listing fails
	})
	if err == nil {
		c.findings, c.unreadable = findings, passed
	}
	return c, err
}

// listPassing is like list, but leaves it to pass which unreadable manifests are no error. See listDigested.
func (w *Writer) listPassing(ctx context.Context, diskID string, pass func(key string, err error) bool) (*Catalog, error) {
	if len(w.Secret) < minSecret || !validID.MatchString(diskID) {
		return nil, fmt.Errorf("a backup needs a secret of %d bytes and a valid disk ID, but has %d bytes and %q", minSecret, len(w.Secret), diskID)
	}
	return w.Store.listDigested(ctx, OriginOf(w.Secret), diskID, pass)
}

// Write backs up a snapshot, incrementally if it can. The backup is durable on return. If Write fails or the process
// is killed, the next call for the same snapshot resumes at the last checkpoint, on any machine, and a call for
// another snapshot deletes what was left. If the snapshot is already the newest backup, Write only returns that backup.
func (w *Writer) Write(ctx context.Context, src Source) (Backup, error) {
	recipients, err := parseRecipients(w.Recipients)
	if err != nil {
		return Backup{}, err
	}
	catalog, err := w.list(ctx, src.DiskID)
	if d, ok := w.Store.backend.(directory); ok && err == nil {
		err = d.change(ctx, d.checkMark) // below a share that is not mounted, all backups would seem to have disappeared
	}
	if err != nil {
		return Backup{}, err
	}
	m, err := w.plan(ctx, catalog, src)
	if err != nil || m.ID != "" {
		return m.Backup, err
	}
	if m.Settings, err = sealDiskSettings(src.Settings, recipients); err != nil {
		return Backup{}, err
	}
	u := &upload{Writer: w, m: m, key: signingKey(w.Secret), recipients: recipients, unreadable: src.Unreadable, earlier: catalog.Backups}
	if m.Parent != "" {
		u.lost = catalog.Backups[catalog.byID[m.Parent]].loss().Bytes
	}
	if err := u.resume(ctx); err != nil {
		return Backup{}, err
	}
	if err := u.send(ctx, src); err != nil {
		return Backup{}, err
	}
	return u.finish(ctx)
}

// plan returns the existing backup of the snapshot, or else describes the next backup, which has no ID yet.
func (w *Writer) plan(ctx context.Context, c *Catalog, src Source) (manifest, error) {
	b := Backup{Origin: OriginOf(w.Secret), DiskID: src.DiskID, Contents: src.Contents, With: src.With[:min(len(src.With), maxWith)],
		Sequence: 1, AfterLoss: src.AfterLoss, Recipients: fingerprintOf(w.Recipients)}
	b.Exemption = w.exemption(c, src.DiskID, src.Previous == "")
	if n := len(c.Backups); n > 0 {
		b.Sequence = c.Backups[n-1].Sequence + 1
	}
	for _, sequence := range c.unreadable {
		b.Sequence = max(b.Sequence, sequence+1)
	}
	for _, x := range c.Undescribed {
		b.Sequence = max(b.Sequence, x.Sequence+1)
	}
	base, usable := w.baseOf(c.Backups, src)
	complete, present, err := w.checkLast(ctx, c, src)
	if err != nil {
		return manifest{}, err
	}
	switch usable = usable && complete; {
	case usable && base.Contents == src.Contents:
		return manifest{Backup: base}, nil
	case usable:
		b.Chain, b.Parent, b.Since, b.LockedUntil = base.Chain, base.ID, base.Contents, base.LockedUntil
	default:
		b.Chain, b.LockedUntil, present = b.Sequence, w.now().Add(w.Policy.chain()+w.Policy.Keep).Truncate(time.Second), ""
	}
	if !w.Policy.Lock {
		b.LockedUntil = time.Time{}
	}
	b.Attempt = b.attempt()
	return manifest{Backup: b, Present: present}, nil
}

// baseOf returns the last backup if it already holds the snapshot. Otherwise it returns the newest backup of the last
// chain on which an increment can build. It returns false if a new chain must begin.
func (w *Writer) baseOf(all []Backup, src Source) (Backup, bool) {
	if len(all) == 0 {
		return Backup{}, false
	}
	last := all[len(all)-1]
	switch {
	case last.Broken || last.Recipients != fingerprintOf(w.Recipients) || w.Policy.Lock && last.LockedUntil.IsZero(),
		slices.Contains(src.Unsound, last.Chain):
		return Backup{}, false
	case last.Contents == src.Contents:
		return last, true
	}
	chain := only(all, func(b Backup) bool { return b.Chain == last.Chain })
	changes := uint64(0)
	for _, b := range chain[1:] {
		changes += b.Bytes
	}
	age := max(w.now().Sub(chain[0].Written), w.ages(chain)[0]) // its date may be in the future
	if len(chain) >= maxChainLength || changes > max(chain[0].Bytes, smallChanges) || age >= w.Policy.chain() {
		return Backup{}, false
	}
	for _, b := range slices.Backward(chain) {
		if b.Contents != src.Contents && w.lockSuffices(b.LockedUntil) && b.canBase(src) && src.HasBase(b.Contents) {
			return b, true
		}
	}
	return Backup{}, false
}

// lockSuffices reports whether files with this lock can be part of a backup that is made now.
func (w *Writer) lockSuffices(until time.Time) bool {
	return !w.Policy.Lock || until.After(w.now().Add(w.Policy.Keep))
}

// resume adopts the batches that earlier attempts at the same backup have completed. It deletes all other files with
// the backup's sequence number, which failed attempts have left.
func (u *upload) resume(ctx context.Context) error {
	found, err := u.Store.checkpoints(ctx, u.m.Backup)
	if IsArchived(err) { // the attempt begins again
		found = nil
	} else if err != nil {
		return err
	}
	keep := map[string]bool{} // keys of indexes, and directories of batches
	for _, c := range found {
		if c.From != u.at || u.at > 0 && !c.lockedUntil.Equal(u.m.LockedUntil) ||
			!u.lockSuffices(c.lockedUntil) || c.lockedUntil.IsZero() == u.Policy.Lock {
			continue
		}
		x, err := u.Store.openIndex(ctx, u.m.Backup, c.part, c.to)
		if isDamage(err) {
			continue
		} else if err != nil {
			return err
		}
		if x.Lost != nil {
			u.lost += *x.Lost
		} else if u.unreadable { // the batch may mark blocks as lost that nobody has counted
			continue
		}
		u.m.Indexes, u.m.LockedUntil, u.at = append(u.m.Indexes, c.part), c.lockedUntil, c.to
		keep[u.m.indexKey(c.SHA256)], keep[x.prefix()] = true, true
	}
	if err := u.checkNotOvertaken(ctx); err != nil {
		return err
	}
	_, err = u.Store.removeAll(ctx, u.m.prefixIn(dataTree), func(v version) (bool, error) { return !keep[v.key] && !keep[path.Dir(v.key)+"/"], nil })
	if api.IsKind(err, api.Forbidden) { // a store that forbids deletion can still receive backups
		return nil
	}
	return err
}

// checkNotOvertaken returns an error if another writer has completed a backup of the disk since this one was planned.
// That happens if a node stalls, and another node continues its work. The stalled node must then neither delete the files
// with its sequence number, nor add an older snapshot as the newest backup.
func (u *upload) checkNotOvertaken(ctx context.Context) error {
	c, err := u.Store.List(ctx, Filter{Origin: u.m.Origin, DiskID: u.m.DiskID, firstKey: u.m.prefixIn(manifestsTree)})
	if err != nil || len(c.Backups) == 0 {
		return err
	}
	return refuse(api.Unavailable, "wait for the next attempt", "another node has completed backup %s in the meantime", c.Backups[0])
}

// checkpoint summarizes an index that an earlier attempt has written.
type checkpoint struct {
	part
	to          uint64
	lockedUntil time.Time
}

// checkpoints returns the intact indexes in the directory of a backup, ordered by offset.
func (s *Store) checkpoints(ctx context.Context, b Backup) ([]checkpoint, error) {
	var found []checkpoint
	seen, prefix := map[string]bool{}, b.indexKey("")
	err := s.scan(ctx, prefix, func(v version) error {
		sum := strings.TrimPrefix(v.key, prefix)
		if seen[sum] || !isHex(sum, 64) || v.size <= 0 || v.size > maxIndex {
			return nil
		}
		data, err := s.get(ctx, v, sum)
		if err != nil && err != errGone && err != errMismatch {
			return err
		}
		if x, err := parseIndex(b, data); err == nil {
			found, seen[sum] = append(found, checkpoint{x.asPart(sum), x.To, x.LockedUntil}), true
		}
		return nil
	})
	slices.SortFunc(found, func(a, b checkpoint) int {
		return cmp.Or(cmp.Compare(a.From, b.From), b.lockedUntil.Compare(a.lockedUntil))
	})
	return found, err
}

// send runs the source and uploads its stream.
func (u *upload) send(ctx context.Context, src Source) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { r.CloseWithError(context.Cause(ctx)) })()
	sent := make(chan struct{})
	since, from := u.m.Since, u.at
	go func() {
		defer close(sent)
		if err := src.Send(ctx, since, from, w); err != nil {
			cancel(err)
		}
		w.Close()
	}()
	s, err := stream.NewReader(r)
	if err == nil {
		err = u.run(ctx, cancel, s)
	}
	if err == nil { // wait until the source has finished
		_, err = io.Copy(io.Discard, r)
	}
	if err != nil {
		cancel(err)
	}
	r.Close()
	<-sent
	return context.Cause(ctx) // the first failure, of which the others are consequences
}

// finish writes the manifest.
func (u *upload) finish(ctx context.Context) (_ Backup, err error) {
	m := u.m
	m.Written, m.Stopwatch = u.now(), u.stopwatch()
	m.Loss.Bytes = min(u.lost, m.Size)
	for _, p := range m.Indexes {
		m.Bytes += p.Bytes
	}
	if len(m.Indexes) <= maxIndexes/2 { // otherwise the manifest has no room for it
		if m.Earlier, err = digestOf(u.earlier, m.Backup); err != nil {
			return Backup{}, err
		}
	}
	stored := m
	stored.Origin = ""
	data, err := sign(u.key, kindManifest, stored)
	if err != nil {
		return Backup{}, err
	}
	m.ID = shortHash(data)
	if _, err := parseManifest(m.manifestKey(), data); err != nil {
		return Backup{}, fmt.Errorf("the manifest of %s@%s would be unreadable: %w", m.Disk, m.Snapshot, err)
	}
	// Files can disappear during a long backup, for example if a node that has lost its quorum starts the same backup.
	if err := u.Store.checkIndexes(ctx, &m); err != nil {
		return Backup{}, err
	}
	if err := u.checkNotOvertaken(ctx); err != nil {
		return Backup{}, err
	}
	if err := u.Store.put(ctx, m.manifestKey(), hash(data), data, m.LockedUntil); err != nil {
		return Backup{}, err
	}
	return m.Backup, nil
}
