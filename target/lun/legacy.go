package lun

import "petal/target/scsi"

// This file implements RESERVE and RELEASE (SPC-2 7.21 and 7.17). The logical unit is reserved for one I_T
// nexus, on all nodes, until that nexus releases it or is lost, or the unit is reset. Reinstating a session
// does not lose its nexus (RFC 7143 4.4.3.2).
//
// If the holder is lost, a node releases the unit on its behalf. Normally this is the node that owns the
// holder's target port, as soon as the holder has no session there. If that node is down, any other node
// releases the unit.

// reserveUnit carries out RESERVE.
func (s *reservationState) reserveUnit(id NexusID) (*reservationState, outcome) {
	switch {
	case len(s.registrations) > 0:
		return s, s.compatible(id)
	case s.reserved != id && s.reserved != (NexusID{}):
		return s, conflict
	}
	// Create a new state even if the nexus already holds the unit. A node may be releasing the unit at this
	// moment, because an earlier session of the nexus was lost. The new version of the state makes that
	// release fail.
	next := s.changed(id, actionReserveUnit)
	next.reserved = id
	return next, good
}

// releaseUnit carries out RELEASE. A RELEASE by a nexus that has not reserved the unit is no
// error (SPC-2 7.17.1).
func (s *reservationState) releaseUnit(id NexusID) (*reservationState, outcome) {
	switch {
	case len(s.registrations) > 0:
		return s, s.compatible(id)
	case s.reserved != id:
		return s, good
	}
	next := s.changed(id, actionReleaseUnit)
	next.reserved = NexusID{}
	return next, good
}

// compatible returns the outcome of RESERVE and RELEASE while the unit has persistent registrations (SPC-4
// 5.13.3). The commands then change nothing. A nexus that has access through a persistent reservation gets
// GOOD, and any other nexus gets RESERVATION CONFLICT.
func (s *reservationState) compatible(id NexusID) outcome {
	if s.holds(id) || s.typ.Registrants() && s.find(id) >= 0 {
		return good
	}
	return conflict
}

// beginReserve refuses the forms of RESERVE (10) and RELEASE (10) for third
// parties and extents.
func beginReserve(c *Command) {
	if c.row.Len == 10 {
		if c.CDB[1]&0x12 != 0 {
			c.badField(1, 4)
		}
		return
	}
	if c.CDB[1]&0x11 != 0 {
		c.badField(1, 4)
	}
}

func runReserve(c *Command) {
	if _, down := c.path.unit.cfg.Ports(c.nexus.local.Port); down {
		// The other nodes still consider this node down, and would release the reservation.
		c.finish(scsi.StatusBusy)
		return
	}
	go func() {
		u := c.path.unit
		if u.release() != nil {
			c.drop()
			return
		}
		u.clearLost(c.nexus.local) // the loss of an earlier session must not release the reservation that this session makes
		c.changeReservations((*reservationState).reserveUnit)
	}()
}

func runRelease(c *Command) { go c.changeReservations((*reservationState).releaseUnit) }

// changeReservations carries out a command that changes the unit's state with f.
func (c *Command) changeReservations(f func(*reservationState, NexusID) (*reservationState, outcome)) {
	var out outcome
	_, _, err := c.path.unit.reservations.change(func(s *reservationState) (next *reservationState) {
		id := c.nexus.local
		if len(s.registrations) > 0 { // registrations identify a nexus by Nexus.id, not by Nexus.local
			id = c.nexus.id
		}
		next, out = f(s, id)
		return next
	})
	if err != nil {
		c.drop() // the outcome is unknown, so no status would be correct
		return
	}
	c.finishOutcome(out)
}

// releaseLost releases a unit whose holder is lost. It does not block.
func (u *Unit) releaseLost() {
	if !u.holderLost(u.reservations.state.Load()) || u.closed.Load() {
		return
	}
	go func() {
		if u.release() != nil { // for example, there is no majority
			u.cfg.AfterFunc(dropPause, u.releaseLost)
		}
	}()
}

// release is the blocking form of releaseLost.
func (u *Unit) release() error {
	if !u.holderLost(u.reservations.state.Load()) {
		return nil
	}
	_, _, err := u.reservations.change(func(s *reservationState) *reservationState {
		if !u.holderLost(s) {
			return s
		}
		next := s.changed(s.reserved, actionReleaseUnit)
		next.reserved = NexusID{}
		return next
	})
	return err
}

// holderLost reports whether the unit is reserved for a nexus that is lost.
func (u *Unit) holderLost(s *reservationState) bool {
	if s.reserved == (NexusID{}) {
		return false
	}
	here, down := u.cfg.Ports(s.reserved.Port)
	if here {
		return !u.keptSession(s.reserved)
	}
	return down
}

// keptSession reports whether the nexus has had a session here without interruption since it
// reserved the unit.
func (u *Unit) keptSession(id NexusID) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return id != u.lost && u.hasSession(id)
}

// recordLost records that the nexus id is lost, if it holds the unit by RESERVE and has no session left. The nexus
// may log in again before the unit is released. Without this record, keptSession would then find the new session
// and overlook the loss. The caller holds mu.
func (u *Unit) recordLost(id NexusID) {
	if u.reservations.state.Load().reserved == id && !u.hasSession(id) {
		u.lost = id
	}
}

func (u *Unit) clearLost(id NexusID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.lost == id {
		u.lost = NexusID{}
	}
}

// hasSession reports whether the nexus has a session here, or is about to have
// another one. The caller holds mu.
func (u *Unit) hasSession(id NexusID) bool {
	for p := range u.paths {
		if p.nexus.local == id {
			return true
		}
	}
	return u.returning[id] > 0
}

// Reinstate announces that a new session of the nexus is about to replace the current session, if any. The nexus
// then keeps its RESERVE reservations while it is between the two sessions. After the call, the caller ends the
// old session. The caller must call done when the new session is attached or has failed.
func (d *Device) Reinstate(cfg NexusConfig) (done func()) {
	units, id := *d.units.Load(), cfg.holder()
	for _, u := range units {
		u.expectSessions(id, 1)
	}
	return func() {
		for _, u := range units {
			u.expectSessions(id, -1)
			u.releaseLost()
		}
	}
}

func (u *Unit) expectSessions(id NexusID, n int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.returning[id] += n; u.returning[id] == 0 {
		delete(u.returning, id)
		u.recordLost(id)
	}
}
