package appliance

import (
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta"
)

func describeLimits(l meta.Limits) *api.Limits {
	if l == (meta.Limits{}) {
		return nil
	}
	return &api.Limits{IOPS: l.IOPS, Bandwidth: l.Bandwidth, Burst: uint64(l.Burst / time.Second)}
}

func limitsChange(c *api.LimitsChange) *cluster.LimitsChange {
	if c == nil {
		return nil
	}
	change := &cluster.LimitsChange{Iops: c.IOPS, Bandwidth: c.Bandwidth}
	if c.Burst != nil {
		change.BurstMs = new(min(*c.Burst, math.MaxUint32) * 1000)
	}
	return change
}

var (
	descDiskLimit = prometheus.NewDesc("petal_disk_limit", "A limit that a disk has over all nodes: iops, bytes_per_second, burst_seconds.", []string{"disk", "kind"}, nil)
	descHeld      = prometheus.NewDesc("petal_disk_held_answers", "Answers that this node holds back, for a disk's limits or for other disks' shares.", []string{"disk"}, nil)
	descHeldFor   = prometheus.NewDesc("petal_disk_held_seconds_total", "How long this node has held answers back, all added up.", []string{"disk"}, nil)
)

// collectLimits tells of the disks that have limits, or have waited for others.
func (c nodeCollector) collectLimits(ch chan<- prometheus.Metric) {
	pacers := c.a.node.Pacers()
	for _, d := range c.a.node.State().Disks() {
		limit := func(kind string, n float64) {
			if n > 0 {
				ch <- prometheus.MustNewConstMetric(descDiskLimit, prometheus.GaugeValue, n, d.Name, kind)
			}
		}
		limit("iops", float64(d.Limits.IOPS))
		limit("bytes_per_second", float64(d.Limits.Bandwidth))
		limit("burst_seconds", d.Limits.Burst.Seconds())
		p := pacers[d.ID]
		if p == nil { // this node does not serve the disk
			continue
		}
		if held, waited := p.Stats(); held > 0 || waited > 0 || d.Limits != (meta.Limits{}) {
			ch <- prometheus.MustNewConstMetric(descHeld, prometheus.GaugeValue, float64(held), d.Name)
			ch <- prometheus.MustNewConstMetric(descHeldFor, prometheus.CounterValue, waited.Seconds(), d.Name)
		}
	}
}
