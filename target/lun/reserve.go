package lun

import (
	"slices"

	"petal/target/scsi"
)

// This file implements persistent reservations (SPC-4 5.12) as a pure state machine:
//
//	next, outcome := state.apply(nexus, request, known)
//	attentions    := changes(state, next)
//
// A state is immutable, so commands can share a pointer to it. It also contains the other properties of a
// unit that all nodes share: the holder of a RESERVE reservation (legacy.go) and the mode parameters
// (modes.go).
//
// ALL_TG_PT creates one registration that covers every target port, including future ones. Such a registration can
// be removed only as a whole, not for a single port.

// registrationsMax limits the registrations of a unit. It is four times the number needed by 64 hosts with 4
// paths each.
const registrationsMax = 1024

// registration is one registered I_T nexus. If allPorts is set, the registration covers one initiator port at
// all target ports, and nexus.Port is 0.
type registration struct {
	nexus    NexusID
	allPorts bool
	key      uint64
}

// covers reports whether the registration covers the nexus.
func (r *registration) covers(id NexusID) bool {
	return r.nexus.Initiator == id.Initiator && r.nexus.ISID == id.ISID &&
		(r.allPorts || r.nexus.Port == id.Port)
}

// reservationState holds the reservations and mode parameters of a unit. Its invariants are:
//   - If there is a reservation (typ), there is at least one registration.
//   - The holder of a reservation other than All Registrants is covered by a registration.
//   - No key is zero, and no nexus is covered by two registrations.
//   - There are no registrations while the unit is reserved by RESERVE.
type reservationState struct {
	generation    uint32 // PRgeneration
	aptpl         bool
	registrations []registration // in the order in which they were made
	typ           scsi.ReservationType
	holder        NexusID // zero for the All Registrants types

	reserved NexusID // the nexus that has reserved the unit by RESERVE (SPC-2), or none
	modes    modes

	// action and actor describe the change that led to this state. Every node derives its unit attentions and
	// aborts from them. action is a service action of PERSISTENT RESERVE OUT or one of the constants below.
	action uint8
	actor  NexusID

	// unreadable is the error from decoding the stored state, or nil. If it is set, the holder of any
	// reservation is unknown. The unit keeps its LUN, but an initiator that uses it loses its session.
	unreadable error
}

// These changes are not service actions of PERSISTENT RESERVE OUT.
const (
	actionReserveUnit uint8 = 0x80 + iota // RESERVE
	actionReleaseUnit                     // RELEASE, or the loss of the nexus
	actionModeSelect
	actionReset     // LOGICAL UNIT RESET
	actionColdReset // cold reset of the target named by actor.Initiator, received on actor.Port
	actionWarmReset
)

// find returns the index of the registration that covers the nexus, or -1.
func (s *reservationState) find(id NexusID) int {
	return slices.IndexFunc(s.registrations, func(r registration) bool { return r.covers(id) })
}

// holds reports whether the nexus holds the reservation.
func (s *reservationState) holds(id NexusID) bool {
	switch {
	case s.typ == scsi.NoReservation:
		return false
	case s.typ.AllRegistrants():
		return s.find(id) >= 0
	default:
		return s.holder == id
	}
}

// holderKey returns the key that READ RESERVATION reports and that PREEMPT compares.
func (s *reservationState) holderKey() uint64 {
	if s.typ == scsi.NoReservation || s.typ.AllRegistrants() {
		return 0
	}
	if i := s.find(s.holder); i >= 0 {
		return s.registrations[i].key
	}
	return 0
}

// outcome is the result of a PERSISTENT RESERVE OUT. The zero value is GOOD.
type outcome struct {
	status scsi.Status
	sense  scsi.Sense
}

var (
	good     = outcome{}
	conflict = outcome{status: scsi.StatusReservationConflict}
)

func illegalOutcome(code scsi.Code) outcome {
	return outcome{scsi.StatusCheckCondition, scsi.Sense{Key: scsi.KeyIllegalRequest, Code: code}}
}

func badParamOutcome(at int, bit int8) outcome {
	o := illegalOutcome(scsi.CodeInvalidFieldInParams)
	o.sense.Field, o.sense.HasField = scsi.FieldPointer{Byte: uint16(at), Bit: bit}, true
	return o
}

// Offsets in the parameter list, for field pointers.
const (
	paramActionKey = 8
	paramFlags     = 20
	paramTransport = 28
	paramMoveTo    = 24
)

