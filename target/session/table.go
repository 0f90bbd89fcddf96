package session

// taskTable finds a task by its initiator task tag. It is a hash table whose chains are linked through
// task.chain, so it never allocates. The low bits of the tag serve as the hash. They are well distributed,
// because initiators use either consecutive tags or the index of a command slot.
type taskTable struct {
	chains [tableChains]*task
	count  int
}

const tableChains = 128 // a power of two

func (h *taskTable) get(itt uint32) *task {
	for t := h.chains[itt%tableChains]; t != nil; t = t.chain {
		if t.itt == itt {
			return t
		}
	}
	return nil
}

// put adds t. Its tag must not be in the table.
func (h *taskTable) put(t *task) {
	head := &h.chains[t.itt%tableChains]
	t.chain, *head = *head, t
	h.count++
}

// remove removes t, which must be in the table.
func (h *taskTable) remove(t *task) {
	at := &h.chains[t.itt%tableChains]
	for *at != t {
		at = &(*at).chain
	}
	*at, t.chain = t.chain, nil
	h.count--
}

// each calls f for every task. f may remove the task that it gets.
func (h *taskTable) each(f func(*task)) {
	for i := range h.chains {
		for t := h.chains[i]; t != nil; {
			next := t.chain
			f(t)
			t = next
		}
	}
}
