package lun

import (
	"cmp"

	"petal/target/scsi"
)

// modes holds the changeable mode parameters of a unit. They are shared by all nodes and all I_T nexuses, and
// persist until they are changed or the unit is reset. The zero value holds the defaults.
type modes struct {
	flags      modeFlags
	thresholds scsi.Thresholds // zero means defaultThresholds
}

// modeFlags are the parameters of the control mode page.
type modeFlags uint8

const (
	modeDescriptorSense modeFlags = 1 << iota // D_SENSE
	modeSoftwareProtect                       // SWP
	modeTaskAborted                           // TAS
	modesAll            = modeDescriptorSense | modeSoftwareProtect | modeTaskAborted
)

func (m *modes) descriptorSense() bool { return m.flags&modeDescriptorSense != 0 }
func (m *modes) softwareProtect() bool { return m.flags&modeSoftwareProtect != 0 }
func (m *modes) taskAborted() bool     { return m.flags&modeTaskAborted != 0 }

func (m *modes) thresholdValues() scsi.Thresholds { return cmp.Or(m.thresholds, defaultThresholds) }

// modes returns the current mode parameters of the unit. Callers must not modify them.
func (u *Unit) modes() *modes { return &u.reservations.state.Load().modes }

func (m *modes) values(writeCache bool) scsi.ModeValues {
	return scsi.ModeValues{WriteCache: writeCache, DescriptorSense: m.descriptorSense(),
		SoftwareProtect: m.softwareProtect(), TaskAborted: m.taskAborted(), Thresholds: m.thresholdValues()}
}

func modesOf(v scsi.ModeValues) (m modes) {
	if v.DescriptorSense {
		m.flags |= modeDescriptorSense
	}
	if v.SoftwareProtect {
		m.flags |= modeSoftwareProtect
	}
	if v.TaskAborted {
		m.flags |= modeTaskAborted
	}
	if v.Thresholds != defaultThresholds {
		m.thresholds = v.Thresholds
	}
	return m
}

func runModeSelect(c *Command) {
	if !c.gotAll() {
		return
	}
	u, long := c.path.unit, c.row.Len == 10
	before, capacity := u.modeValues(), u.capacity()
	if _, e := scsi.ParseModeSelect(c.param, long, before, capacity); e != nil {
		c.paramError(e, false)
		c.Done(c)
		return
	}
	go c.changeReservations(func(s *reservationState, _ NexusID) (*reservationState, outcome) {
		// Parameters that are not in the list keep their values. Parsing cannot fail here, because the
		// unchangeable parameters are the same as in the check above.
		values, _ := scsi.ParseModeSelect(c.param, long, s.modes.values(before.WriteCache), capacity)
		m := modesOf(values)
		switch {
		case !c.allowedBy(s):
			// The reservations have changed since Run checked them. Such a change waits for disk I/O that
			// has passed the check, but does not wait for MODE SELECT.
			return s, conflict
		case m == s.modes:
			return s, good
		case m.thresholds != s.modes.thresholds && !u.reservations.upgraded():
			// nodes of an older version cannot read thresholds, and would stop serving the unit
			return s, illegalOutcome(scsi.CodeInvalidFieldInParams)
		}
		next := s.changed(c.nexus.id, actionModeSelect)
		next.modes = m
		return next, good
	})
}

// notifyModes establishes the unit attention MODE PARAMETERS CHANGED for all nexuses except the one that
// changed the parameters. It does nothing after a reset, whose unit attention implies the change.
func (u *Unit) notifyModes(old, next *reservationState) {
	if _, reset := next.resetAttention(); reset || old.modes == next.modes {
		return
	}
	for _, p := range u.allPaths() {
		if next.action != actionModeSelect || p.nexus.id != next.actor {
			p.attention.establish(attentionModeChanged)
		}
	}
}
