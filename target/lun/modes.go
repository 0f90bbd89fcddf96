package lun

import (
	"cmp"

	"petal/target/scsi"
)

// modes holds the mode parameters of a unit that can be changed. They are the same at all nodes
// and for all I_T nexuses. They stay until they are changed or the unit is reset. The zero value
// holds the defaults.
type modes struct {
	flags      modeFlags
	thresholds scsi.Thresholds // zero stands for defaultThresholds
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

// modes returns the present mode parameters of the unit. Callers must not modify them.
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
		// Parameters that the list does not contain stay as they are. Those that can't be changed are
		// the same as above, so there is no error.
		values, _ := scsi.ParseModeSelect(c.param, long, s.modes.values(before.WriteCache), capacity)
		m := modesOf(values)
		switch {
		case !c.allowedBy(s): // no barrier stops this command
			return s, conflict
		case m == s.modes:
			return s, good
		case m.thresholds != s.modes.thresholds && !u.reservations.upgraded():
			return s, illegalOutcome(scsi.CodeInvalidFieldInParams) // older nodes would stop serving the unit
		}
		next := s.changed(c.nexus.id, actionModeSelect)
		next.modes = m
		return next, good
	})
}

// tellModes establishes the unit attention MODE PARAMETERS CHANGED for all nexuses except the one
// that changed the parameters. After a reset, the unit attention for the reset includes that.
func (u *Unit) tellModes(old, next *reservationState) {
	if _, reset := next.resetAttention(); reset || old.modes == next.modes {
		return
	}
	for _, p := range u.allPaths() {
		if next.action != actionModeSelect || p.nexus.id != next.actor {
			p.attention.establish(attentionModeChanged)
		}
	}
}
