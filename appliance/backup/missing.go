package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	gohash "hash"
	"slices"
	"strings"

	"petal/appliance/api"
)

// Files can disappear from a store, for example by a lifecycle rule, and an increment on such a chain is worthless. To read
// every index of the chain for each increment would be expensive. A manifest therefore records a fingerprint of the listing of
// the chain's earlier backups, taken when these were known to be complete. While that stays the same, they still are.

// checkLast reports whether the last chain still has all its files, and returns its fingerprint. It passes any damage to src.Damaged.
// A chain whose check needs an archived file counts as incomplete, but not as damaged.
func (w *Writer) checkLast(ctx context.Context, c *Catalog, src Source) (complete bool, present string, err error) {
	if c.checkNewest() != nil {
		return false, "", nil
	}
	var problem string
	if n := len(c.Backups); n > 0 && !slices.Contains(src.Unsound, c.Backups[n-1].Chain) { // such damage has been reported
		present, err = w.Store.checkLastChain(ctx, c)
	}
	if damage, ok := errors.AsType[*Damage](err); ok {
		fate := "cannot be restored whole, and the backups that build on it may need the same data"
		if harmless(err) != nil {
			fate = "lacks a file, but has all its data"
		} else if damage.Backup.Broken {
			fate = "and the backups that build on it may be incomplete"
		}
		problem = fmt.Sprintf("backup %s %s (%s)", damage.Backup, fate, api.OneLine(damage.What))
	} else if IsArchived(err) {
		return false, "", nil
	} else if err != nil {
		return false, "", err
	}
	complete = problem == ""
	if complete && src.Previous != "" && !slices.ContainsFunc(c.Backups, func(b Backup) bool { return b.Contents == src.Previous }) {
		problem = "the previous backup has disappeared, and earlier ones may have too"
	}
	if problem == "" || src.Damaged == nil {
		return complete, present, nil
	}
	return complete, present, src.Damaged(problem)
}

// checkLastChain returns the fingerprint of the last chain of a disk, or a *Damage if the chain lacks a file.
func (s *Store) checkLastChain(ctx context.Context, c *Catalog) (string, error) {
	last := c.Backups[len(c.Backups)-1]
	chain := only(c.Backups, func(b Backup) bool { return b.Chain == last.Chain })
	if at := slices.IndexFunc(chain, func(b Backup) bool { return b.Broken }); at >= 0 {
		_, err := c.Chain(chain[at])
		return "", err
	}
	sums, err := s.fingerprints(ctx, chain)
	if err != nil {
		return "", err
	}
	if n := len(chain) - 1; c.present[last.ID] == shortHash([]byte(strings.Join(sums[:n], ""))) {
		chain = chain[n:]
	}
	return shortHash([]byte(strings.Join(sums, ""))), s.checkPresent(ctx, chain)
}

// fingerprints returns, for each backup of a chain, a hash of the names, sizes and times of its files.
func (s *Store) fingerprints(ctx context.Context, chain []Backup) (sums []string, _ error) {
	first, last := chain[0], chain[len(chain)-1]
	disk := dataTree + last.Origin + "/" + last.DiskID + "/"
	hashes := map[string]gohash.Hash{} // by the name of the backup's directory
	for _, b := range chain {
		hashes[b.directory()] = sha256.New()
	}
	for _, digits := range prefixesOf(first.Sequence, last.Sequence) {
		err := s.scan(ctx, disk+digits, func(v version) error {
			if sequence, ok := sequenceOf(strings.TrimPrefix(v.key, disk)); ok && sequence > last.Sequence {
				return errEnough
			}
			if h := hashes[v.key[:min(len(v.key), len(last.directory()))]]; h != nil {
				fmt.Fprintf(h, "%q %q %d %d\n", v.key, v.id, v.size, v.stored.UnixNano())
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	for _, b := range chain {
		sums = append(sums, fmt.Sprintf("%s %d %x\n", b.ID, b.Stored.UnixNano(), hashes[b.directory()].Sum(nil)))
	}
	return sums, nil
}

// prefixesOf returns one or two prefixes, with one of which each of the ten-digit numbers from first to last begins. They are as
// long as possible, so that a listing includes few files of earlier chains.
func prefixesOf(first, last uint64) []string {
	digits := 10
	for ; last-first > 1; digits-- {
		first, last = first/10, last/10
	}
	return slices.Compact([]string{fmt.Sprintf("%010d", first)[10-digits:], fmt.Sprintf("%010d", last)[10-digits:]})
}
