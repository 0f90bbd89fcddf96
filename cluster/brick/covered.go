package brick

import (
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"petal/placement"
)

// Over is an epoch node through which an older one is read.
type Over struct {
	Epoch, Parent placement.Epoch
	Read          bool // a disk or a snapshot is at it; else it has others above it
}

// Covered calls f, in order, for each chunk from that of a key to last of which the key's node has
// blocks that are covered: nobody comes to them, since on each way there they were written or zeroed
// again. over are all nodes on these ways, youngest first. f stops it by returning false.
//
// With others it is about the blocks that are not covered, in chunks of which the youngest node has an
// extent or a shard of its own: if they were there, too, the older node's extent would be free.
//
// Only what the map has of the younger nodes counts, so no crash uncovers a block. Blocks that are
// missing there cover nothing, since it may turn out that they were never written. Covered takes time
// by what one of the ways has, and may wait for the disk.
func (b *Brick) Covered(from placement.Key, over []Over, last placement.Chunk, others bool, f func(placement.Chunk, placement.Mask) bool) error {
	epochs := make([]placement.Epoch, 0, len(over)+1)
	var way []placement.Epoch // of the youngest, which has none above it
	for _, o := range over {
		epochs = append(epochs, o.Epoch)
		if len(way) == 0 || over[slices.Index(epochs, way[len(way)-1])].Parent == o.Epoch {
			way = append(way, o.Epoch)
		}
	}
	epochs = append(epochs, from.Node)
	return b.scanEpochs(from, way, last, func(k placement.Key) (more bool, err error) {
		m, err := b.coveredAt(k, epochs, over, others)
		if err != nil || m == 0 {
			return true, err
		}
		var now Sums // some may be erased already, and not yet in the map
		err = b.Sums(k, &now)
		if m &= now.Valid | now.Seals.Mask | now.Missing; m == 0 || err != nil {
			return true, err
		}
		return f(k.Chunk, m), nil
	})
}

// coveredAt returns the blocks of a chunk that are covered at the last of nodes, by the map, or others.
// The other nodes are those of over.
func (b *Brick) coveredAt(k placement.Key, epochs []placement.Epoch, over []Over, others bool) (placement.Mask, error) {
	has, extent := make([]placement.Mask, len(epochs)), false
	err := b.pmap.lookupAlong(k, epochs, func(n placement.Epoch, e *entry) bool {
		has[slices.Index(epochs, n)] = e.Valid | e.Sealed | e.Zero
		extent = extent || n == epochs[0] && (e.Kind == kindExtent || e.Sealed != 0)
		if n == k.Node {
			has[len(over)] = e.held()
		}
		return true
	})
	above := slices.Repeat([]placement.Mask{placement.Full}, len(epochs)) // what all children cover
	for i, o := range over {
		if !o.Read {
			has[i] |= above[i]
		}
		above[slices.Index(epochs, o.Parent)] &= has[i]
	}
	switch {
	case !others:
		return has[len(over)] & above[len(over)], err
	case extent:
		return has[len(over)] &^ above[len(over)], err
	}
	return 0, err
}

// scanEpochs calls f with the key's node for each chunk that the map has at any of some nodes, from the
// key's chunk to last, in order, until f returns false.
func (b *Brick) scanEpochs(from placement.Key, epochs []placement.Epoch, last placement.Chunk, f func(placement.Key) (more bool, err error)) error {
	if err := b.pmap.beginRead(); err != nil {
		return err
	}
	defer b.pmap.endRead()
	lists, at := make([]*pebble.Iterator, len(epochs)), make([]placement.Chunk, len(epochs))
	arrive := func(i int, ok bool) error {
		if at[i] = maxChunk + 1; !ok {
			return lists[i].Error()
		}
		k, err := parseEpochKey(lists[i].Key())
		at[i] = k.Chunk
		return err
	}
	for i, n := range epochs {
		k := placement.Key{Family: from.Family, Node: n, Chunk: from.Chunk}
		o := &pebble.IterOptions{LowerBound: appendEpochKey(nil, k)}
		k.Chunk = min(last, maxChunk) + 1
		o.UpperBound = appendEpochKey(nil, k)
		it, err := b.pmap.db.NewIter(o)
		if err != nil {
			return mapError(err)
		}
		defer it.Close()
		lists[i] = it
		if err := arrive(i, it.First()); err != nil {
			return mapError(err)
		}
	}
	for {
		if from.Chunk = slices.Min(at); from.Chunk > maxChunk {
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
				return mapError(err)
			}
		}
	}
}
