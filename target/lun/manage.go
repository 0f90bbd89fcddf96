package lun

import (
	"sync/atomic"

	"petal/target/scsi"
)

// Function is a task management function, by its number in iSCSI
// (RFC 7143 11.5.1).
type Function uint8

const (
	AbortTask        Function = 1
	AbortTaskSet     Function = 2
	ClearACA         Function = 3
	ClearTaskSet     Function = 4
	LogicalUnitReset Function = 5
	TargetWarmReset  Function = 6
	TargetColdReset  Function = 7
	TaskReassign     Function = 8
)

// Response answers a task management function (RFC 7143 11.6.1).
type Response uint8

const (
	FunctionComplete     Response = 0
	TaskDoesNotExist     Response = 1
	LUNDoesNotExist      Response = 2
	FunctionNotSupported Response = 5
	AuthorizationFailed  Response = 6
	FunctionRejected     Response = 255
)

// Manage carries out the part of a task management function that affects more than the session's own tasks.
// It calls done once, from any goroutine, when none of the affected commands can take effect any more.
//
// For LOGICAL UNIT RESET and the two target resets, Manage ends the tasks of every nexus, including n, by
// calling its NexusConfig.AbortAll.
//
// The session itself carries out ABORT TASK, ABORT TASK SET and CLEAR TASK SET, because each nexus has its
// own task set (TST 001b). For these functions Manage reports whether the unit exists. For ABORT TASK SET and
// CLEAR TASK SET it also ends the copies that use the path.
func (n *Nexus) Manage(f Function, lunField uint64, done func(Response)) {
	switch f {
	case TargetWarmReset, TargetColdReset:
		n.device.reset(n, f, done)
		return
	case ClearACA, TaskReassign:
		done(FunctionNotSupported) // NormACA 0; ERL 0
		return
	}
	p := n.path(lunField)
	switch {
	case p == nil:
		done(LUNDoesNotExist)
	case f == LogicalUnitReset:
		p.unit.reset(n, f, func(err error) { done(outcomeOf(err)) })
	case f == AbortTask:
		done(FunctionComplete)
	case f == AbortTaskSet || f == ClearTaskSet:
		n.copies.abort(p, func() { done(FunctionComplete) })
	default:
		done(FunctionNotSupported)
	}
}

// path returns the I_T_L nexus of an 8-byte LUN field, or nil.
func (n *Nexus) path(lunField uint64) *path {
	lun, ok := scsi.DecodeLUN(lunField)
	if !ok {
		return nil
	}
	return (*n.paths.Load())[lun]
}

// reset performs a hard reset of every logical unit that the requesting nexus sees (SAM-5 6.3.2).
//
// A cold reset also ends all sessions of the target. The server ends those on this node, and the other nodes end
// theirs when they see the reset in the stored state. Ending the sessions would also affect units that a mask
// hides from the requesting nexus, so a cold reset is refused if there are such units (RFC 7143 11.5.1).
func (d *Device) reset(by *Nexus, f Function, done func(Response)) {
	units := by.units()
	if f == TargetColdReset && d.hidesFrom(by) {
		done(AuthorizationFailed)
		return
	}
	var failed atomic.Pointer[error]
	whenAll(len(units), func() {
		if err := failed.Load(); err != nil {
			done(outcomeOf(*err))
			return
		}
		done(FunctionComplete)
	}, func(one func()) {
		for _, u := range units {
			u.reset(by, f, func(err error) {
				if err != nil {
					failed.Store(&err)
				}
				one()
			})
		}
	})
}

// outcomeOf returns the response to a reset. If other nodes may have missed the reset, the function is
// rejected, and the initiator escalates its error recovery.
func outcomeOf(err error) Response {
	if err != nil {
		return FunctionRejected
	}
	return FunctionComplete
}

// ResetElsewhere notifies the unit that it was reset through another node. It aborts this node's commands and
// establishes the unit attention for this node's nexuses. hard means that the whole target was reset.
func (u *Unit) ResetElsewhere(hard bool) { u.resetHere(nil, hard, func() {}) }

