package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// Filter selects backups. Its zero value selects all.
type Filter struct {
	Origin string    // an origin, or its first digits
	DiskID string    // requires a complete Origin
	Before time.Time // selects the backups from before this time, by the clocks of both the store and the node

	firstKey string // selects the manifests whose keys are not less than this
}

func (f Filter) prefix() string {
	if f.DiskID == "" {
		return manifestsTree + f.Origin
	}
	return manifestsTree + f.Origin + "/" + f.DiskID + "/"
}

func (f Filter) selects(v version) bool {
	return v.size >= 0 && v.key >= f.firstKey && manifestKey.MatchString(v.key) && (f.Before.IsZero() || v.stored.Before(f.Before))
}

// Catalog is the list of the backups in a store.
type Catalog struct {
	Backups []Backup // ordered by origin and disk ID, and then from oldest to newest

	// Ignored maps the keys of damaged, unreadable or forged manifests to the reason. It has at most 100 entries.
	Ignored map[string]string
	// Undescribed has the backups of which only the name of an archived manifest is known. It is ordered like Backups.
	Undescribed []Backup

	partial  bool  // ListDisk has left out the other disks
	names    Names // see UseNames
	byID     map[string]int
	present  map[string]string // the field Present of the manifests that listDigested has read, by ID
	findings []Finding         // of the disk, if a Writer has listed it
	// unreadable has the sequence numbers of the manifests that a Writer has passed over. They may become readable again, so their files must stay.
	unreadable []uint64
}

const (
	maxIgnored = 100
	maxCatalog = 64 << 20 // estimated bytes of memory, enough for about 65,000 backups

	unreadableManifest = "the file cannot be read" // begins a reason in Catalog.Ignored
)

