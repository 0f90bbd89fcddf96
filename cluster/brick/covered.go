package brick

import (
	"cmp"
	"iter"
	"slices"

	"petal/cluster/brick/pmap"
	"petal/placement"
)

// Over describes a descendant of the epoch that Covered examines. Reads reach the examined epoch through such
// descendants.
type Over struct {
	Epoch, Parent placement.Epoch
	Read          bool // a disk or snapshot reads at this epoch; otherwise it is read only through its children
}

// CoverQuery selects the blocks of an epoch that Covered reports.
type CoverQuery struct {
	Family  placement.Family
	Epoch   placement.Epoch
	Over    []Over // all epochs through which disks and snapshots read Epoch, youngest first; it must not be modified later
	Buckets BucketSet

	// Others selects the blocks that are not covered, in those chunks for which the youngest epoch already has an extent or
	// a shard. Copying these blocks to the youngest epoch would free the chunk's extent in Epoch.
	Others bool
}

// Covered finds the covered blocks of an epoch. A block is covered if every disk and snapshot that could read it has
// overwritten or zeroed it in a younger epoch. Covered yields, in order, each chunk in [from, last] that it has examined.
// The mask is empty if the chunk has no such blocks. An error is yielded last. Covered may wait for the drive.
//
// Covered uses only the map and ignores pending records, so a block that it reports is still covered after a
// crash. Missing blocks cover nothing, because they may turn out never to have been written.
//
// The first pass of a query examines all data in the youngest epoch and in those of its ancestors that are in q.Over. Later
// passes examine only the chunks that were reported or have changed since (see coverage).
func (b *Brick) Covered(q CoverQuery, from, last placement.Chunk) iter.Seq2[Mark, error] {
	b.o.OnScan()
	epochs := make([]placement.Epoch, 0, len(q.Over)+1)
	var path []placement.Epoch // the youngest epoch, followed by its ancestors in q.Over
	for _, o := range q.Over {
		epochs = append(epochs, o.Epoch)
		if len(path) == 0 || q.Over[indexOfEpoch(epochs, path[len(path)-1])].Parent == o.Epoch {
			path = append(path, o.Epoch)
		}
	}
	epochs = append(epochs, q.Epoch)
	return func(yield func(Mark, error) bool) {
		pass := b.coverage.begin(q)
		defer pass.end()
		examine := func(c placement.Chunk) (err error) {
			m := Mark{Bucket: placement.BucketOf(q.Family, c), Key: placement.Key{Family: q.Family, Node: q.Epoch, Chunk: c}}
			if m.Mask, err = b.coveredAt(m.Key, epochs, q.Over, q.Others); err == nil && m.Mask != 0 {
				var now Sums // some blocks may have been erased by records that are not in the map yet
				err = b.Sums(m.Key, &now)
				m.Mask &= now.Valid | now.Seals.Mask | now.Missing
			}
			if err != nil {
				return err
			}
			if pass.examined(c, m.Mask != 0); !yield(m, nil) {
				return errStop
			}
			return nil
		}
		err := pass.run(from, last, examine, func(from placement.Chunk) error {
			return b.scanEpochs(q.Family, &q.Buckets, path, from, last, examine)
		})
		if err != nil && err != errStop {
			yield(Mark{}, err)
		}
	}
}

// coveredAt returns the blocks that Covered reports for one chunk, according to the map. The list "epochs"
// holds the epochs of "over", followed by the examined epoch.
func (b *Brick) coveredAt(k placement.Key, epochs []placement.Epoch, over []Over, others bool) (placement.Mask, error) {
	has, extent := make([]placement.Mask, len(epochs)), false
	err := b.pmap.LookupAlong(k, epochs, func(n placement.Epoch, e *pmap.Entry) bool {
		has[indexOfEpoch(epochs, n)] = e.Valid | e.Sealed | e.Zero
		extent = extent || n == epochs[0] && (e.Kind == pmap.KindExtent || e.Sealed != 0)
		if n == k.Node {
			has[len(over)] = e.Held()
		}
		return true
	})
	above := slices.Repeat([]placement.Mask{placement.Full}, len(epochs)) // for each epoch, the blocks that all its children cover
	for i, o := range over {
		if !o.Read {
			has[i] |= above[i]
		}
		above[indexOfEpoch(epochs, o.Parent)] &= has[i]
	}
	switch {
	case !others:
		return has[len(over)] & above[len(over)], err
	case extent:
		return has[len(over)] &^ above[len(over)], err
	}
	return 0, err
}

// indexOfEpoch returns the position of an epoch in a descending list that contains it. The list has an element
// for each clone of a deleted snapshot, so it can be long.
func indexOfEpoch(epochs []placement.Epoch, epoch placement.Epoch) int {
	i, _ := slices.BinarySearchFunc(epochs, epoch, func(a, b placement.Epoch) int { return cmp.Compare(b, a) })
	return i
}
