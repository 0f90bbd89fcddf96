package session

import (
	"slices"

	"petal/target/iscsi"
	"petal/target/lun"
	"petal/target/scsi"
)

// maxManaging limits the task management functions in progress.
const maxManaging = 64

// manage handles a Task Management Function Request (RFC 7143, section 11.5). With a single connection,
// requests arrive in CmdSN order, so even an immediate request arrives after every task that it may refer to.
func (s *Session) manage(r iscsi.TaskRequest) error {
	if err := s.receive(nil); err != nil {
		return err
	}
	if s.managing >= maxManaging {
		return rejectf(iscsi.RejectTooManyImmediate, "%d task management functions in progress", s.managing)
	}
	s.managing++
	itt, f, lu := r.ITT(), r.Function(), r.LUN()
	s.log.Debug("task management", "function", f.String(), "lun", lu, "ref", r.RefITT())
	reply := func(code lun.Response) {
		s.post(func() { s.taskReply(itt, f, iscsi.TaskResponseCode(code)) })
	}
	switch f {
	case iscsi.AbortTask:
		s.abortTask(r, reply)
	case iscsi.AbortTaskSet, iscsi.ClearTaskSet:
		s.abortAll(onLUN(lu), false, func() { s.nexus.Manage(lun.Function(f), lu, reply) })
	case iscsi.LogicalUnitReset, iscsi.TargetWarmReset, iscsi.TargetColdReset:
		// The session need not abort its own tasks here, because the device server does so through AbortAll. The
		// device server does not abort tasks for a nonexistent logical unit, but such tasks have no effect.
		s.nexus.Manage(lun.Function(f), lu, reply)
	case iscsi.TaskReassign:
		s.taskReply(itt, f, iscsi.TaskReassignNotSupported)
	default:
		s.taskReply(itt, f, iscsi.TaskFunctionNotSupported)
	}
	return nil
}

// taskReply answers a task management function (section 11.6).
func (s *Session) taskReply(itt uint32, f iscsi.TaskFunction, code iscsi.TaskResponseCode) {
	s.managing--
	r := s.out.begin(iscsi.OpTaskResponse).TaskResponse()
	r.SetITT(itt)
	r.SetCode(code)
	s.stamp(r.Response, true)
	s.out.filling.Append(r.BHS, nil, nil)
	if f == iscsi.TargetColdReset && code == iscsi.TaskFunctionComplete {
		// Section 11.5.1: the target "MUST then terminate all of its TCP connections to all
		// initiators". This connection is the first to be closed, after this answer.
		s.reset = true
		s.closeWhenSent(ErrReset)
	}
}

// abortTask ends one task (section 11.6.1). If the task is not found, it was answered before or
// has never arrived:
//
//	RefCmdSN                       answer
//	before ExpCmdSN                task does not exist: it has been answered
//	in the window, before CmdSN    function complete: it will not arrive any more
//	else                           task does not exist
func (s *Session) abortTask(r iscsi.TaskRequest, reply func(lun.Response)) {
	lu := r.LUN()
	t := s.tasks.get(r.RefITT())
	if t != nil && sameLUN(t.LUN, lu) {
		w := &waiter{tasks: 1, done: func() { reply(lun.FunctionComplete) }}
		s.abort(t, false, w)
		s.countDown(w)
		return
	}
	ref := r.RefCmdSN()
	if t == nil && s.window.Contains(ref) && ref.Before(r.CmdSN()) {
		if ref == s.window.First {
			s.window.First++
		}
		reply(lun.FunctionComplete)
		return
	}
	s.nexus.Manage(lun.AbortTask, lu, func(code lun.Response) {
		if code == lun.FunctionComplete {
			code = lun.TaskDoesNotExist
		}
		reply(code)
	})
}

// abort ends a task. If notify is set, the task is answered with TASK ABORTED; otherwise it gets no response. abort
// adds the task to the count of w, which is decremented when the task can no longer take effect.
func (s *Session) abort(t *task, notify bool, w *waiter) {
	w.tasks++
	t.waiters = append(t.waiters, w)
	if t.aborted {
		return
	}
	t.aborted, t.notify = true, notify
	switch {
	case t.phase == running:
		s.nexus.Abort(&t.Command) // the task ends in Done
	case t.filling:
		// The reader ends the task when it has finished writing to the task's buffers.
	default:
		s.end(t)
	}
}

// abortAll aborts all tasks that match, and calls done when none of them can have an effect any
// more.
func (s *Session) abortAll(match func(*task) bool, notify bool, done func()) {
	w := &waiter{tasks: 1, done: done}
	s.tasks.each(func(t *task) {
		if match(t) {
			s.abort(t, notify, w)
		}
	})
	s.countDown(w)
}

// end finishes an aborted task. Data that still arrives for the task is discarded. Such data cannot be
// mistaken for that of a later task, because target transfer tags are not reused.
func (s *Session) end(t *task) {
	if t.phase == held {
		s.heldTasks = slices.DeleteFunc(s.heldTasks, func(h *task) bool { return h == t })
	}
	waiters := t.waiters
	if t.notify && !s.dead {
		t.Status, t.Sense, t.InLen, t.OutLen = uint8(scsi.StatusTaskAborted), nil, 0, 0
		s.answer(t)
	} else {
		s.forget(t)
		s.release(t)
	}
	for _, w := range waiters {
		s.countDown(w)
	}
}

func (s *Session) countDown(w *waiter) {
	if w.tasks--; w.tasks == 0 {
		w.done()
	}
}

// onLUN returns a function that matches the tasks of one logical unit.
func onLUN(lu uint64) func(*task) bool {
	return func(t *task) bool { return sameLUN(t.LUN, lu) }
}

// sameLUN compares 8-byte LUN fields, which have several forms for one number
// (SAM-5, section 4.7).
func sameLUN(a, b uint64) bool {
	if a == b {
		return true
	}
	m, okA := scsi.DecodeLUN(a)
	n, okB := scsi.DecodeLUN(b)
	return okA && okB && m == n
}

// resetMatch returns a function that matches the tasks that AbortAll must end. It leaves out a
// running PERSISTENT RESERVE OUT. That command may be the cause of the abort, and would then wait
// for itself. Leaving it out is safe, because it writes no data.
func resetMatch(lu uint64) func(*task) bool {
	on := onLUN(lu)
	return func(t *task) bool {
		return on(t) && !(t.phase == running && scsi.Opcode(t.cdb[0]) == scsi.OpPersistentOut)
	}
}
