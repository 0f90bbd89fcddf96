package replica

import (
	"fmt"

	"petal/cluster/brick"
	"petal/placement"
)

// spy is a brick that traces the operations on the chunk selected by -chunk.
type spy struct {
	*brick.Brick
	n *node
}

func (s spy) trace(k placement.Key, format string, args ...any) {
	if *chunkFlag >= 0 && k.Chunk == placement.Chunk(*chunkFlag) {
		fmt.Printf("%v node %d: %s\n", s.n.w.now, s.n.id, fmt.Sprintf(format, args...))
	}
}

func first2(r *brick.Record) string {
	if r.Buf == nil {
		return "zeros"
	}
	return fmt.Sprintf("%x", r.Buf.Bytes()[:2])
}

func (s spy) Append(r *brick.Record) error {
	err := s.Brick.Append(r)
	s.trace(r.Key, "append %v %v mask %x excluded %x %s: %v", r.Stamp(), r.Kind, r.Mask, r.Excluded, first2(r), err)
	return err
}

func (s spy) Commit(r *brick.Record) {
	s.trace(r.Key, "commit %v mask %x %s", r.Stamp(), r.Mask, first2(r))
	s.Brick.Commit(r)
}

func (s spy) Abandon(r *brick.Record, done func(error)) {
	s.trace(r.Key, "abandon %v mask %x", r.Stamp(), r.Mask)
	s.Brick.Abandon(r, done)
}

func (s spy) AppendFill(r *brick.Record) error {
	s.trace(r.Key, "fill %v mask %x %s", r.Kind, r.Mask, first2(r))
	return s.Brick.AppendFill(r)
}

func (s spy) AddMissing(l placement.LinkID, b placement.Bucket, ms []brick.Mark, last placement.Stamp, done func(error)) {
	for _, m := range ms {
		s.trace(m.Key, "missing %x, last %v", m.Mask, last)
	}
	s.Brick.AddMissing(l, b, ms, last, done)
}

func (s spy) AddMarks(l placement.LinkID, who placement.Members, ms []brick.Mark, ver uint64, done func(error)) {
	for _, m := range ms {
		s.trace(m.Key, "mark %x for %b", m.Mask, who)
	}
	s.Brick.AddMarks(l, who, ms, ver, done)
}

// Read delays its result until release if node.holds is set.
func (s spy) Read(op *brick.ReadOp) {
	if s.n.holds {
		done := op.Done
		op.Done = func(op *brick.ReadOp) {
			op.Done = done
			s.n.held = append(s.n.held, func() { done(op) })
		}
	}
	s.Brick.Read(op)
}

func (s spy) ReadTogether(ops []*brick.ReadOp) {
	if s.n.holds {
		readEach(s, ops)
	} else {
		s.Brick.ReadTogether(ops)
	}
}

// readEach implements ReadTogether for a brick that intercepts Read.
func readEach(s Store, ops []*brick.ReadOp) {
	for _, op := range ops {
		s.Read(op)
	}
}

func (n *node) release() {
	n.holds = false
	held := n.held
	n.held = nil
	for _, f := range held {
		f()
	}
}
