package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// StoredDisk is a disk of which a store has backups, judging by the names of its files.
type StoredDisk struct {
	Origin, DiskID string
	Backups        int // the number of manifests, including damaged and forged ones

	newest string // the key of the last manifest
}

// maxStoredDisks limits the memory of Disks.
const maxStoredDisks = 1 << 18

// Disks lists the disks that have backups, ordered by origin and ID. The argument is an origin, its first digits, or empty.
// Disks reads no file, takes one request for each 1,000 backups, and works with any number of them.
func (s *Store) Disks(ctx context.Context, origin string) (all []StoredDisk, _ error) {
	err := s.manifestNames(ctx, origin, func(key string) error {
		parts := strings.Split(key, "/")
		if n := len(all); n == 0 || all[n-1].Origin != parts[1] || all[n-1].DiskID != parts[2] {
			all = append(all, StoredDisk{Origin: parts[1], DiskID: parts[2]})
		}
		if len(all) > maxStoredDisks {
			return refuse(api.Invalid, "select some with --origin", "%s has backups of too many disks to list", s.url)
		}
		d := &all[len(all)-1]
		d.Backups, d.newest = d.Backups+1, key
		return nil
	})
	return all, err
}

// manifestNames calls each once with the key of each manifest of an origin, in ascending order.
func (s *Store) manifestNames(ctx context.Context, origin string, each func(key string) error) error {
	if len(origin) > 32 || !isHex(origin, len(origin)) {
		return refuse(api.Invalid, "`petal backup list STORE --origin all` shows the origins", "%q is not an origin", origin)
	}
	last := ""
	return s.scan(ctx, manifestsTree+origin, func(v version) error {
		if v.size < 0 || v.key <= last || !manifestKey.MatchString(v.key) {
			return nil
		}
		last = v.key
		return each(v.key)
	})
}

// CheckCopy checks that a store has the backups of an origin that it should have. It returns a description of the first thing
// that it lacks, or "". The map gives, by disk ID, the Contents of a snapshot of which the store must have a backup.
//
// CheckCopy looks for all files of each disk's newest backup, but does not read their data. Unless original is nil, it also
// looks for every manifest of that store, which may change meanwhile.
func (s *Store) CheckCopy(ctx context.Context, original *Store, origin string, reached map[string]string) (lacks string, _ error) {
	disks, err := s.Disks(ctx, origin)
	if err != nil {
		return "", err
	}
	newest := make([]Backup, len(disks))
	err = forAll(ctx, disks, func(ctx context.Context, i int) error {
		c, err := s.List(ctx, Filter{Origin: origin, DiskID: disks[i].DiskID, firstKey: disks[i].newest})
		if err == nil {
			err = c.checkNewest()
		}
		if err != nil || len(c.Backups) == 0 {
			return err
		}
		newest[i] = c.Backups[0]
		return s.checkPresent(ctx, newest[i:i+1])
	})
	if damage, ok := errors.AsType[*Damage](err); ok {
		return fmt.Sprintf("files of backup %s", damage.Backup), nil
	} else if err != nil {
		return "", err
	}
	left := maps.Clone(reached)
	for _, b := range newest {
		contents, wanted := left[b.DiskID]
		if wanted && b.Contents != contents { // a backup may have arrived that its plan has not recorded yet
			c, err := s.List(ctx, Filter{Origin: origin, DiskID: b.DiskID})
			if err != nil {
				return "", err
			}
			if !slices.ContainsFunc(c.Backups, func(x Backup) bool { return x.Contents == contents }) {
				continue
			}
		}
		delete(left, b.DiskID)
	}
	if len(left) > 0 {
		return "the newest backups of " + phrase.Count(len(left), "disk"), nil
	}
	if original == nil {
		return "", nil
	}
	return s.firstLacking(ctx, original, origin)
}

// firstLacking describes the first manifest that original has and s lacks. It compares the two listings as they arrive.
func (s *Store) firstLacking(ctx context.Context, original *Store, origin string) (lacks string, _ error) {
	var failed error
	next, stop := iter.Pull(func(yield func(string) bool) {
		failed = s.manifestNames(ctx, origin, func(key string) error {
			if !yield(key) {
				return errEnough
			}
			return nil
		})
	})
	defer stop()
	own, more := next()
	err := original.manifestNames(ctx, origin, func(key string) error {
		for more && own < key {
			own, more = next()
		}
		if own == key || failed != nil {
			return failed
		}
		// Two addresses may lead to one store, in which the backup has been added or deleted between the listings.
		if copied, err := s.has(ctx, key); err != nil || copied {
			return err
		}
		if kept, err := original.has(ctx, key); err != nil || !kept {
			return err
		}
		lacks = "the file " + key
		return errEnough
	})
	return lacks, err
}

// has reports whether the store lists a file.
func (s *Store) has(ctx context.Context, key string) (found bool, _ error) {
	err := s.scan(ctx, key, func(v version) error {
		found = found || v.key == key && v.size >= 0
		return nil
	})
	return found, err
}
