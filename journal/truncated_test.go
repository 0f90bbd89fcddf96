package journal

import (
	"errors"
	"testing"

	"petal/journal/record"
	"petal/journal/vfs"
)

// TestTruncatedFileWithLargeGroup checks that recovery reports the damage and does not panic when every file
// is truncated to less than the size of a group in it.
func TestTruncatedFileWithLargeGroup(t *testing.T) {
	m := vfs.NewMemory(64 << 20)
	o := Options{FS: m, Dir: "journal", UUID: testUUID, Segment: 4 << 20, Capacity: 16 << 20, Manual: true, Create: true}
	j, _ := mustOpen(t, o)
	data := vfs.AlignedBuffer(MaxData)
	r := &Record{Data: [][]byte{data}, Done: func(*Record, error) {}}
	for at := 0; at < len(data); at += BlockSize {
		r.CRC = append(r.CRC, record.Checksum(data[at:at+BlockSize]))
	}
	j.Append(r)
	j.Commit()
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := m.List("journal")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		f, err := m.Open("journal/"+n, 0)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Truncate(100 << 10); err != nil {
			t.Fatal(err)
		}
	}
	o.Create = false
	if _, rec, err := Open(o); !errors.Is(err, ErrGone) {
		t.Errorf("%+v, %v", rec, err)
	}
	o.AcceptLoss = true
	if _, rec, err := Open(o); err != nil || len(rec.Gone) == 0 {
		t.Errorf("accepted: %+v, %v", rec, err)
	}
}