// apply carries out a PERSISTENT RESERVE OUT of the nexus. If nothing changes, next is s itself. The function known
// returns the ISIDs with which an initiator is logged in. apply needs them for a TransportID without an ISID, which
// stands for all ports of the initiator.
func (s *reservationState) apply(id NexusID, o scsi.PersistentOut, known func(initiator string) [][6]byte) (next *reservationState, out outcome) {
	if s.reserved != (NexusID{}) {
		return s, conflict // SPC-2 5.5.1: even for the nexus that has reserved the unit
	}
	if o.Action == scsi.SARegister || o.Action == scsi.SARegisterIgnore {
		return s.register(id, o, known)
	}
	// All other actions need a registered nexus that knows its key (SPC-4 5.12.10 ff.).
	me := s.find(id)
	if me < 0 || s.registrations[me].key != o.Key {
		return s, conflict
	}
	switch o.Action {
	case scsi.SAReserve:
		return s.reserve(id, o)
	case scsi.SARelease:
		return s.release(id, o)
	case scsi.SAClear:
		next = s.changed(id, o.Action)
		next.generation++
		next.registrations = nil
		next.typ, next.holder = scsi.NoReservation, NexusID{}
		return next, good
	case scsi.SAPreempt, scsi.SAPreemptAbort:
		return s.preempt(id, o)
	case scsi.SARegisterMove:
		return s.move(id, o)
	}
	return s, illegalOutcome(scsi.CodeInvalidFieldInCDB)
}

// changed returns a copy of the state, for a change by the nexus.
func (s *reservationState) changed(id NexusID, action uint8) *reservationState {
	next := *s
	next.registrations = slices.Clone(s.registrations)
	next.action, next.actor = action, id
	return &next
}

// register carries out REGISTER and REGISTER AND IGNORE EXISTING KEY (SPC-4 5.12.7).
func (s *reservationState) register(id NexusID, o scsi.PersistentOut, known func(string) [][6]byte) (*reservationState, outcome) {
	me := s.find(id)
	if o.Action == scsi.SARegister {
		want := uint64(0)
		if me >= 0 {
			want = s.registrations[me].key
		}
		if o.Key != want {
			return s, conflict
		}
	}
	if o.SpecifyPorts != nil && me >= 0 {
		return s, badParamOutcome(paramFlags, 3)
	}
	switch {
	case me < 0 && o.ActionKey == 0:
		return s, good
	case o.ActionKey == 0:
		next := s.changed(id, o.Action)
		next.generation++
		next.remove(func(i int) bool { return i == me })
		return next, good
	case me >= 0:
		next := s.changed(id, o.Action)
		next.generation++
		next.aptpl = o.APTPL
		next.registrations[me].key = o.ActionKey
		if o.AllPorts && !next.widen(me) {
			return s, badParamOutcome(paramFlags, 2)
		}
		return next, good
	}
	next := s.changed(id, o.Action)
	next.generation++
	next.aptpl = o.APTPL
	if out := next.add(id, o, known); out != good {
		return s, out
	}
	return next, good
}

// widen extends a registration to all target ports, unless the same initiator port has another
// registration.
func (s *reservationState) widen(i int) bool {
	r := &s.registrations[i]
	for j := range s.registrations {
		o := &s.registrations[j].nexus
		if j != i && o.Initiator == r.nexus.Initiator && o.ISID == r.nexus.ISID {
			return false
		}
	}
	r.allPorts, r.nexus.Port = true, 0
	return true
}

// add registers the nexus. With SPEC_I_PT it also registers the initiator ports in the parameter
// list.
func (s *reservationState) add(id NexusID, o scsi.PersistentOut, known func(string) [][6]byte) outcome {
	add := func(id NexusID) bool {
		s.registrations = append(s.registrations, registration{nexus: id, key: o.ActionKey})
		return !o.AllPorts || s.widen(len(s.registrations)-1)
	}
	if !add(id) {
		return badParamOutcome(paramFlags, 2)
	}
	for _, t := range o.SpecifyPorts {
		isids := [][6]byte{t.ISID}
		if !t.HasISID {
			isids = known(t.Name)
		}
		for _, isid := range isids {
			other := NexusID{Initiator: t.Name, ISID: isid, Port: id.Port}
			if other == id {
				continue
			}
			if s.find(other) >= 0 || !add(other) {
				return badParamOutcome(paramTransport, -1)
			}
		}
	}
	if len(s.registrations) > registrationsMax {
		return illegalOutcome(scsi.CodeInsufficientRegResource)
	}
	return good
}

// remove deletes the registrations at the indexes for which drop returns true. If no holder of the
// reservation remains registered, it also releases the reservation (SPC-4 5.12.11.2.2).
func (s *reservationState) remove(drop func(i int) bool) {
	kept := s.registrations[:0:0]
	for i, r := range s.registrations {
		if !drop(i) {
			kept = append(kept, r)
		}
	}
	s.registrations = kept
	held := len(kept) > 0 && (s.typ.AllRegistrants() || s.find(s.holder) >= 0)
	if !held {
		s.typ, s.holder = scsi.NoReservation, NexusID{}
	}
}

// reserve carries out RESERVE (SPC-4 5.12.10).
func (s *reservationState) reserve(id NexusID, o scsi.PersistentOut) (*reservationState, outcome) {
	if s.typ != scsi.NoReservation {
		if s.holds(id) && s.typ == o.Type {
			return s, good
		}
		return s, conflict
	}
	next := s.changed(id, o.Action)
	next.take(id, o.Type)
	return next, good
}

func (s *reservationState) take(id NexusID, t scsi.ReservationType) {
	s.typ, s.holder = t, NexusID{}
	if !t.AllRegistrants() {
		s.holder = id
	}
}

