package cluster

import (
	"petal/cluster/meta"
	"petal/cluster/times"
)

// followScale makes the node's intervals follow the time scale of a new state. It must run before the node
// acts on that state, or on a lease that is based on it.
func followScale(b *base, s *meta.State) {
	scales, _ := s.TimeScales()
	if b.times.Follow(scales, b.env.Clock.Now()) && (scales != times.Scales{Current: b.opt.Times.Permille()}) {
		b.opt.Log.Info("using the cluster's time scale, which overrides petal.toml; change it with `petal cluster set --time-scale`",
			"scale", scales.Current.String(), "changing", scales.Changing(), "host_timeout", b.times.Longest().HostTimeout().String())
	}
}

// scaleToRecord returns the time scale for a node's Start command. That is the configured scale if the
// cluster has none yet. Otherwise it is 0, which the cluster accepts whatever its scale.
func scaleToRecord(b *base, s *meta.State) uint32 {
	if s.TimesPermille() != 0 {
		return 0
	}
	return b.opt.timesPermille()
}
