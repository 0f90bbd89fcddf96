package brick

import (
	"testing"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/journal"
	"petal/placement"
	"petal/tools/testenv"
)

// TestCrashBetweenAborts tears two records and fails the power again after recovery has undone one of them.
// It checks that the watermarks in that abort record do not make the other record look complete.
func TestCrashBetweenAborts(t *testing.T) {
	testenv.PastLoss(t)
	plenty := func(o *Options) { o.CapacityBytes = 256 << 20 }
	g := newRig(17, plenty)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	for c := range placement.Chunk(2) {
		if err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: placement.Full}); err != nil {
			t.Fatal(err)
		}
	}
	g.b.StepJournal() // and no StepWrite
	g.crash()
	first := *g.remains()
	between := first
	between.mem, between.peb = first.mem.Crash(1), first.peb.CrashClone(pebblefs.CrashCloneCfg{})

	if err := g.restart(plenty); err != nil {
		t.Fatal(err)
	}
	if g.recovery.Torn != 2 {
		t.Fatalf("%d records are torn, want 2", g.recovery.Torn)
	}
	g.b.StepJournal()
	g.crash()
	var aborts [][]byte
	o := g.o.journalOptions(testID.Brick)
	o.FS = g.remains().mem
	j, _, err := journal.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	if err := j.Replay(1, func(e journal.Entry) error {
		if recordType(e.Head[1]) == typeAbort {
			aborts = append(aborts, append([]byte(nil), e.Head...))
		}
		return nil
	}); err != nil || len(aborts) != 2 {
		t.Fatalf("%d records were undone, %v", len(aborts), err)
	}

	o.FS = between.mem
	if j, _, err = journal.Open(o); err != nil {
		t.Fatal(err)
	}
	j.Append(&journal.Record{Head: aborts[0], Done: func(_ *journal.Record, err error) {
		if err != nil {
			t.Error(err)
		}
	}})
	j.Commit()
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	g.crashed = &between
	if err := g.reopen(plenty); err != nil {
		t.Fatal(err)
	}
	for c := range placement.Chunk(2) {
		if _, _, err := g.entryAt(placement.Key{Family: 1, Node: 1, Chunk: c}); err != nil {
			t.Error(err)
		}
	}
	if err := g.audit(); err != nil {
		t.Fatal(err)
	}
}
