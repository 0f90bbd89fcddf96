package extent

import (
	"bytes"
	"math/bits"
	"slices"

	"petal/placement"
)

// rowTable chooses among the free extents. It gives the chunks of one large write a row, which is a run of adjacent
// extents, so that one request can write or read them.
//
// The extents of a file form aligned groups of 1 MiB, and a row lies within one group. A group's class is the length
// of its longest run of free extents. Each request is served from the lowest class that is long enough. Single
// chunks therefore fill the gaps, and a row that an overwrite has freed stays whole for the next large write.
//
// The chunks of a write arrive one by one, between those of other writes. The first chunk opens a row, which holds
// the extents for the others. A held extent still counts as free, and is given to any chunk if no other is left.
// Rows therefore never decide whether a write finds space. The allocator's mutex guards the table.
type rowTable struct {
	count  [groupExtents + 1]int64  // number of groups in each class, except class 0
	cursor [groupExtents + 1]uint64 // for each class, an extent of the group at which the next search starts
	open   []openRow                // oldest first
	wanted bool                     // since the last call of renewRows, a large write has used a whole group or found no row
}

// openRow is a row whose chunks have not all arrived.
type openRow struct {
	key   placement.Key // the first chunk
	first uint64        // the first extent
	held  uint16        // the extents of the group that are held for the other chunks
}

const (
	groupExtents = 1 << 20 / Size
	fileGroups   = PerFile / groupExtents
	openRowsMax  = 32 // a row whose write has failed stays open until this many newer rows are open
)

// groupBits returns the bits of a file's bitmap that belong to the group of an extent.
func groupBits(bitmap *[fileWords]uint64, extent uint64) uint16 {
	w, _ := bit(extent)
	return uint16(bitmap[w] >> (extent % 64 / groupExtents * groupExtents))
}

// groupFree returns the free extents in the group of an extent.
func (d *dataFile) groupFree(extent uint64) uint16 {
	return groupBits(&d.backed, extent) &^ groupBits(&d.used, extent)
}

// available returns the extents in the group of an extent that are free and not held.
func (t *rowTable) available(d *dataFile, extent uint64) uint16 {
	m := d.groupFree(extent)
	for i := range t.open {
		if o := &t.open[i]; o.first/groupExtents == extent/groupExtents {
			m &^= o.held
		}
	}
	return m
}

// update recomputes the class of an extent's group. It must follow every change to the free or held extents.
func (t *rowTable) update(d *dataFile, extent uint64) {
	class := &d.classes[extent%PerFile/groupExtents]
	if *class != 0 {
		t.count[*class]--
	}
	*class = 0
	for m := t.available(d, extent); m != 0; m &= m >> 1 {
		*class++
	}
	if *class != 0 {
		if t.count[*class]++; t.count[*class] == 1 {
			t.cursor[*class] = extent
		}
	}
}

// bestClass returns the lowest class that has a run of n extents. If there is none, it returns the highest class
// that has any group, or else 0.
func (t *rowTable) bestClass(n int) (best int) {
	for class := 1; class <= groupExtents && best < n; class++ {
		if t.count[class] > 0 {
			best = class
		}
	}
	return best
}

// find returns the first extent of a run of n <= class extents, in the next group of a class that is not empty. The
// groups are visited in ascending order, which keeps the seeks of a hard drive short.
func (t *rowTable) find(files []*dataFile, class, n int) uint64 {
	file, from := int(t.cursor[class]/PerFile), int(t.cursor[class]%PerFile/groupExtents)
	for range len(files) + 1 {
		if d := files[file]; d.free >= class {
			if i := bytes.IndexByte(d.classes[from:], byte(class)); i >= 0 {
				group := uint64(file)*PerFile + uint64(from+i)*groupExtents
				starts := t.available(d, group)
				for range n - 1 {
					starts &= starts >> 1
				}
				t.cursor[class] = group
				return group + uint64(bits.TrailingZeros16(starts))
			}
		}
		file, from = (file+1)%len(files), 0
	}
	panic("brick: the allocator's count of groups does not match its bitmaps")
}

// choose returns an extent for chunk k, whose write continues with the given number of chunks (Record.Ahead). At least
// one extent must be free. The caller must mark the extent as used before it releases the mutex.
func (t *rowTable) choose(files []*dataFile, k placement.Key, ahead int) uint64 {
	if x, ok := t.held(k); ok && files[x/PerFile].groupFree(x)>>(x%groupExtents)&1 != 0 { // GiveBack may have taken the extent
		return x
	}
	want := min(1+ahead, groupExtents)
	for len(t.open) >= openRowsMax || t.bestClass(want) == 0 {
		oldest := t.open[0].first
		t.open = slices.Delete(t.open, 0, 1)
		t.update(files[oldest/PerFile], oldest)
	}
	class := t.bestClass(want)
	t.wanted = t.wanted || want > 1 && (class < want || class == groupExtents)
	n := min(want, class)
	x := t.find(files, class, n)
	if n > 1 {
		t.open = append(t.open, openRow{key: k, first: x, held: uint16(1<<n-2) << (x % groupExtents)})
		// A write that is not aligned begins and ends with a short row. If its end filled an older gap, it would cost two more
		// seeks, and leave this gap to do the same to the next write.
		t.cursor[class-n] = x
	}
	return x
}

