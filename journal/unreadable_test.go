package journal

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"petal/journal/vfs"
	"petal/tools/testenv"
)

// TestReadErrorAtOpenLosesNothing makes each block of a journal unreadable for one Open. That Open must fail, or return
// the heads of all records.
func TestReadErrorAtOpenLosesNothing(t *testing.T) {
	testenv.PastLoss(t)
	m := vfs.NewMemory(16 << 20)
	o := small(m)
	o.Segment, o.Capacity, o.Manual, o.Create = segmentMin, 8*segmentMin, true, true
	j, _ := mustOpen(t, o)
	const records = 12
	for range records { // the groups have two header blocks each, and take two segments
		j.Append(&Record{Head: bytes.Repeat([]byte{1}, BlockSize), Done: func(*Record, error) {}})
		for j.Commit() {
		}
	}
	o.Create = false
	for _, name := range m.Files() {
		for at := 0; at < segmentMin; at += BlockSize {
			o.FS = vfs.NewFault(m.Crash(0), vfs.MustPlan(fmt.Sprintf("read %s at=%d+512 fail EIO", name, at)), 1)
			j, _, err := Open(o)
			found := 0
			if err == nil {
				err = j.Replay(1, func(Entry) error { found++; return nil })
			}
			if !errors.Is(err, ErrUnreadable) && (err != nil || found != records) {
				t.Errorf("%s is unreadable at %d: %d of %d records, %v", name, at, found, records, err)
			}
		}
	}
}
