package brick

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/placement"
)

// ChunkSet is a set of chunks of one family. Next defines it as in Brick.List.
type ChunkSet struct {
	Family placement.Family
	Next   func(placement.Chunk) placement.Chunk
}

// DriveOrder divides the stored data of some sets of chunks into runs that ReadRun reads with few seeks. The map has no
// index by extent, so DriveOrder takes a batch of keys at a time and sorts it by location. Chunks that are written
// meanwhile may be left out. A DriveOrder is not safe for concurrent use.
type DriveOrder struct {
	b      *Brick
	sets   []ChunkSet
	listed DrivePosition
	batch  []locatedChunk

	emptied []placement.Key // see Emptied
}

// DrivePosition is a point in a DriveOrder. It remains valid when the brick is opened again. The zero value is the start.
type DrivePosition struct {
	Set   uint          // the number of sets that precede the point
	After placement.Key // the last key of the next set that precedes it, or zero
}

type locatedChunk struct {
	key   placement.Key
	first extent.Slot // 0 if the chunk has pending records
	whole bool        // the chunk fills an extent
}

// driveOrderBatch is the number of map entries that are sorted together. They describe up to 256 MiB.
const driveOrderBatch = 4096

// NewDriveOrder returns the order of the given sets, which it retains, from a position on.
func NewDriveOrder(b *Brick, sets []ChunkSet, from DrivePosition) *DriveOrder {
	return &DriveOrder{b: b, sets: sets, listed: from}
}

// Position returns the point before which Next has returned all chunks. There is such a point only between two batches.
func (o *DriveOrder) Position() (_ DrivePosition, ok bool) {
	return o.listed, len(o.batch)+len(o.emptied) == 0
}

func (o *DriveOrder) allListed() bool { return o.listed.Set >= uint(len(o.sets)) }

// Done reports whether Next has returned all chunks.
func (o *DriveOrder) Done() bool { return o.allListed() && len(o.batch)+len(o.emptied) == 0 }

// Emptied notes that a chunk which Next has returned had no blocks when it was read. A merge may have moved them to an
// older epoch since the chunk was listed, so Next will return the chunk's older epochs too. Emptied does not block.
func (o *DriveOrder) Emptied(k placement.Key) { o.emptied = append(o.emptied, k) }

// Next returns up to "most" chunks, which lie in at most RunChunks separate ranges of the drive. The result may be empty
// although more chunks follow. Next may wait for the drive. After an error, o must not be used again.
func (o *DriveOrder) Next(most int) (run []placement.Key, err error) {
	if err := o.listOlder(); err != nil {
		return nil, err
	}
	if len(o.batch) == 0 {
		if err := o.list(); err != nil {
			return nil, err
		}
	}
	ranges := 0
	for i, c := range o.batch[:min(most, len(o.batch))] {
		if i == 0 || !c.whole || !o.batch[i-1].whole || c.first.Extent() != o.batch[i-1].first.Extent()+1 {
			if ranges++; ranges > RunChunks {
				break
			}
		}
		run = append(run, c.key)
	}
	o.batch = o.batch[len(run):]
	return run, nil
}

// list reads the next batch from the map.
func (o *DriveOrder) list() error {
	for room := driveOrderBatch; room > 0 && !o.allListed(); {
		set := o.sets[o.listed.Set]
		err := o.b.walk(set.Family, set.Next, o.listed.After, room, func(k placement.Key, it *pebble.Iterator) error {
			o.listed.After, room = k, room-1
			return o.add(k, it)
		})
		if err != nil {
			return err
		}
		if room > 0 {
			o.listed = DrivePosition{Set: o.listed.Set + 1}
		}
	}
	slices.SortStableFunc(o.batch, func(x, y locatedChunk) int { return cmp.Compare(x.first, y.first) })
	return nil
}

// listOlder adds the older epochs of the emptied chunks to the batch.
func (o *DriveOrder) listOlder() error {
	for _, k := range o.emptied {
		only := func(from placement.Chunk) placement.Chunk {
			if from > k.Chunk {
				return NoChunk
			}
			return k.Chunk
		}
		if err := o.b.walk(k.Family, only, k, math.MaxInt, o.add); err != nil {
			return err
		}
	}
	o.emptied = nil
	return nil
}

// add adds a chunk to the batch, unless it has no data. The arguments are those that Brick.walk supplies.
func (o *DriveOrder) add(k placement.Key, it *pebble.Iterator) error {
	if it == nil {
		o.batch = append(o.batch, locatedChunk{key: k})
		return nil
	}
	v, err := it.ValueAndErr()
	if err != nil {
		return pmap.WrapError(err)
	}
	var e pmap.Entry
	if err := pmap.ParseEntry(v, &e); err != nil || e.Valid == 0 {
		return err
	}
	first := e.Place(bits.TrailingZeros16(uint16(e.Valid)))
	o.batch = append(o.batch, locatedChunk{k, first, e.Kind == pmap.KindExtent && e.Valid == placement.Full})
	return nil
}
