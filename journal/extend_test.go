package journal

import (
	"testing"
	"testing/synctest"

	"petal/journal/vfs"
)

// TestExtend checks that Extend adds one segment, only for records that wait, and fails the journal at twice the capacity.
func TestExtend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := created(t, vfs.NewMemory(64<<20), func(o *Options) { o.Segment, o.Capacity = 1<<20, 4<<20 })
		defer j.Close()
		if j.Extend() {
			t.Error("an empty journal was extended")
		}
		var out outcomes
		for want := int64(4); want <= 8; want++ {
			for j.Durable() == j.Next()-1 {
				out.append(j, uint64(j.Next()), false)
				synctest.Wait()
			}
			if got := j.files.Load(); got != want {
				t.Fatalf("the journal is full with %d segments, want %d", got, want)
			}
			if got := j.Extend(); got != (want < 8) || got != (j.Err() == nil) {
				t.Fatalf("with %d segments, Extend returned %v, and the journal's error is %v", want, got, j.Err())
			}
			synctest.Wait()
		}
	})
}

// TestExtendAgain checks that ordinary records leave an additional segment alone, so that it serves any number of times.
func TestExtendAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := created(t, vfs.NewMemory(64<<20), func(o *Options) { o.Segment, o.Capacity = 1<<20, 4<<20 })
		defer j.Close()
		var out outcomes
		for round := range 6 {
			for j.Durable() == j.Next()-1 {
				out.append(j, uint64(j.Next()), false)
				synctest.Wait()
			}
			j.Extend()
			synctest.Wait()
			if waiting := j.Next() - 1 - j.Durable(); waiting > 0 || j.files.Load() != 5 {
				t.Fatalf("in round %d, %d records wait, and there are %d segments", round, waiting, j.files.Load())
			}
			j.Trim(j.Next())
			synctest.Wait()
		}
	})
}
