package journal

import (
	"errors"
	"strings"
	"testing"

	"petal/journal/vfs"
	"petal/tools/testenv"
)

// TestSegmentGone checks that Open names a segment whose file was deleted or emptied, and stops reporting it
// once the loss has been accepted and the owner has trimmed.
func TestSegmentGone(t *testing.T) {
	testenv.PastLoss(t)
	for _, c := range []struct{ filled, gone int }{{0, 0}, {0, 1}, {1, 1}, {2, 2}, {2, 1}, {3, 3}} {
		for _, deleted := range []bool{true, false} {
			m := vfs.NewMemory(64 << 20)
			o := Options{FS: m, Dir: "journal", UUID: testUUID, Segment: segmentMin, Capacity: 8 * segmentMin, Manual: true, Create: true}
			j, _ := mustOpen(t, o)
			for x := uint64(1); ; x++ {
				r := fill(new(Record), x)
				r.Done = func(_ *Record, err error) {
					if err != nil {
						t.Error(err)
					}
				}
				j.Append(r)
				j.Commit()
				if int(r.Position.Segment) == c.filled {
					break
				}
			}
			name := "journal/" + segmentName(uint32(c.gone))
			var err error
			if o.FS = m.Crash(1); deleted {
				err = o.FS.Remove(name)
			} else {
				f, e := o.FS.Open(name, 0)
				if e != nil {
					t.Fatal(e)
				}
				err = f.Truncate(0)
			}
			if err != nil {
				t.Fatal(err)
			}
			o.Create = false
			if _, _, err := Open(o); !errors.Is(err, ErrGone) || !strings.Contains(err.Error(), name) {
				t.Errorf("%+v, deleted %t: %v", c, deleted, err)
			}
			o.AcceptLoss = true
			j, rec := mustOpen(t, o)
			if len(rec.Gone) == 0 {
				t.Errorf("%+v, deleted %t: %+v", c, deleted, rec)
			}
			j.Trim(rec.Last + 1)
			if err := j.Close(); err != nil {
				t.Error(err)
			}
			o.AcceptLoss = false
			mustOpen(t, o)
		}
	}
}

// TestEndGoneAcrossOpenings zeroes the log from a record of an earlier opening onward. The header of a spare segment accounts for the
// records of that opening, but only Options.Known shows that more have followed.
func TestEndGoneAcrossOpenings(t *testing.T) {
	testenv.PastLoss(t)
	m := vfs.NewMemory(64 << 20)
	o := Options{FS: m, Dir: "journal", UUID: testUUID, Segment: 1 << 20, Capacity: 8 << 20, Manual: true, Create: true}
	var records []*Record
	for range 2 {
		j, _ := mustOpen(t, o)
		j.prepareOne()
		for range 2 {
			r := fill(new(Record), uint64(len(records)+1))
			r.Done = func(*Record, error) {}
			j.Append(r)
			j.Commit()
			records = append(records, r)
		}
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		o.Create = false
	}
	from := int64(records[1].Position.Block-1) * BlockSize
	if err := m.Damage("journal/"+segmentName(0), from, func(p []byte) { clear(p) }, int(o.Segment-from)); err != nil {
		t.Fatal(err)
	}
	o.Known = records[2].LSN
	if _, rec, err := Open(o); !errors.Is(err, ErrGone) {
		t.Fatalf("%+v, %v", rec, err)
	}
	for _, o.AcceptLoss = range []bool{true, false} {
		j, _ := mustOpen(t, o)
		j.prepareOne()
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
