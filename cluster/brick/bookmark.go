package brick

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// The file "scrub" holds the bookmark, which says how far a scrub has read the brick. The brick does not interpret it. The
// file has one record in the format of statefiles.go, and is overwritten in place. If the file is torn, damaged or missing,
// the brick has no bookmark, and the scrub only repeats some reading.
const bookmarkName = "scrub"

// MaxBookmark is the size limit of a bookmark, in bytes.
const MaxBookmark = 4<<20 - stateHeader

type bookmark struct {
	found atomic.Pointer[[]byte] // what Open has read, until TakeBookmark

	mu     sync.Mutex // held during a write
	failed bool       // the last write failed, and that has been logged
}

func (x *bookmark) load(b *Brick) {
	file, _ := readStateFile(b.o.FS, bookmarkName, MaxBookmark+stateHeader) // an unreadable file is the same as none
	if records := parseStateRecords(b.id.Brick, file); len(records) > 0 {
		x.found.Store(&records[0].data)
	}
}

// TakeBookmark returns the bookmark that the brick had when it was opened, or nil. Later calls return nil. It does not block.
func (b *Brick) TakeBookmark() []byte {
	if data := b.bookmark.found.Swap(nil); data != nil {
		return *data
	}
	return nil
}

// SaveBookmark durably replaces the brick's bookmark. It waits for the drive, and is safe for concurrent use. A failure
// is logged, and does not fail the brick.
func (b *Brick) SaveBookmark(data []byte) {
	if b.pmap.BeginRead() != nil { // Close must not release the directory during the write
		return
	}
	defer b.pmap.EndRead()
	x := &b.bookmark
	x.mu.Lock()
	defer x.mu.Unlock()
	err := b.writeBookmark(data)
	if err != nil && !x.failed {
		b.o.Log.Warn("cannot store the position of the scrub; a restart would repeat its reading", "error", err)
	}
	x.failed = err != nil
}

func (b *Brick) writeBookmark(data []byte) error {
	if len(data) > MaxBookmark {
		return fmt.Errorf("it has %d bytes, and the limit is %d", len(data), MaxBookmark)
	}
	f, err := openStateFile(b.o.FS, bookmarkName)
	if err != nil {
		return err
	}
	_, err = f.WriteAt((&stateRecord{kind: stateWhole, data: data}).encode(b.id.Brick), 0)
	return errors.Join(err, f.Close())
}
