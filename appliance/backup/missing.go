package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"petal/appliance/api"
)

// Files can disappear from a store, for example by a lifecycle rule. Each backup looks for missing files in the last chain
// and in one earlier chain, so the cost does not grow with the time for which backups are kept.

// checkLast reports whether the last chain still has all its files, without which an increment is worthless. It passes
// any damage to src.Damaged.
func (w *Writer) checkLast(ctx context.Context, c *Catalog, src Source) (complete bool, err error) {
	var problem string
	if n := len(c.Backups); n > 0 {
		if problem, err = w.findDamage(ctx, c, c.Backups[n-1].Chain); err != nil {
			return false, err
		}
	}
	complete = problem == ""
	if complete && src.Previous != "" && !slices.ContainsFunc(c.Backups, func(b Backup) bool { return b.Contents == src.Previous }) {
		problem = "the previous backup has disappeared, and earlier ones may have too"
	}
	return complete, src.report(problem)
}

// checkEarlier checks one of the chains before that of the last backup. They take turns from the newest to the oldest,
// except for those that have been reported. The results are Checked and Damaged for the next backup.
func (w *Writer) checkEarlier(ctx context.Context, c *Catalog, last Backup, src Source) (checked uint64, damaged []uint64, _ error) {
	var chains []uint64
	for _, b := range c.Backups {
		if slices.Contains(last.Damaged, b.Chain) {
			damaged = append(damaged, b.Chain)
		} else if b.Chain != last.Chain {
			chains = append(chains, b.Chain)
		}
	}
	if damaged = slices.Compact(damaged); len(chains) == 0 {
		return 0, damaged, nil
	}
	before, _ := slices.BinarySearch(chains, last.Checked)
	checked = chains[(before+len(chains)-1)%len(chains)]
	problem, err := w.findDamage(ctx, c, checked)
	if problem != "" {
		damaged = append(damaged, checked)
	} else if err != nil && src.Unchecked != nil && ctx.Err() == nil {
		src.Unchecked(err)
	}
	return checked, damaged, src.report(problem)
}

// findDamage describes a backup of a chain that lacks a file. It returns "" if there is none.
func (w *Writer) findDamage(ctx context.Context, c *Catalog, chain uint64) (problem string, err error) {
	list := only(c.Backups, func(b Backup) bool { return b.Chain == chain })
	if at := slices.IndexFunc(list, func(b Backup) bool { return b.Broken }); at >= 0 {
		_, err = c.Chain(list[at])
	} else {
		err = w.Store.checkPresent(ctx, list)
	}
	if damage, ok := errors.AsType[*Damage](err); ok {
		return fmt.Sprintf("backup %s and the backups that build on it cannot be restored (%s)", damage.Backup, api.OneLine(damage.What)), nil
	}
	return "", err
}

func (src Source) report(problem string) error {
	if problem == "" || src.Damaged == nil {
		return nil
	}
	return src.Damaged(problem)
}
