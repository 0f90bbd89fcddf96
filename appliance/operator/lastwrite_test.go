package operator

import (
	"fmt"
	"strings"
	"testing"

	"petal/cluster/brick"
	"petal/cluster/slab"
)

// TestCrashAwaitsTheMarker checks that a node with corrupt blocks crashes only when its last write cannot be mistaken for a torn one.
func TestCrashAwaitsTheMarker(t *testing.T) {
	steps := func(s *Script, world World) {
		w, r := world.(*simWorld), s.r
		m := w.machines["n1"]
		r.load.paused = true
		r.plan.Failures = []Failure{{Kind: Rot, Node: m.name}, {Kind: PowerOff, Node: m.name}}
		w.plan = r.plan
		m.kill()
		s.Do(func() error { return w.start(m) })
		s.Do(func() error { return r.write(r.load.disks[0], 0, chunkBlocks) })
		s.Inject(PowerOff, m.name)
		s.Do(func() error {
			o := m.Drives[0].Copy()
			o.JournalBytes, o.SegmentBytes, o.Pool, o.Manual = journalBytes, journalBytes/8, slab.New(16<<20), true
			defer o.Pool.Discard()
			b, rec, err := brick.Open(o)
			if err != nil {
				return err
			}
			if b.Kill(); rec.Replayed == 0 || rec.Verified != 0 {
				return fmt.Errorf("of %d records in the journal, %d may be torn", rec.Replayed, rec.Verified)
			}
			return w.start(m)
		})
	}
	if r := simulate(t, Plan{Seed: 1, Nodes: 1, Bricks: 1, Disks: []Disk{{Name: "a", Scheme: "stripe"}}, Scenario: steps}, nil); r.Error != "" {
		t.Errorf("%s\n%s", strings.Join(r.Log, "\n"), r.Error)
	}
}
