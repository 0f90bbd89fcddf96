package transfer

import (
	"testing"
	"time"

	"petal/appliance/api"
)

// TestPace checks against simulated hosts that a backup finds the speed that they tolerate.
func TestPace(t *testing.T) {
	const samples = 600
	// run returns the share of samples in which the hosts suffer, and the mean number of reads per second, up to 1000.
	run := func(iops float64, harmfulBelow time.Duration) (suffering, reads float64) {
		var p pace
		for range samples {
			flow := api.Flow{IOPS: iops, P99: 0.001}
			if p.running {
				reads += float64(time.Second) / float64(max(p.gap, time.Millisecond))
				if p.gap < harmfulBelow {
					flow.P99, suffering = 0.005, suffering+1
				}
			}
			p = p.after(api.Load{Write: flow})
		}
		return suffering / samples, reads / samples
	}
	if _, reads := run(0, time.Hour); reads < 990 {
		t.Errorf("without hosts, a backup makes only %.0f reads per second", reads)
	}
	if p := (pace{}).after(api.Load{Read: api.Flow{IOPS: 5000}}).after(api.Load{}).after(api.Load{}); p != (pace{running: true}) {
		t.Errorf("two samples after the hosts have stopped, the pace is %+v", p)
	}
	if _, reads := run(5000, 0); reads < 850 {
		t.Errorf("a backup that hosts do not notice makes only %.0f reads per second", reads)
	}
	if suffering, reads := run(5000, 20*time.Millisecond); suffering > 0.3 || reads < 20 {
		t.Errorf("hosts that tolerate 50 reads per second suffer in %.0f%% of the samples, at %.0f reads per second", 100*suffering, reads)
	}
	if _, reads := run(5000, time.Hour); reads < 3 || reads > 5 {
		t.Errorf("in an overloaded cluster, a backup makes %.1f reads per second", reads)
	}
}
