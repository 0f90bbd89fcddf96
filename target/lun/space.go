package lun

import (
	"math"
	"sync/atomic"

	"petal/target/scsi"
)

// Thin provisioning as initiators see it: log page 0Ch, and a unit attention for each threshold
// of mode page 1Ch/02h that is reached (SBC-4 4.7.3.7).

// Space says how much space a disk takes and how much is left for it.
type Space struct {
	Used      uint64 // bytes
	Available uint64 // bytes that can still be written to new places
	Percent   uint8  // how much of the pool is available, 0 to 100
}

// defaultThresholds warns when the pool is 80 % full, and again when it is 95 % full.
var defaultThresholds = func() (t scsi.Thresholds) {
	t.Report = true
	t.Of[scsi.ThresholdWarning] = scsi.Threshold{Enabled: true, Count: 20}
	t.Of[scsi.ThresholdCritical] = scsi.Threshold{Enabled: true, Count: 5}
	return t
}()

// toldThresholds is what a nexus has been told of the thresholds of a unit.
type toldThresholds struct {
	// reached has each threshold as it was set when the nexus was told of it, until it is clear
	// again. Unit.mu guards it.
	reached [len(defaultThresholds.Of)]scsi.Threshold
	offset  atomic.Uint32 // INFORMATION of the pending unit attention
}

// level says where the space is in relation to a threshold.
type level uint8

const (
	levelNear  level = iota // or not known: nothing changes
	levelClear              // the threshold is armed again
	levelReached
)

// levels has the level of each threshold.
type levels [len(defaultThresholds.Of)]level

// WatchSpace tells each nexus once of each threshold that is reached. The caller calls it about
// once a second. full is the percentage of the pool that is known to be in use. It must not waver
// around 80 or 95. UnitConfig.Space is asked only if an initiator has set a threshold of its own.
// WatchSpace does not block.
func (u *Unit) WatchSpace(full int) {
	t := u.modes().thresholdValues()
	var l levels
	for _, k := range []scsi.ThresholdKind{scsi.ThresholdWarning, scsi.ThresholdCritical} {
		if l[k] = levelClear; 100-full <= int(t.Of[k].Count) {
			l[k] = levelReached
		}
	}
	used, available := t.Of[scsi.ThresholdUsed], t.Of[scsi.ThresholdAvailable]
	if !u.tellThresholds(t, l) || !used.Enabled && !available.Enabled || u.cfg.Space == nil || u.measuring.Swap(true) {
		return
	}
	u.cfg.Space(func(s Space) {
		defer u.measuring.Store(false)
		var l levels
		c := u.counts(s)
		l[scsi.ThresholdUsed] = levelOf(int64(used.Count)-int64(c.Used), used)
		l[scsi.ThresholdAvailable] = levelOf(int64(c.Available)-int64(available.Count), available)
		u.tellThresholds(t, l)
	})
}

// levelOf returns the level of a threshold that is so many threshold sets away. A threshold is
// clear only at some distance, so that space which wavers around it causes one unit attention.
func levelOf(left int64, t scsi.Threshold) level {
	switch {
	case left <= 0:
		return levelReached
	case left > int64(t.Count/32):
		return levelClear
	}
	return levelNear
}

// tellThresholds establishes the unit attention for the nexuses that do not know yet of a threshold
// that is reached. If there are several, it names the most severe one. It reports whether the unit
// has a nexus.
func (u *Unit) tellThresholds(t scsi.Thresholds, l levels) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for p := range u.paths {
		offset := 0
		for k, now := range t.Of {
			switch told := &p.threshold.reached[k]; {
			case !t.Report || !now.Enabled || l[k] == levelClear:
				*told = scsi.Threshold{}
			case l[k] == levelReached && *told != now:
				*told, offset = now, scsi.ThresholdKind(k).Offset()
			}
		}
		if offset != 0 {
			p.threshold.offset.Store(uint32(offset))
			p.attention.establish(attentionSoftThreshold)
		}
	}
	return len(u.paths) > 0
}

// counts converts space to threshold sets.
func (u *Unit) counts(s Space) scsi.Resources {
	set := u.block << thresholdExp(u.block)
	return scsi.Resources{Percent: s.Percent,
		Available: uint32(min(s.Available/set, math.MaxUint32)),
		Used:      uint32(min((s.Used+set-1)/set, math.MaxUint32))}
}

// runLogSense answers with log page 0Ch. beginLogSense has answered all other requests.
func runLogSense(c *Command) {
	u := c.path.unit
	u.cfg.Space(func(s Space) {
		c.answer(scsi.AppendLogProvisioning(nil, firstLogParameter(c.CDB), u.counts(s)), scsi.CDB(c.CDB).Length())
		c.Done(c)
	})
}
