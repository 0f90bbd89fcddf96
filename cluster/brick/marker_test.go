package brick

import (
	"testing"

	"petal/cluster/brick/extent"
	"petal/placement"
	"petal/tools/testenv"
)

// TestIdleWritesOneMarker checks that an idle brick writes one marker and then nothing more.
func TestIdleWritesOneMarker(t *testing.T) {
	g := newRig(4, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	for _, m := range []placement.Mask{placement.Full, 1} {
		if err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: 1}}, mask: m}); err != nil {
			t.Fatal(err)
		}
		for g.b.Step() {
		}
		before := g.b.journal.Next()
		for range 5 {
			g.b.StepMarker()
			g.b.StepJournal()
		}
		if n := g.b.journal.Next() - before; n != 1 {
			t.Errorf("mask %#x: %d records of an idle brick's own, want 1", m, n)
		}
	}
}

// TestCorruptLastWriteIsNotUndone checks that recovery does not mistake an acknowledged write with corrupt data for a torn one.
// The write is followed by an internal record, which proves nothing because the write's extent was incomplete at that time.
func TestCorruptLastWriteIsNotUndone(t *testing.T) {
	testenv.PastLoss(t)
	g := newRig(4, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	r := &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: 1}, Bucket: placement.BucketOf(1, 1)}
	if err := g.append(&modelRecord{r: r, mask: placement.Full}); err != nil {
		t.Fatal(err)
	}
	offset := int64(r.p.extent) * extent.Size
	g.b.StepJournal()
	g.b.Touch(func(error) {})
	for range 2 {
		for g.b.Step() {
		}
		g.b.StepMarker()
	}
	g.b.StepJournal()
	if err := g.mem.Damage(extent.FileName(0), offset, func(p []byte) { p[0]++ }, 1); err != nil {
		t.Fatal(err)
	}
	g.crash()
	if err := g.reopen(nil); err != nil {
		t.Fatal(err)
	}
	defer g.b.Close()
	if _, err := g.read(1, 1, 0, 1); err == nil || g.recovery.Torn != 0 {
		t.Errorf("recovery has undone %d writes, and a read of the corrupt block returns %v", g.recovery.Torn, err)
	}
	if _, err := g.read(1, 1, 1, placement.BlocksPerChunk-1); err != nil {
		t.Errorf("the intact blocks are unreadable: %v", err)
	}
}
