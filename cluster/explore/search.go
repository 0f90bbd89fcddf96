package explore

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"petal/cluster/link"
)

// Result is the outcome of a search.
type Result struct {
	States, Moves int
	Depth         int
	Complete      bool     // every state was visited; false if the search stopped early
	Trace         []string // the shortest path to a violation, or nil
	Violation     string
}

func (r *Result) String() string {
	t := fmt.Sprintf("%d states, %d moves, depth %d", r.States, r.Moves, r.Depth)
	switch {
	case r.Trace != nil:
		return fmt.Sprintf("%s: %s\n\t%s", t, r.Violation, strings.Join(r.Trace, "\n\t"))
	case !r.Complete:
		return t + ", not complete"
	}
	return t + ", complete"
}

// searcher visits the states breadth first. It keeps a state's encoding until its successors are generated,
// and its 64-bit hash permanently.
type searcher struct {
	k      *Case
	s, t   *state
	seen   *hashSet
	seed   maphash.Seed
	parent []int32 // parent of each state, for the trace
	how    []move
	buf    []byte
}

// Search tries every order of events of a case, but stops at maxStates.
func Search(k *Case, maxStates int) *Result {
	q := &searcher{k: k, s: newState(k), t: newState(k), seen: newHashSet(), seed: maphash.MakeSeed()}
	first := newState(k)
	first.begin()
	res := &Result{}
	q.buf = first.encode(q.buf[:0])
	q.add(-1, move{})
	now := &frontier{}
	now.push(q.buf, 0)
	for ; now.n > 0; res.Depth++ {
		next := &frontier{}
		stop := false
		now.each(func(b []byte, id int32) bool {
			stop = q.expand(b, id, next, res, maxStates)
			return !stop
		})
		if stop {
			return res
		}
		now = next
	}
	res.Complete = true
	return res
}

func (q *searcher) add(parent int32, mv move) bool {
	if !q.seen.add(maphash.Bytes(q.seed, q.buf)) {
		return false
	}
	q.parent = append(q.parent, parent)
	q.how = append(q.how, mv)
	return true
}

// expand generates all successors of a state, and reports whether the search should stop.
func (q *searcher) expand(b []byte, id int32, next *frontier, res *Result, maxStates int) (stop bool) {
	q.s.decode(b)
	var moves []move
	q.s.each(func(mv move) { moves = append(moves, mv) })
	went := false
	for _, mv := range moves {
		q.t.decode(b)
		if !q.t.do(mv) {
			went = went || q.t.full
			continue
		}
		went = true
		res.Moves++
		if bad := q.t.violation(); bad != "" {
			res.States, res.Violation = len(q.parent), bad
			res.Trace = q.trace(id, mv)
			return true
		}
		q.t.doUnobservable()
		q.buf = q.t.encode(q.buf[:0])
		if !q.add(id, mv) {
			continue
		}
		next.push(q.buf, int32(len(q.parent)-1))
		if len(q.parent) >= maxStates {
			res.States = len(q.parent)
			return true
		}
	}
	res.States = len(q.parent)
	if stuck := q.s.stuck(); !went && stuck != "" {
		res.Violation = stuck
		res.Trace = q.trace(id, move{})
		return true
	}
	return false
}

func (q *searcher) trace(id int32, last move) []string {
	var how []move
	if last.kind != 0 {
		how = append(how, last)
	}
	for ; id > 0; id = q.parent[id] {
		how = append(how, q.how[id])
	}
	s := newState(q.k)
	s.begin()
	var t []string
	for _, mv := range slices.Backward(how) {
		t = append(t, s.describe(mv))
		s.do(mv)
		s.doUnobservable()
	}
	return t
}

// doUnobservable reduces the state space by immediately making the moves whose timing no other move can
// observe:
//
//   - A node that is not a member neither serves nor sends. It applies all commands that do not make it a
//     member, and its connections come up.
//   - A message with an older link version than its receiver's is dropped whenever it arrives.
//   - The connection of a crashed node closes as soon as it is empty. The moment matters only while a member
//     is joining.
func (s *state) doUnobservable() {
	w := &s.w
	for x := range s.k.Members {
		for v := &w.nodes[x]; v.slot == 0 && v.up && v.raft && v.applied < w.nlog && !s.begins(x); {
			s.apply(x, 1)
		}
	}
	for a := range s.k.Members {
		for b := range s.k.Members {
			for a != b && s.k.Fault == 0 && w.nodes[b].up && w.q[a][b].n > 0 && uint64(w.q[a][b].m[0].ver) < uint64(s.w.view(b).ver) {
				s.deliver(a, b)
			}
			if a < b && w.net[pairOf(a, b)] == netDying && w.q[a][b].n == 0 && w.q[b][a].n == 0 && !s.m[a].Joining() && !s.m[b].Joining() {
				s.disconnect(a, b)
			}
			if a < b && w.net[pairOf(a, b)] == netDown && w.nodes[a].up && w.nodes[b].up && !s.knows(a, b) && !s.knows(b, a) {
				s.connect(a, b)
			}
		}
	}
}

