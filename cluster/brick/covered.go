package brick

import (
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/pmap"
	"petal/placement"
)

// Over describes a descendant of the epoch that Covered examines. Reads reach the examined epoch through such
// descendants.
type Over struct {
	Epoch, Parent placement.Epoch
	Read          bool // a disk or snapshot reads at this epoch; otherwise it is read only through its children
}

// Covered finds the covered blocks of the epoch from.Node. A block is covered if every disk and snapshot that
// could read it has overwritten or zeroed it in a younger epoch. The list "over" holds all epochs through
// which these disks and snapshots read from.Node, youngest first. Covered calls f for each chunk from
// from.Chunk to last that has covered blocks, in order, until f returns false.
//
// If "others" is true, Covered instead reports the blocks that are not covered. It then reports only chunks for which
// the youngest epoch already has an extent or a shard. Copying the uncovered blocks of such a chunk to the youngest
// epoch would free the chunk's extent in the examined epoch.
//
// Covered uses only the map and ignores pending records, so a block that it reports is still covered after a
// crash. Missing blocks cover nothing, because they may turn out never to have been written. The running time
// is proportional to the data in the youngest epoch and those of its ancestors that are in "over". Covered
// may wait for the drive.
func (b *Brick) Covered(from placement.Key, over []Over, last placement.Chunk, others bool, f func(placement.Chunk, placement.Mask) bool) error {
	epochs := make([]placement.Epoch, 0, len(over)+1)
	var path []placement.Epoch // the youngest epoch, followed by its ancestors in over
	for _, o := range over {
		epochs = append(epochs, o.Epoch)
		if len(path) == 0 || over[indexOfEpoch(epochs, path[len(path)-1])].Parent == o.Epoch {
			path = append(path, o.Epoch)
		}
	}
	epochs = append(epochs, from.Node)
	return b.scanEpochs(from, path, last, func(k placement.Key) (more bool, err error) {
		m, err := b.coveredAt(k, epochs, over, others)
		if err != nil || m == 0 {
			return true, err
		}
		var now Sums // some blocks may have been erased by records that are not in the map yet
		err = b.Sums(k, &now)
		if m &= now.Valid | now.Seals.Mask | now.Missing; m == 0 || err != nil {
			return true, err
		}
		return f(k.Chunk, m), nil
	})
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

// scanEpochs calls f, in order, for each chunk from from.Chunk to last that the map has in any of the epochs,
// until f returns false. The keys passed to f have the epoch from.Node.
func (b *Brick) scanEpochs(from placement.Key, epochs []placement.Epoch, last placement.Chunk, f func(placement.Key) (more bool, err error)) error {
	if err := b.pmap.BeginRead(); err != nil {
		return err
	}
	defer b.pmap.EndRead()
	lists, at := make([]*pebble.Iterator, len(epochs)), make([]placement.Chunk, len(epochs))
	arrive := func(i int, ok bool) error {
		if at[i] = pmap.MaxChunk + 1; !ok {
			return lists[i].Error()
		}
		k, err := parseEpochKey(lists[i].Key())
		at[i] = k.Chunk
		return err
	}
	for i, n := range epochs {
		k := placement.Key{Family: from.Family, Node: n, Chunk: from.Chunk}
		o := &pebble.IterOptions{LowerBound: appendEpochKey(nil, k)}
		k.Chunk = min(last, pmap.MaxChunk) + 1
		o.UpperBound = appendEpochKey(nil, k)
		it, err := b.pmap.DB.NewIter(o)
		if err != nil {
			return pmap.WrapError(err)
		}
		defer it.Close()
		lists[i] = it
		if err := arrive(i, it.First()); err != nil {
			return pmap.WrapError(err)
		}
	}
	for {
		if from.Chunk = slices.Min(at); from.Chunk > pmap.MaxChunk {
			return nil
		}
		if more, err := f(from); err != nil || !more {
			return err
		}
		for i, it := range lists {
			if at[i] != from.Chunk {
				continue
			}
			if err := arrive(i, it.Next()); err != nil {
				return pmap.WrapError(err)
			}
		}
	}
}
