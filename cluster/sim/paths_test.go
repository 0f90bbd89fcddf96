package sim

import (
	"testing"
	"time"

	"petal/target/lun"
	"petal/tools/testenv"
)

func init() {
	newPresence = func(window time.Duration, now func() time.Duration, ping func(uint32)) presence {
		return lun.NewPresence(lun.PresenceConfig{Window: func() time.Duration { return window }, Now: now, Ping: ping})
	}
}

// TestPaths runs hosts whose paths close or fall silent during their commands.
func TestPaths(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	r := Run(Config{Seed: 1, Paths: true, Faults: SlowEdge | CutData | Kill, Faulty: 30 * time.Second})
	if logRun(t, r); r.Counts.LostPaths == 0 || r.Commands == 0 {
		t.Errorf("%d paths were lost during a command, and %d commands were checked", r.Counts.LostPaths, r.Commands)
	}
}