// reset aborts all commands of the unit and resets its mode pages, RESERVE and PREVENT (SAM-5 6.3.3).
// Persistent reservations are kept. by is the requesting nexus. After done(nil), no earlier command of any
// node can take effect.
func (u *Unit) reset(by *Nexus, f Function, done func(error)) {
	hard, agreed := f != LogicalUnitReset, func() { u.resetState(by, f, done) }
	if u.cfg.Reset == nil {
		u.resetHere(by, hard, agreed)
		return
	}
	// The local and remote resets run concurrently, because a local command that is waiting for data may end
	// only after the other nodes have been asked to refuse it.
	var elsewhere error
	whenAll(2, func() {
		if elsewhere != nil {
			done(elsewhere)
			return
		}
		agreed()
	}, func(one func()) {
		u.cfg.Reset(hard, func(err error) { elsewhere = err; one() })
		u.resetHere(by, hard, one)
	})
}

// resetState resets the stored state that all nodes share. It does not block.
func (u *Unit) resetState(by *Nexus, f Function, done func(error)) {
	reset := func(s *reservationState) *reservationState {
		if f != TargetColdReset && s.modes == (modes{}) && s.reserved == (NexusID{}) {
			return s
		}
		next := s.changed(NexusID{Initiator: by.device.name, Port: by.local.Port}, resetActions[f])
		next.modes, next.reserved = modes{}, NexusID{}
		return next
	}
	if s := u.reservations.state.Load(); s.unreadable != nil || reset(s) == s {
		done(nil)
		return
	}
	go func() {
		_, _, err := u.reservations.change(reset)
		done(err)
	}()
}

var resetActions = [...]uint8{LogicalUnitReset: actionReset, TargetWarmReset: actionWarmReset, TargetColdReset: actionColdReset}

// resetAttention reports whether the last change of the state was a reset, and returns its unit attention.
func (s *reservationState) resetAttention() (k attention, reset bool) {
	if s.action == actionReset {
		return attentionLUReset, true
	}
	return attentionHardReset, s.action == actionWarmReset || s.action == actionColdReset
}

// notifyReset establishes a unit attention if the state s results from a reset. This is the second unit attention
// of the reset. The nexuses got the first when their commands were aborted, before the stored state was reset.
// Between these two steps, a nexus may have reserved the unit or set its mode pages, and must learn that the reset
// has undone this change too.
//
// After a TARGET COLD RESET on another node, notifyReset also ends the sessions of that target.
func (u *Unit) notifyReset(s *reservationState) {
	if k, reset := s.resetAttention(); reset {
		u.attend(k)
	}
	if here, _ := u.cfg.Ports(s.actor.Port); here || s.action != actionColdReset {
		return
	}
	for _, p := range u.allPaths() {
		if p.nexus.device.name == s.actor.Initiator && p.nexus.cfg.Drop != nil {
			p.nexus.cfg.Drop()
		}
	}
}

// resetHere carries out this node's part of a reset.
func (u *Unit) resetHere(by *Nexus, hard bool, done func()) {
	paths, notify, k := u.allPaths(), u.modes().taskAborted(), attentionLUReset
	if hard {
		k = attentionHardReset
	}
	whenAll(len(paths), func() {
		for _, p := range paths {
			p.prevented.Store(false)
			p.attention.establish(k)
		}
		done()
	}, func(one func()) {
		for _, p := range paths {
			p.abortAll(notify && p.nexus != by, one)
		}
	})
}

// abortAll ends all tasks of the path and all copies that use it. If notify is set, the tasks end with TASK
// ABORTED.
func (p *path) abortAll(notify bool, done func()) {
	// Stop the copies now, and again after the tasks have ended, because a task may still start a background
	// copy.
	p.nexus.copies.abort(p, func() {})
	tasksEnded := func() { p.nexus.copies.abort(p, done) }
	if p.nexus.cfg.AbortAll == nil {
		tasksEnded()
		return
	}
	p.nexus.cfg.AbortAll(p.lun, notify, tasksEnded)
}

// whenAll calls start with a callback that must be called n times. The last call of the callback calls done.
// If n is 0, whenAll calls done immediately.
func whenAll(n int, done func(), start func(one func())) {
	if n == 0 {
		done()
		return
	}
	var left atomic.Int64
	left.Store(int64(n))
	start(func() {
		if left.Add(-1) == 0 {
			done()
		}
	})
}
