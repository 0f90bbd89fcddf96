package sim

import (
	"math/rand/v2"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
)

// rescaleFrom is the first seed that may change the time scale.
const rescaleFrom = 8_700_000

// startRescaling keeps changing the cluster's time scale until the given time, if the configuration or the
// seed asks for that.
func (s *Sim) startRescaling(until time.Duration) {
	rng := s.e.rng("time scale")
	if !s.cfg.Bare && (s.cfg.Rescale || s.cfg.Seed >= rescaleFrom && rng.IntN(3) == 0) {
		s.rescale(rng, until)
	}
}

// rescale proposes a time scale through any machine, often while an earlier change is in progress. The scale never
// exceeds Config.Scale, because the timeouts of the simulated hosts are based on Config.Scale.
func (s *Sim) rescale(rng *rand.Rand, until time.Duration) {
	if s.failed() {
		return
	}
	most := s.times.Permille()
	goal := max(times.MinScale, most>>rng.IntN(4))
	if s.e.now >= until {
		goal = most // the checks after the faults expect this scale
	}
	if m := s.reachAny(rng); m != nil {
		s.tracef("time scale: %v, through %d", goal, m.id)
		m.proc.propose(meta.Command(&metapb.SetTimeScale{Permille: uint32(goal)}), func(*meta.State, error) {})
		m.kick()
	}
	scales, _ := s.observed.TimeScales()
	if scales.Current != most {
		s.report.Counts.Rescaled++
	}
	if s.e.now < until || scales.Current != most || scales.Next != 0 {
		s.e.after(between(rng, 0, s.scaled(10*time.Second)), nil, nil, func() { s.rescale(rng, until) })
	}
}
