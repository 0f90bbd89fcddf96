package brick

import (
	"testing"

	"petal/placement"
)

// TestJournalFillsBehindDestager fills the journal while the destager is held up, and queues more than two further
// segments of sync points. The journal must drain when the destager continues, whatever its oldest record is.
func TestJournalFillsBehindDestager(t *testing.T) {
	for name, c := range map[string]struct{ inDoubt, restart, abandon bool }{
		"nothing to destage":      {},
		"in doubt":                {inDoubt: true},
		"abandoned":               {inDoubt: true, abandon: true},
		"abandoned after restart": {inDoubt: true, restart: true, abandon: true},
	} {
		t.Run(name, func(t *testing.T) {
			g := newMemberRig(1)
			if err := g.start(); err != nil {
				t.Fatal(err)
			}
			restart := func() {
				g.crash()
				if err := g.reopen(hold); err != nil {
					t.Fatal(err)
				}
			}
			var r *Record
			if c.inDoubt {
				k := placement.Key{Family: 1, Node: 1, Chunk: 7}
				r = g.record(g.enter(&memberOp{typ: typeWrite, key: k, mask: 1, stamp: placement.Stamp{Ver: 1, Seq: 1}}))
				if err := g.b.Append(r); err != nil {
					t.Fatal(err)
				}
			}
			waiting, last := 0, placement.Stamp{Ver: 1}
			done := func(err error) {
				if waiting--; err != nil {
					t.Error(err)
				}
			}
			syncPoint := func() {
				waiting++
				last.Seq++
				g.b.AddMissing(memberLink, 1, nil, last, done)
			}
			for syncPoint(); g.b.StepJournal(); {
				syncPoint()
			}
			if c.restart {
				restart()
				r, waiting = g.recovery.Prepared[0], 0
			}
			for range 3000 {
				syncPoint()
			}
			if c.abandon {
				waiting++
				g.b.Abandon(r, done)
			}

			for range 20 {
				g.runSteps()
				if err := g.b.destageRound(); err != nil {
					t.Fatal(err)
				}
			}
			if used, capacity := g.b.JournalFill(); waiting > 0 || used >= capacity/2 {
				t.Fatalf("%d records wait, and the journal holds %d of %d bytes", waiting, used, capacity)
			}
			files, err := g.mem.List(ownJournal.Dir)
			if extra := len(files) - int(g.o.JournalBytes/g.o.SegmentBytes); err != nil || extra > 3 || extra > 0 && !c.inDoubt {
				t.Errorf("the journal has grown by %d segments: %v", extra, err)
			}

			restart()
			if got, want := len(g.recovery.Prepared) == 1, c.inDoubt && !c.abandon; got != want {
				t.Errorf("%d records are in doubt after a crash", len(g.recovery.Prepared))
			}
			var got placement.Stamp
			g.b.BucketProgress(memberLink, func(b placement.Bucket, p Progress) {
				if b == 1 {
					got = p.Committed
				}
			})
			if got != last {
				t.Errorf("the sync point after a crash is %v, want %v", got, last)
			}
		})
	}
}
