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
	if err := c.CheckDescribed(diskID); err != nil { // so may these
		return total, err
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

// Exemption records which backups of a disk are from before Writer.ExpireFrom. The first backup after that time decides it, and the
// later ones repeat it. A wrong date thus neither keeps the later backups forever, nor lets the earlier ones expire.
type Exemption struct {
	Before  int64  `json:"before"`  // ExpireFrom in Unix milliseconds; it only identifies the decision
	Through uint64 `json:"through"` // the sequence number of the last such backup, or 0
}

// exemption returns the Exemption for the next backup of a disk. first means that the plan has made no backup of the disk yet.
func (w *Writer) exemption(c *Catalog, diskID string, first bool) Exemption {
	from := w.ExpireFrom[diskID]
	if from.IsZero() {
		return Exemption{}
	}
	x := Exemption{Before: from.UnixMilli()}
	if at := slices.IndexFunc(c.Backups, func(b Backup) bool { return b.Exemption.Before == x.Before }); at >= 0 {
		return c.Backups[at].Exemption
	}
	next := w.now()
	for _, b := range slices.Backward(c.Backups) { // petal 0.4 may have made backups since that time
		if first || b.Written.Before(from) || b.Written.Sub(next) > clockSlack {
			x.Through = b.Sequence
			break
		}
		next = b.Written
	}
	for _, b := range c.Undescribed {
		if first || b.Stored.Before(from) {
			x.Through = max(x.Through, b.Sequence)
		}
	}
	for _, sequence := range c.unreadable { // their dates are unknown
		x.Through = max(x.Through, sequence)
	}
	return x
}

// exempt returns the backups that were written before ExpireFrom. The catalog must hold only one disk.
func (w *Writer) exempt(c *Catalog) []Backup {
	if len(c.Backups) == 0 {
		return nil
	}
	through := w.exemption(c, c.Backups[0].DiskID, false).Through
	return only(c.Backups, func(b Backup) bool { return b.Sequence <= through })
}