// violation describes the safety violation in a state, or returns "".
func (s *state) violation() string {
	if !s.w.explained(s.k) {
		return "no register explains the answers"
	}
	lost := uint8(1<<len(s.k.Blocks) - 1)
	c := s.w.current()
	for x := range s.k.Members {
		if m, ok := c.slot(x); ok && !c.blank.Has(m) && !s.w.nodes[x].dead {
			lost &= s.w.nodes[x].brick.lacking()
		}
	}
	if lost != 0 {
		return fmt.Sprintf("no member has blocks %b", lost)
	}
	return ""
}

// stuck describes the liveness violation in a state without further moves, or returns "". All faults have
// healed in such a state, so every member should be in sync and open.
func (s *state) stuck() string {
	c := s.w.current()
	if c.ver >= s.k.MaxVer || s.w.nlog == maxLog {
		return ""
	}
	for x := range s.k.Members {
		if _, member := c.slot(x); !member || s.w.nodes[x].dead {
			continue
		}
		if _, in := c.member(x); !in || s.m[x].State() != link.Open {
			return fmt.Sprintf("%s is %s forever", nodeName(uint8(x)), s.m[x].State())
		}
	}
	return ""
}

func (s *state) encode(b []byte) []byte {
	c := codec{b: b}
	c.world(&s.w, s.k)
	b = c.b
	for x := range s.k.Members {
		if s.w.nodes[x].slot != 0 {
			b = s.m[x].AppendState(b)
		}
	}
	return b
}

func (s *state) decode(b []byte) {
	s.w, s.full = world{}, false
	c := codec{b: b, read: true}
	c.world(&s.w, s.k)
	b = c.b
	for x := range s.k.Members {
		slot := s.w.nodes[x].slot
		if slot == 0 {
			s.m[x] = s.idle
			continue
		}
		m := &s.made[x][slot-1]
		if *m == nil {
			*m = s.machine(int(slot) - 1)
		}
		s.m[x] = *m
		b = s.m[x].LoadState(b)
	}
}

// hashSet is a set of 64-bit hashes. It uses open addressing and is at most two thirds full.
type hashSet struct {
	slots []uint64
	n     int
}

func newHashSet() *hashSet { return &hashSet{slots: make([]uint64, 1<<16)} }

// add reports whether h is new.
func (t *hashSet) add(h uint64) bool {
	h = max(h, 1) // 0 marks an empty slot
	if 3*t.n >= 2*len(t.slots) {
		old := t.slots
		t.slots, t.n = make([]uint64, 2*len(old)), 0
		for _, h := range old {
			if h != 0 {
				t.add(h)
			}
		}
	}
	for i := h & uint64(len(t.slots)-1); ; i = (i + 1) & uint64(len(t.slots)-1) {
		switch t.slots[i] {
		case h:
			return false
		case 0:
			t.slots[i] = h
			t.n++
			return true
		}
	}
}

// frontier holds the encoded states of one depth, in large buffers that are released as they are read.
type frontier struct {
	pieces [][]byte
	n      int
}

const pieceSize = 1 << 20

func (f *frontier) push(b []byte, id int32) {
	need := len(b) + 8
	if len(f.pieces) == 0 || cap(f.pieces[len(f.pieces)-1])-len(f.pieces[len(f.pieces)-1]) < need {
		f.pieces = append(f.pieces, make([]byte, 0, pieceSize))
	}
	p := &f.pieces[len(f.pieces)-1]
	*p = binary.LittleEndian.AppendUint32(*p, uint32(len(b)))
	*p = binary.LittleEndian.AppendUint32(*p, uint32(id))
	*p = append(*p, b...)
	f.n++
}

func (f *frontier) each(g func(b []byte, id int32) bool) {
	for i, p := range f.pieces {
		for len(p) > 0 {
			n, id := binary.LittleEndian.Uint32(p), int32(binary.LittleEndian.Uint32(p[4:]))
			if !g(p[8:8+n], id) {
				return
			}
			p = p[8+n:]
		}
		f.pieces[i] = nil
	}
}
