package backup

import (
	"context"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// Forget deletes all backups of a disk that no longer exists, including its last chain, and all its abandoned files. It spares the
// chains that began before ExpireFrom. It stops at a manifest that the store still locks. Like Prune, it can be interrupted at any point.
func (w *Writer) Forget(ctx context.Context, diskID string) (total Pruned, _ error) {
	c, err := w.list(ctx, diskID)
	if err != nil {
		return total, err
	}
	if len(c.unreadable) > 0 { // their backups may be exempt
		return total, refuse(api.Unavailable, "`petal backup list STORE` names the files; repair their permissions, or delete them",
			"%s cannot be read", phrase.Count(len(c.unreadable), "manifest"))
	}
	spared := c.sequencesInChains(w.exempt(c))
	remove := func(prefix string, pick func(version) (bool, error)) error {
		result, err := w.Store.removeAll(ctx, prefix, pick)
		total.Locked, total.Bytes = total.Locked+result.Locked, total.Bytes+result.Bytes
		return err
	}
	for _, b := range slices.Backward(only(c.Backups, func(b Backup) bool { return !spared[b.Sequence] })) {
		if err := remove(b.manifestKey(), nil); err != nil || total.Locked > 0 {
			return total, err
		}
		total.Backups++
	}
	for _, tree := range []string{manifestsTree, dataTree} {
		prefix := tree + OriginOf(w.Secret) + "/" + diskID + "/"
		err := remove(prefix, func(v version) (bool, error) {
			sequence, ok := sequenceOf(strings.TrimPrefix(v.key, prefix))
			return ok && !spared[sequence], nil
		})
		if err != nil {
			return total, err
		}
	}
	if d, ok := w.Store.backend.(directory); ok {
		return total, d.removeIfEmpty(ctx, manifestsTree+OriginOf(w.Secret)+"/"+diskID)
	}
	return total, nil
}

// exempt returns the backups that were written before ExpireFrom.
func (w *Writer) exempt(c *Catalog) []Backup {
	return only(c.Backups, func(b Backup) bool { return b.Written.Before(w.ExpireFrom[b.DiskID]) })
}