// List reads the manifests of a store. It needs no private key.
func (s *Store) List(ctx context.Context, f Filter) (*Catalog, error) {
	if len(f.Origin) > 32 || !isHex(f.Origin, len(f.Origin)) {
		return nil, refuse(api.Invalid, "`petal backup list STORE --origin all` shows the origins", "%q is not an origin", f.Origin)
	}
	l := newListing()
	err := s.scanParallel(ctx, f.prefix(), func(v version) (bool, error) { return f.selects(v), nil }, func(ctx context.Context, v version) error {
		read := func() error { _, err := l.read(ctx, s.forIsolate(), v); return err }
		alone, err := isolate(ctx, read, func() error { return s.readOther(ctx, f, v.key) })
		if alone {
			return l.add(v, nil, fmt.Errorf("%s: %w", unreadableManifest, err))
		}
		return err
	})
	if err == nil {
		err = l.describeArchived(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	c := l.catalog()
	if !f.Before.IsZero() {
		c = newCatalog(writtenBefore(c.Backups, f.Before), c.Ignored, c.Undescribed...)
	}
	return c, nil
}

// readOther returns nil if it can read one of the first few manifests of a filter, other than the given one, and otherwise errEnough.
func (s *Store) readOther(ctx context.Context, f Filter, key string) error {
	return s.readAny(ctx, f.prefix(), func(v version) bool { return v.key != key && f.selects(v) && v.size <= maxManifest })
}

// readAny returns nil if it can read one of the first few files that pick selects below a prefix, and otherwise errEnough.
func (s *Store) readAny(ctx context.Context, prefix string, pick func(version) bool) error {
	result, tries := errEnough, 0
	err := s.scan(ctx, prefix, func(v version) error {
		if !pick(v) {
			return nil
		}
		if _, err := s.forIsolate().get(ctx, v, ""); err == nil {
			result = nil
		}
		if tries++; result == nil || tries == parallel {
			return errEnough
		}
		return nil
	})
	return cmp.Or(err, result)
}

// listing collects manifests concurrently.
type listing struct {
	mu       sync.Mutex
	found    map[string]Backup // by key
	ignored  map[string]string
	archived map[string]version // by key; the oldest such version
	memory   int
}

func newListing() *listing {
	return &listing{found: map[string]Backup{}, ignored: map[string]string{}, archived: map[string]version{}}
}

func (l *listing) catalog() *Catalog {
	return newCatalog(slices.Collect(maps.Values(l.found)), l.ignored, l.undescribed()...)
}

// read reads and records one version of a manifest. It returns nil if that is invalid, archived or gone.
func (l *listing) read(ctx context.Context, s *Store, v version) (*manifest, error) {
	if v.size > maxManifest {
		return nil, l.add(v, nil, errMismatch)
	}
	data, err := s.get(ctx, v, manifestKey.FindStringSubmatch(v.key)[2])
	if err == errGone { // it was pruned after the listing
		return nil, nil
	} else if IsArchived(err) {
		return nil, l.add(v, nil, err)
	} else if err != nil && err != errMismatch {
		return nil, err
	}
	m, err := parseManifest(v.key, data)
	return m, l.add(v, m, err)
}

// add records one version of a manifest, or the reason why it is invalid or archived.
func (l *listing) add(v version, m *manifest, invalid error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch known, ok := l.found[v.key]; {
	case IsArchived(invalid):
		if other, seen := l.archived[v.key]; !seen || v.stored.Before(other.stored) {
			l.archived[v.key] = v
			l.memory += 512
		}
	case invalid != nil:
		if !ok && len(l.ignored) < maxIgnored {
			l.ignored[v.key] = invalid.Error()
		}
	case ok && !v.stored.Before(known.Stored):
	default:
		m.Stored = v.stored
		l.found[v.key] = m.Backup
		delete(l.ignored, v.key)
		if !ok {
			l.memory += 1024 + 16*len(m.With) + len(strings.Join(m.With, ""))
		}
	}
	if l.memory > maxCatalog {
		return refuse(api.Invalid, "name a disk, or select some with --origin or --before", "the store has more than %s backups, too many to list",
			phrase.Number(len(l.found)-1))
	}
	return nil
}

func newCatalog(all []Backup, ignored map[string]string, undescribed ...Backup) *Catalog {
	slices.SortFunc(all, func(a, b Backup) int {
		return cmp.Or(cmp.Compare(a.Origin, b.Origin), cmp.Compare(a.DiskID, b.DiskID), cmp.Compare(a.Sequence, b.Sequence),
			a.Written.Compare(b.Written), cmp.Compare(a.ID, b.ID))
	})
	c := &Catalog{Backups: all, Ignored: ignored, Undescribed: undescribed, byID: map[string]int{}}
	archived := map[string]bool{}
	for _, b := range undescribed {
		archived[b.ID] = true
	}
	for i, b := range all {
		if archived[b.Parent] {
			all[i].Archived = true
		} else if b.Parent != "" {
			parent, ok := c.byID[b.Parent]
			all[i].Archived = b.Archived || ok && all[parent].Archived
			all[i].Broken = !ok || all[parent].Broken || !b.follows(all[parent])
			if b.Loss == nil && ok && all[parent].HasLoss() { // a node of petal 0.3 has continued the chain
				all[i].Loss = all[parent].Loss
			}
		}
		c.byID[b.ID] = i
	}
	return c
}

func (b Backup) follows(parent Backup) bool {
	return b.Origin == parent.Origin && b.DiskID == parent.DiskID && b.Chain == parent.Chain && b.Since == parent.Contents &&
		b.Sequence > parent.Sequence
}

// Chain returns the backups that are needed to restore b, from the full backup up to b. The error is a *Damage,
// unless b is Archived.
func (c *Catalog) Chain(b Backup) ([]Backup, error) {
	if i, ok := c.byID[b.ID]; !ok || c.Backups[i].Broken {
		return nil, &Damage{b, b.manifestKey(), "the manifest of an earlier backup of its chain is missing or damaged"}
	} else if c.Backups[i].Archived {
		return nil, b.NeedsArchive()
	}
	return c.Lineage(b), nil
}

// Lineage is like Chain, but begins after the last missing manifest if b is Broken.
func (c *Catalog) Lineage(b Backup) []Backup {
	chain := []Backup{b}
	for b, ok := c.parentOf(b); ok; b, ok = c.parentOf(b) {
		chain = append(chain, b)
	}
	slices.Reverse(chain)
	return chain
}

func (c *Catalog) parentOf(b Backup) (Backup, bool) {
	i, ok := c.byID[b.Parent]
	if !ok {
		return Backup{}, false
	}
	return c.Backups[i], b.follows(c.Backups[i])
}

// Of returns all backups of the disks that have the given ID, or have or have had the given name, including the backups
// under their other names. It returns all backups if disk is empty.
func (c *Catalog) Of(disk string) []Backup {
	ids := map[string]bool{disk: true, c.names[disk]: true}
	for _, b := range c.Backups {
		ids[b.DiskID] = ids[b.DiskID] || b.Disk == disk
	}
	return only(c.Backups, func(b Backup) bool { return disk == "" || ids[b.DiskID] })
}

func only(list []Backup, keep func(Backup) bool) []Backup {
	return slices.DeleteFunc(slices.Clone(list), func(b Backup) bool { return !keep(b) })
}

// MissingWith returns the disks that were to be backed up together with b, but have no backup of the same moment.
func (c *Catalog) MissingWith(b Backup) []string {
	cut := only(c.Backups, func(x Backup) bool { return x.Origin == b.Origin && x.Cut == b.Cut && !x.Broken })
	others := map[string]bool{}
	for _, x := range cut {
		others[x.DiskID] = true
	}
	if delete(others, b.DiskID); len(others) >= len(b.With) { // a disk may have been renamed between the backups of the cut
		return nil
	}
	return slices.DeleteFunc(slices.Clone(b.With), func(disk string) bool {
		return slices.ContainsFunc(cut, func(x Backup) bool { return x.Disk == disk })
	})
}
