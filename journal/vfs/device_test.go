package vfs

import (
	"testing"
	"time"
)

func TestHardDisk(t *testing.T) {
	const ms, mb = time.Millisecond, 1_000_000
	d, began := NewHardDisk(), time.Unix(1, 0)
	for _, c := range []struct {
		what     string
		at, done time.Duration
		op       Op
	}{
		{"the first request seeks", 0, 13 * ms, Op{OpWrite, "a", 0, mb}},
		{"its continuation only waits for it", 0, 18 * ms, Op{OpWrite, "a", mb, mb}},
		{"a gap costs a seek", 0, 31 * ms, Op{OpRead, "a", 2*mb + 1, mb}},
		{"so does another file", 0, 44 * ms, Op{OpRead, "b", 3*mb + 1, mb}},
		{"idle time is not saved up, and nothing is cached", 100 * ms, 113 * ms, Op{OpRead, "b", 3*mb + 1, mb}},
		{"a sync of data is free", 200 * ms, 200 * ms, Op{OpSync, "b", 0, 0}},
		{"an allocation is deferred", 200 * ms, 200 * ms, Op{OpAllocate, "b", 0, mb}},
		{"the next sync writes it", 200 * ms, 208*ms + 20480, Op{OpSync, "b", 0, 0}},
		{"which has moved the head", 300 * ms, 313 * ms, Op{OpRead, "b", 4*mb + 1, mb}},
		{"a late read continues", 400 * ms, 405 * ms, Op{OpRead, "b", 5*mb + 1, mb}},
		{"a late write has missed its sector", 500 * ms, 513 * ms, Op{OpWrite, "b", 6*mb + 1, mb}},
	} {
		if got := d.Submit(began.Add(c.at), c.op).Sub(began); got != c.done {
			t.Errorf("%s: complete at %v, want %v", c.what, got, c.done)
		}
	}
	if got := d.Seeks(); got != 7 {
		t.Errorf("%d seeks, want 7", got)
	}
}
