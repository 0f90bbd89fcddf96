package lun

import "petal/target/scsi"

// access holds the rights of a nexus under one state of the reservations. It is cached with the
// path, because searching the registrations for each command would take too long.
type access struct {
	state      *reservationState
	registered bool
	holder     bool
}

func (p *path) accessUnder(s *reservationState) *access {
	if a := p.access.Load(); a != nil && a.state == s {
		return a
	}
	id := p.nexus.id
	a := &access{state: s, registered: s.find(id) >= 0, holder: s.holds(id)}
	p.access.Store(a)
	return a
}

// conflictMatrix defines which commands a nexus may still run while a reservation excludes it. An entry is
// true if the command is allowed. A reservation excludes every nexus except its holder and, for the
// Registrants Only and All Registrants types, the registered nexuses (SPC-4 tables 65 and 66, SBC-3 table 13;
// for RESERVE, SPC-2 table 9). The columns are:
//
//	Write Exclusive types | Exclusive Access types | RESERVE by another nexus
var conflictMatrix = [scsi.ConflictCount][3]bool{
	scsi.ConflictNever:   {true, true, true},
	scsi.ConflictLegacy:  {true, true, false},
	scsi.ConflictRead:    {true, false, false},
	scsi.ConflictWrite:   {false, false, false},
	scsi.ConflictStart:   {false, false, false}, // see allowed for the exception
	scsi.ConflictPrevent: {false, false, false}, // see allowed for the exception
	scsi.ConflictAgreed:  {true, true, true},    // the methods of reservationState check these commands
}

const (
	underWriteExclusive = iota
	underExclusiveAccess
	underReserve
)

// reservationAllows reports whether the reservations allow the command. It sets c.seen to the state that
// allowed the command, or to nil.
func (c *Command) reservationAllows() bool {
	s := c.path.unit.reservations.state.Load()
	if !c.allowedBy(s) {
		s = nil
	}
	c.seen = s
	return s != nil
}

func (c *Command) allowedBy(s *reservationState) bool {
	under, restricted := c.path.restriction(s)
	return !restricted || c.allowed(under)
}

// allows reports whether the current reservations allow the path to read (ConflictRead) or write
// (ConflictWrite).
func (p *path) allows(class scsi.Conflict) bool {
	under, restricted := p.restriction(p.unit.reservations.state.Load())
	return !restricted || conflictMatrix[class][under]
}

// restriction returns the column of conflictMatrix that applies to the path. restricted is false if no
// reservation excludes the path.
func (p *path) restriction(s *reservationState) (under int, restricted bool) {
	switch {
	case s.unreadable != nil:
		return underExclusiveAccess, true
	case s.reserved != (NexusID{}):
		return underReserve, s.reserved != p.nexus.local
	case s.typ == scsi.NoReservation:
		return 0, false
	}
	a := p.accessUnder(s)
	if a.holder || a.registered && s.typ.Registrants() {
		return 0, false
	}
	if s.typ.Exclusive() {
		return underExclusiveAccess, true
	}
	return underWriteExclusive, true
}

// allowed looks the command up in the given column of conflictMatrix. It also allows two commands that the matrix
// forbids: START STOP UNIT that starts the unit (except under RESERVE), and PREVENT ALLOW MEDIUM REMOVAL that
// allows removal.
func (c *Command) allowed(under int) bool {
	switch {
	case c.row.Conflict == scsi.ConflictStart && under != underReserve && c.CDB[4]&0xF1 == 1,
		c.row.Conflict == scsi.ConflictPrevent && c.CDB[4]&3 == 0:
		return true
	}
	return conflictMatrix[c.row.Conflict][under]
}