// release carries out RELEASE (SPC-4 5.12.11.2.1).
func (s *reservationState) release(id NexusID, o scsi.PersistentOut) (*reservationState, outcome) {
	if !s.holds(id) {
		return s, good
	}
	if s.typ != o.Type {
		return s, illegalOutcome(scsi.CodeInvalidRelease)
	}
	next := s.changed(id, o.Action)
	next.typ, next.holder = scsi.NoReservation, NexusID{}
	return next, good
}

// preempt carries out PREEMPT and PREEMPT AND ABORT (SPC-4 5.12.11.4, table 61).
func (s *reservationState) preempt(id NexusID, o scsi.PersistentOut) (*reservationState, outcome) {
	me := s.find(id)
	all := s.typ.AllRegistrants()
	match := func(i int) bool { return s.registrations[i].key == o.ActionKey }
	takes := false // whether the reservation passes to this nexus
	switch {
	case o.ActionKey == 0 && all:
		takes, match = true, func(int) bool { return true }
	case o.ActionKey == 0:
		return s, badParamOutcome(paramActionKey, -1)
	case s.typ != scsi.NoReservation && !all && s.holderKey() == o.ActionKey:
		takes = true
	}
	if !takes && !slices.ContainsFunc(s.registrations, func(r registration) bool { return r.key == o.ActionKey }) {
		return s, conflict
	}
	next := s.changed(id, o.Action)
	next.generation++
	if takes {
		// The preempting nexus itself stays registered.
		next.remove(func(i int) bool { return i != me && match(i) })
		next.take(id, o.Type)
	} else {
		next.remove(match)
	}
	return next, good
}

// move carries out REGISTER AND MOVE (SPC-4 5.12.8).
func (s *reservationState) move(id NexusID, o scsi.PersistentOut) (*reservationState, outcome) {
	if s.typ == scsi.NoReservation || s.typ.AllRegistrants() || !s.holds(id) {
		return s, conflict
	}
	to := NexusID{Initiator: o.MoveTo.Name, ISID: o.MoveTo.ISID, Port: o.MovePort}
	switch {
	case o.ActionKey == 0:
		return s, badParamOutcome(paramActionKey, -1)
	case !o.MoveTo.HasISID, to == id:
		return s, badParamOutcome(paramMoveTo, -1)
	}
	next := s.changed(id, o.Action)
	next.generation++
	next.aptpl = o.APTPL
	if i := next.find(to); i >= 0 {
		next.registrations[i].key = o.ActionKey
	} else {
		if len(next.registrations) == registrationsMax {
			return s, illegalOutcome(scsi.CodeInsufficientRegResource)
		}
		next.registrations = append(next.registrations, registration{nexus: to, key: o.ActionKey})
	}
	next.holder = to
	if o.Unregister {
		mine := next.find(id)
		if next.registrations[mine].covers(to) {
			return s, badParamOutcome(paramMoveTo, -1)
		}
		next.remove(func(i int) bool { return i == mine })
	}
	return next, good
}

// revokes reports whether the change from s to next takes access away from a nexus. If so, a command that is
// allowed in the state s but forbidden in the state next must not take effect after the change.
func (s *reservationState) revokes(next *reservationState) bool {
	switch next.action {
	case scsi.SAReserve, scsi.SAPreempt, scsi.SAPreemptAbort, scsi.SARegisterMove, scsi.SAClear:
		return true
	case actionReserveUnit:
		return s.reserved != next.reserved
	case actionModeSelect:
		return next.modes.softwareProtect() && !s.modes.softwareProtect()
	}
	return len(next.registrations) < len(s.registrations)
}

// removed returns the registrations that are in the state s but not in the state next. It omits those of the nexus
// that made the change.
func (s *reservationState) removed(next *reservationState) []registration {
	var gone []registration
	for _, r := range s.registrations {
		still := slices.ContainsFunc(next.registrations, func(o registration) bool {
			return o.nexus == r.nexus || o.covers(r.nexus)
		})
		if !still && !r.covers(next.actor) {
			gone = append(gone, r)
		}
	}
	return gone
}

// notice is a unit attention that a change of reservations establishes.
type notice struct {
	to   registration
	kind attention
}

// changes returns the unit attentions for the step from s to next (SPC-4 5.12.11).
func (s *reservationState) changes(next *reservationState) (list []notice) {
	preempted := next.action == scsi.SAPreempt || next.action == scsi.SAPreemptAbort
	for _, r := range s.removed(next) {
		switch {
		case next.action == scsi.SAClear:
			list = append(list, notice{r, attentionReservationsPreempted})
		case preempted:
			list = append(list, notice{r, attentionRegistrationsPreempted})
		}
	}
	// RESERVATIONS RELEASED is sent to the registrants that had access through a reservation that has ended
	// or changed its type.
	ended := s.typ.Registrants() && next.typ == scsi.NoReservation && next.action != scsi.SAClear
	retyped := preempted && s.typ != scsi.NoReservation && next.typ != scsi.NoReservation && s.typ != next.typ
	if ended || retyped {
		for _, r := range next.registrations {
			if !r.covers(next.actor) {
				list = append(list, notice{r, attentionReservationsReleased})
			}
		}
	}
	return list
}
