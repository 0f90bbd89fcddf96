package brick

import (
	"encoding/binary"
	"slices"

	"petal/cluster/brick/defect"
	"petal/placement"
)

// AddMarks marks blocks that some members of a link lack (R8). A record marks its own blocks for the members
// in Record.Excluded; AddMarks is for all other marks. ver is the link version under which the marks are
// made; see DropMarks.
//
// done is called when the marks are durable or have failed. done must not block, and may be called before
// AddMarks returns if the brick has failed or marks is empty. AddMarks panics if there are more than MarksMax
// marks.
func (b *Brick) AddMarks(link LinkID, members placement.Members, marks []Mark, ver uint64, done func(error)) {
	b.appendStale(typeMarks, link, members, marks, ver, nil, done)
}

// MarksSince appends to dst the blocks of a bucket that member m of a link lacks: the marks from AddMarks and from
// records that exclude m, unless they were dropped. It omits the chunks that were last marked under a link version
// below ver. The marks are sorted by family, chunk and epoch, newest epoch first. The list starts after the key "from", or at
// the beginning if that key is zero. It ends when dst reaches its capacity, so if dst is not full, there are no more marks.
// MarksSince may wait for the drive.
//
// The marks of prepared records are included, so a caller that copies the blocks to the member must wait
// until those records are committed (see Conflict).
func (b *Brick) MarksSince(ver uint64, link LinkID, m placement.Member, bucket placement.Bucket, from placement.Key, dst []Mark) ([]Mark, error) {
	// Read the index before the map, because destaging moves records from the index to the map.
	space := memberKey{link, m}
	pending := b.progress.pendingStale(b.progress.get(link, bucket), m, ver, false, from)
	return b.mergeStale(dst, bucket, marksPrefix(space, bucket), max(ver, b.progress.voidAt(space)), from, pending)
}

// DropMarks erases the member's marks from link versions below ver. These marks are obsolete if the member is
// in sync under ver, because the member then keeps its own list of missing blocks. Marks of version ver or
// higher are kept, even if they were made before this call. Later marks below ver are void too, until the link is discarded.
// done is called as in AddMarks.
func (b *Brick) DropMarks(link LinkID, m placement.Member, ver uint64, done func(error)) {
	h := header{Type: typeDropMarks, Link: link, Ver: ver, Excluded: placement.Members(0).With(m)}
	b.appendOwn(h, func(err error) {
		b.kickDestage()
		done(err)
	})
}

// MarkCount returns the number of chunks with marks for a member. The result may be too high until all
// records are destaged, but is never too low.
func (b *Brick) MarkCount(link LinkID, m placement.Member) (n int64) {
	space := memberKey{link, m}
	b.progress.mu.Lock()
	n = b.progress.pendingMarks[space]
	b.progress.mu.Unlock()
	b.usageMu.Lock()
	defer b.usageMu.Unlock()
	return n + b.markedChunks[space]
}

// unmarking is the progress of the removal of a member's void marks from the map.
type unmarking struct {
	void uint64 // the version below which marks are removed
	next []byte // the key at which the next piece begins
}

// destageDropMarks removes a piece of the void marks from the map, in a separate batch, and journals a record for the next piece.
// Marks that a crash leaves behind stay void, and the next DropMarks removes them.
func (b *Brick) destageDropMarks(p *pendingRecord) error {
	batch := b.pmap.DB.NewBatch()
	defer batch.Close()
	less := map[memberKey]int64{}
	for s := p.excluded; s != 0; s = s.Without(s.First()) {
		space := memberKey{p.progress.link, s.First()}
		void, prefix := b.progress.voidAt(space), space.key(keyMarks)
		if err := batch.Set(space.key(keyVoidMarks), binary.LittleEndian.AppendUint64(nil, void), nil); err != nil {
			return err
		}
		from, n := prefix, 0
		if x, ok := b.destager.unmarking[space]; ok && x.void == void {
			from = x.next
		}
		delete(b.destager.unmarking, space)
		err := b.pmap.ScanRaw(from, keyAfter(prefix), func(k, v []byte) error {
			if len(k) != marksKeySize {
				return defect.Corrupt("map", "has a malformed stale index key %x", k)
			}
			if n++; n > pieceEntries {
				from = slices.Clone(k)
				return errStop
			}
			_, _, ver, err := parseStale(k[marksKeySize-chunkSuffixSize:], v)
			if err != nil || ver >= void {
				return err
			}
			less[space]--
			return batch.Delete(k, nil)
		})
		if err == errStop {
			if b.destager.unmarking == nil {
				b.destager.unmarking = map[memberKey]unmarking{}
			}
			b.destager.unmarking[space] = unmarking{void, from}
			defer b.DropMarks(space.link, space.member, 0, func(error) {}) // voids nothing more, even if a Discard precedes it
		} else if err != nil {
			return err
		}
	}
	b.addCounts(nil, less)
	return b.commitDone(batch, []*pendingRecord{p})
}
