package lun

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"petal/target/scsi"
)

// reservations is a unit's view of its reservations store.
type reservations struct {
	unit  *Unit
	store Reservations
	// state is never nil.
	state atomic.Pointer[reservationState]

	mu      sync.Mutex // serializes refresh
	version uint64
}

func (r *reservations) open(u *Unit, store Reservations) {
	r.unit, r.store = u, store
	value, version := store.Load()
	s, err := decodeReservations(value)
	if err != nil {
		s = &reservationState{unreadable: err}
	}
	r.state.Store(s)
	r.version = version
	store.Watch(r.refresh)
	r.refresh() // in case the value changed before Watch
}

// refresh loads the stored state. If it has changed, refresh establishes the resulting unit attentions for
// this node's nexuses and aborts the affected commands.
func (r *reservations) refresh() {
	r.mu.Lock()
	defer r.mu.Unlock()
	value, version := r.store.Load()
	if version == r.version {
		return
	}
	next, err := decodeReservations(value)
	if err != nil {
		next = &reservationState{unreadable: err, modes: r.state.Load().modes}
	}
	old := r.state.Load()
	r.state.Store(next)
	r.version = version
	r.unit.gate.drain()
	for _, n := range old.changes(next) {
		for _, p := range r.unit.allPaths() {
			if n.to.covers(p.nexus.id) && p.nexus.id != next.actor {
				p.attention.establish(n.kind)
			}
		}
	}
	r.unit.notifyModes(old, next)
	r.unit.notifyReset(next)
	if next.action == scsi.SAPreemptAbort {
		for _, p := range r.unit.pathsOf(old.removed(next)) {
			p.abortAll(next.modes.taskAborted(), func() {})
		}
	}
	r.unit.releaseLost()
}

// pathsOf returns those of the unit's paths on this node whose nexus is covered by a registration in list.
func (u *Unit) pathsOf(list []registration) []*path {
	return slices.DeleteFunc(u.allPaths(), func(p *path) bool {
		return !slices.ContainsFunc(list, func(r registration) bool { return r.covers(p.nexus.id) })
	})
}

// known returns the ISIDs with which an initiator has a nexus to the unit at this node.
func (u *Unit) known(initiator string) (isids [][6]byte) {
	for _, p := range u.allPaths() {
		if id := p.nexus.id; id.Initiator == initiator && !slices.Contains(isids, id.ISID) {
			isids = append(isids, id.ISID)
		}
	}
	return isids
}

func beginPersistentOut(c *Command) {
	c.takeParam(binary.BigEndian.Uint32(c.CDB[5:]), scsi.PersistentOutMax)
}

// runPersistentOut carries out PERSISTENT RESERVE OUT on its own goroutine, because the store
// must reach agreement with the whole cluster before it returns.
func runPersistentOut(c *Command) {
	if !c.gotAll() {
		return
	}
	o, inCDB, e := scsi.ParsePersistentOut(scsi.CDB(c.CDB), c.param)
	if e != nil {
		c.paramError(e, inCDB)
		c.Done(c)
		return
	}
	go c.persistentOut(o)
}

// persistentOut applies the request to the stored state.
func (c *Command) persistentOut(o scsi.PersistentOut) {
	var out outcome
	s, next, err := c.path.unit.reservations.change(func(s *reservationState) (next *reservationState) {
		next, out = s.apply(c.nexus.id, o, c.path.unit.known)
		return next
	})
	switch {
	case err != nil:
		c.drop() // the outcome is unknown, so no status would be correct
	case next != s && next.action == scsi.SAPreemptAbort:
		c.endPreempted(s, next)
	default:
		c.finishOutcome(out)
	}
}

// endPreempted completes a PREEMPT AND ABORT. It aborts the tasks of the preempted nexuses on this node, and
// returns GOOD to the initiator when they have ended.
func (c *Command) endPreempted(s, next *reservationState) {
	paths := c.path.unit.pathsOf(s.removed(next))
	whenAll(len(paths), func() { c.finish(scsi.StatusGood) }, func(one func()) {
		for _, p := range paths {
			p.abortAll(next.modes.taskAborted(), one)
		}
	})
}

func (c *Command) finishOutcome(o outcome) {
	if o.status == scsi.StatusCheckCondition {
		c.finishCheck(o.sense)
		return
	}
	c.finish(o.status)
}

// paramError sets the sense data of a bad parameter list or CDB field.
func (c *Command) paramError(e *scsi.ParamError, inCDB bool) {
	switch {
	case e.Length:
		c.illegal(scsi.CodeParameterListLength)
	case inCDB:
		c.badField(e.Byte, e.Bit)
	default:
		c.badParam(e.Byte, e.Bit)
	}
}

// beginPersistentIn answers immediately if this node's state is certain to be current. Otherwise runPersistentIn
// brings the state up to date and then answers.
func beginPersistentIn(c *Command) {
	if c.path.unit.reservations.isCurrent() {
		c.answerPersistentIn()
	}
}

func runPersistentIn(c *Command) {
	c.whenCurrent(func() {
		c.answerPersistentIn()
		c.Done(c)
	})
}

func (c *Command) answerPersistentIn() {
	s := c.path.unit.reservations.state.Load()
	switch {
	case s.unreadable != nil:
		c.Drop = true
		c.status(scsi.StatusBusy)
		return
	case s.reserved != (NexusID{}):
		c.status(scsi.StatusReservationConflict) // SPC-2 5.5.1: even for the nexus that has reserved the unit
		return
	}
	var data []byte
	switch scsi.CDB(c.CDB).ServiceAction() {
	case scsi.SAReadKeys:
		keys := make([]uint64, len(s.registrations))
		for i := range s.registrations {
			keys[i] = s.registrations[i].key
		}
		data = scsi.AppendReadKeys(nil, s.generation, keys)
	case scsi.SAReadReservation:
		data = scsi.AppendReadReservation(nil, s.generation, s.typ, s.holderKey())
	case scsi.SAReportCapability:
		data = scsi.AppendReportCapabilities(nil, s.aptpl)
	case scsi.SAReadFullStatus:
		data = scsi.AppendReadFullStatus(nil, s.generation, s.fullStatus())
	}
	c.answer(data, scsi.CDB(c.CDB).Length())
}

func (s *reservationState) fullStatus() []scsi.FullStatus {
	list := make([]scsi.FullStatus, len(s.registrations))
	for i := range s.registrations {
		r := &s.registrations[i]
		list[i] = scsi.FullStatus{
			Key:        r.key,
			Holder:     s.typ.AllRegistrants() || s.typ != scsi.NoReservation && r.covers(s.holder),
			Type:       s.typ,
			AllPorts:   r.allPorts,
			TargetPort: r.nexus.Port,
			Initiator:  scsi.TransportID{Name: r.nexus.Initiator, ISID: r.nexus.ISID, HasISID: true},
		}
	}
	return list
}

// String returns the state as text for logs.
func (s *reservationState) String() string {
	return fmt.Sprintf("generation %d, %v, %d registrations", s.generation, s.typ, len(s.registrations))
}
