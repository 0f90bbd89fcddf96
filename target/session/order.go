package session

// attribute is a task attribute (SAM-5, section 8.6). ACA is omitted: this target never establishes an ACA
// condition, so it refuses commands with that attribute.
type attribute uint8

const (
	simple attribute = iota
	ordered
	headOfQueue
	attributes // the number of attributes
)

// mustWait defines the ordering within a task set (SAM-5, section 8.7). The first index is the attribute of a new
// task, and the second is the attribute of an earlier, unfinished task. The entry is true if the new task must stay
// dormant while the earlier task is in the set.
var mustWait = [attributes][attributes]bool{
	//            simple ordered headOfQueue    <- earlier, unfinished
	simple:      {false, true, true},
	ordered:     {true, true, true},
	headOfQueue: {false, false, false},
}

// taskSet holds the unfinished tasks of one I_T_L nexus, in the order of their CmdSN. Each I_T nexus has its
// own task sets, which the control mode page reports as TST=001b.
//
// Invariant: the field unfinished counts the tasks in the list by attribute, and the field dormant counts the tasks
// that are not enabled.
type taskSet struct {
	lun         uint64
	first, last *task
	unfinished  [attributes]int
	dormant     int
}

// enter puts t at the end of the set and decides whether it is enabled.
func (s *taskSet) enter(t *task) {
	t.set, t.before, t.after = s, s.last, nil
	if s.last != nil {
		s.last.after = t
	} else {
		s.first = t
	}
	s.last = t
	t.enabled = !waits(t.attr, &s.unfinished)
	s.unfinished[t.attr]++
	if !t.enabled {
		s.dormant++
	}
}

// leave removes t from the set. It enables the tasks that no longer have to wait, appends them to ready, and
// returns the extended slice.
func (s *taskSet) leave(t *task, ready []*task) []*task {
	if t.before != nil {
		t.before.after = t.after
	} else {
		s.first = t.after
	}
	if t.after != nil {
		t.after.before = t.before
	} else {
		s.last = t.before
	}
	t.set, t.before, t.after = nil, nil, nil
	s.unfinished[t.attr]--
	if !t.enabled {
		s.dormant--
	}
	if s.dormant == 0 {
		return ready
	}
	var earlier [attributes]int
	for e := s.first; e != nil; e = e.after {
		if !e.enabled && !waits(e.attr, &earlier) {
			e.enabled = true
			s.dormant--
			ready = append(ready, e)
		}
		earlier[e.attr]++
	}
	return ready
}

// waits reports whether a task with attribute a has to wait for any of the
// unfinished tasks before it.
func waits(a attribute, unfinished *[attributes]int) bool {
	for b, n := range unfinished {
		if n > 0 && mustWait[a][b] {
			return true
		}
	}
	return false
}
