package lun

import (
	"math"
	"sync/atomic"

	"petal/target/scsi"
)

// This file reports thin provisioning to initiators: log page 0Ch, and a unit attention for each threshold of
// mode page 1Ch/02h that is reached (SBC-4 4.7.3.7).

// Space describes how much space a disk uses and how much is available to it.
type Space struct {
	Used      uint64 // bytes
	Available uint64 // bytes that can still be allocated
	Percent   uint8  // how much of the pool is available, 0 to 100
}

// defaultThresholds warns when the pool is 80 % full, and again when it is 95 % full.
var defaultThresholds = func() (t scsi.Thresholds) {
	t.Report = true
	t.Of[scsi.ThresholdWarning] = scsi.Threshold{Enabled: true, Count: 20}
	t.Of[scsi.ThresholdCritical] = scsi.Threshold{Enabled: true, Count: 5}
	return t
}()

// thresholdGrace is the number of calls of WatchSpace for which a new nexus is told of no threshold. Some programs log in
// for a few commands, and fail at any unit attention but that of the login; libvirt's pool iscsi-direct does so at each
// refresh. The calls count from that first unit attention, because such a program visits the LUNs in turn.
const thresholdGrace = 10

// reportedThresholds records which thresholds of a unit have been reported to a nexus.
type reportedThresholds struct {
	// reached has one entry for each threshold. When a threshold is reported, its entry records the threshold's
	// setting at that time. The entry is reset when the threshold clears. Unit.mu guards this field.
	reached [len(defaultThresholds.Of)]scsi.Threshold
	offset  atomic.Uint32 // INFORMATION of the pending unit attention
	age     int           // counts up to thresholdGrace; Unit.mu guards it
}

// level describes whether a threshold is reached.
type level uint8

const (
	levelNear  level = iota // near the threshold, or unknown: nothing changes
	levelClear              // well clear of the threshold, which will be reported when it is next reached
	levelReached
)

// levels has the level of each threshold.
type levels [len(defaultThresholds.Of)]level

// WatchSpace checks the thresholds, and reports each one that is reached once to each nexus. Call it about
// once a second. It does not block. A nexus is told only after it has used the unit for ten calls.
//
// The parameter full is the percentage of the pool that is known to be in use. The caller must apply hysteresis to
// it, because each crossing of a threshold (by default 80 % and 95 %) causes a unit attention. WatchSpace calls
// UnitConfig.Space only if an initiator has enabled a threshold for used or available space.
func (u *Unit) WatchSpace(full int) {
	u.agePaths()
	t := u.modes().thresholdValues()
	var l levels
	for _, k := range []scsi.ThresholdKind{scsi.ThresholdWarning, scsi.ThresholdCritical} {
		if l[k] = levelClear; 100-full <= int(t.Of[k].Count) {
			l[k] = levelReached
		}
	}
	used, available := t.Of[scsi.ThresholdUsed], t.Of[scsi.ThresholdAvailable]
	if !u.notifyThresholds(t, l) || !used.Enabled && !available.Enabled || u.cfg.Space == nil || u.measuring.Swap(true) {
		return
	}
	u.cfg.Space(func(s Space) {
		defer u.measuring.Store(false)
		var l levels
		c := u.counts(s)
		l[scsi.ThresholdUsed] = levelOf(int64(used.Count)-int64(c.Used), used)
		l[scsi.ThresholdAvailable] = levelOf(int64(c.Available)-int64(available.Count), available)
		u.notifyThresholds(t, l)
	})
}

// agePaths counts one call of WatchSpace against the grace of each new path.
func (u *Unit) agePaths() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for p := range u.paths {
		if p.threshold.age < thresholdGrace && !p.attention.has(attentionPowerOn) {
			p.threshold.age++
		}
	}
}

// levelOf returns the level of t. The parameter left is the distance that remains until t is reached, in threshold
// sets (1 MiB each). A threshold clears only when that distance exceeds 1/32 of the threshold's count. Usage that
// oscillates around the threshold therefore causes only one unit attention.
func levelOf(left int64, t scsi.Threshold) level {
	switch {
	case left <= 0:
		return levelReached
	case left > int64(t.Count/32):
		return levelClear
	}
	return levelNear
}

// notifyThresholds establishes a unit attention for each nexus that has not yet been notified of a reached
// threshold. If several thresholds are due, the unit attention names the most severe one. The result is false
// if the unit has no nexus.
func (u *Unit) notifyThresholds(t scsi.Thresholds, l levels) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for p := range u.paths {
		if p.threshold.age < thresholdGrace {
			continue
		}
		offset := 0
		for k, now := range t.Of {
			switch reported := &p.threshold.reached[k]; {
			case !t.Report || !now.Enabled || l[k] == levelClear:
				*reported = scsi.Threshold{}
			case l[k] == levelReached && *reported != now:
				*reported, offset = now, scsi.ThresholdKind(k).Offset()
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