// held returns the extent that an open row holds for chunk k, and releases the hold.
func (t *rowTable) held(k placement.Key) (extent uint64, ok bool) {
	for i := len(t.open) - 1; i >= 0; i-- {
		o := &t.open[i]
		distance := uint64(k.Chunk - o.key.Chunk)
		if k.Family != o.key.Family || k.Node != o.key.Node || distance >= groupExtents {
			continue
		}
		if m := uint16(1) << (o.first%groupExtents + distance); o.held&m != 0 {
			extent = o.first + distance
			if o.held &^= m; o.held == 0 {
				t.open = slices.Delete(t.open, i, i+1)
			}
			return extent, true
		}
	}
	return 0, false
}

// TakeRows takes up to n extents in rows of 1 MiB, without a reservation. It returns fewer if it finds too few rows, and
// none if there is no space for all. It may wait for the drive.
func (a *Allocator) TakeRows(n int) []uint64 {
	if a.Reserve(int64(n)) != nil {
		return nil
	}
	defer a.Unreserve(int64(n))
	row := a.takeRun(n)
	if len(row) < n {
		if grew, _ := a.grow(a.Slack()+groupExtents, true); grew { // the next write that needs space reports any error
			row = append(row, a.takeRun(n-len(row))...)
		}
	}
	return row
}

// takeRun takes n free extents in rows of a whole group, and a shorter row for the rest. The rows are adjacent wherever
// the free groups are. It stops at the first row that it cannot find. The caller must reserve n extents before the call
// and unreserve them afterwards.
func (a *Allocator) takeRun(n int) (row []uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(row) < n {
		want := min(n-len(row), groupExtents)
		class := a.rows.bestClass(want)
		if class < want {
			break
		}
		first := a.rows.find(a.files, class, want)
		for i := range uint64(want) {
			row = append(row, first+i)
			a.markUsed(first + i)
		}
	}
	return row
}

// renewRows keeps whole groups free while large writes need them. After small random writes, the free extents lie
// singly between used ones and would never form a row again. renewRows allocates whole groups, and returns as many
// scattered extents to the file system, so the brick takes no more space than it would without rows. renewRows does
// nothing unless space is ample.
func (a *Allocator) renewRows() error {
	a.mu.Lock()
	wanted := a.rows.wanted
	a.rows.wanted = false
	due := wanted && (a.rows.count[groupExtents]*groupExtents < Step || a.unclaimedLocked() < 2*Step)
	a.mu.Unlock()
	if !due || a.usedUnknown.Load() || a.roomToGrow() < AmpleBytes {
		return nil
	}
	got, err := a.backGroups()
	if err != nil {
		return err
	}
	a.mu.Lock()
	var scattered []uint64
	for range min(got, a.unclaimedLocked()-2*Step) { // GrowAhead would have allocated the others anyway
		class := a.rows.bestClass(1)
		if class == 0 || class == groupExtents {
			break
		}
		x := a.rows.find(a.files, class, 1)
		a.markUsed(x) // until it is punched
		scattered = append(scattered, x)
	}
	a.mu.Unlock()
	return a.punch(scattered)
}

// backGroups allocates space for up to Step extents in whole groups, and returns their number. It adds a file
// only while the files are less than about twice as large as the space that they take, because each file needs memory.
func (a *Allocator) backGroups() (got int64, err error) {
	a.growMu.Lock()
	defer a.growMu.Unlock()
	for i := 0; got < Step; {
		a.mu.Lock()
		files, mayAdd := a.files, int64(len(a.files)-2)*PerFile < 2*(a.used+a.free)
		var spans []span
		for ; i < len(files); i++ {
			if spans = files[i].unbackedGroups(int(Step - got)); len(spans) > 0 {
				break
			}
		}
		a.mu.Unlock()
		if len(spans) == 0 {
			if !mayAdd {
				break
			}
			if made, err := a.addFile(); err != nil || !made {
				return got, err
			}
			continue
		}
		n, err := a.back(files[i], spans...)
		if n == 0 {
			return got, err
		}
		got += n
		a.repay()
	}
	return got, nil
}

// unbackedGroups returns the file's first ranges of whole groups that have no space allocated, with at most n extents in all.
func (d *dataFile) unbackedGroups(n int) (spans []span) {
	for at := 0; at < PerFile && n > 0; at += groupExtents {
		if groupBits(&d.backed, uint64(at))|groupBits(&d.used, uint64(at)) != 0 {
			continue
		}
		if len(spans) == 0 || spans[len(spans)-1].end < at {
			spans = append(spans, span{from: at})
		}
		spans[len(spans)-1].end = at + groupExtents
		n -= groupExtents
	}
	return spans
}
