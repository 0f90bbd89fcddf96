package meta

import (
	"fmt"
	"time"

	"petal/cluster/meta/metapb"
)

// Limits are those of a disk, for all its hosts at all nodes together. The zero value has none.
type Limits struct {
	IOPS      uint64        // commands a second; 0: any number
	Bandwidth uint64        // bytes a second; 0: any number
	Burst     time.Duration // what they allow in so long is saved up while the disk is used less
}

// Lower limits would have the few commands that any host has in flight wait longer than it will.
const (
	minIOPS      = 10
	maxIOPS      = 10_000_000
	minBandwidth = 1_000_000
	maxBurst     = 24 * time.Hour
)

func limitsOf(p *metapb.Limits) Limits {
	return Limits{min(p.GetIops(), maxIOPS), p.GetBandwidth(), time.Duration(min(p.GetBurstMs(), uint64(maxBurst.Milliseconds()))) * time.Millisecond}
}

func (l Limits) encode() *metapb.Limits {
	if l == (Limits{}) {
		return nil
	}
	return &metapb.Limits{Iops: &l.IOPS, Bandwidth: &l.Bandwidth, BurstMs: new(uint64(l.Burst.Milliseconds()))}
}

// setLimits changes those limits of a copy of a disk that c has. The burst goes with the last limit.
func (n *State) setLimits(d *Disk, c *metapb.Limits) error {
	l, to := d.Limits, limitsOf(c)
	if c.Iops != nil {
		l.IOPS = to.IOPS
	}
	if c.Bandwidth != nil {
		l.Bandwidth = to.Bandwidth
	}
	if c.BurstMs != nil {
		l.Burst = to.Burst
	}
	switch thing := diskThing(d.Name); {
	case c.GetIops() > maxIOPS || l.IOPS > 0 && l.IOPS < minIOPS:
		return refuse(ErrInvalid, thing, fmt.Sprintf("a limit of %d commands a second", c.GetIops()), fmt.Sprintf("use %d to %d, or none", minIOPS, maxIOPS))
	case l.Bandwidth > 0 && l.Bandwidth < minBandwidth:
		return refuse(ErrInvalid, thing, fmt.Sprintf("a limit of %s a second", exactSize(l.Bandwidth)), "use 1MB or more, or none")
	case c.GetBurstMs() > uint64(maxBurst.Milliseconds()):
		return refuse(ErrInvalid, thing, "a burst of more than a day", "use a time such as 30s")
	case l.IOPS == 0 && l.Bandwidth == 0 && to.Burst > 0:
		return refuse(ErrInvalid, thing, "it has no limit that a burst could exceed", "give --iops or --bandwidth, too")
	case l.IOPS == 0 && l.Bandwidth == 0:
		l = Limits{}
	}
	if l != d.Limits {
		n.event("disk.limits", AboutDisk(d), "changed the limits of disk %s", d.Name)
	}
	d.Limits = l
	return nil
}
