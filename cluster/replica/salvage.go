package replica

import (
	"math/bits"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// A Write with Op.IfLost first reads its blocks under the block lock, and replaces only those that are lost. It can
// therefore never overwrite data that can still be read. See docs/internals/protocol.md, Kept copies.

// nothingLost ends a Write with IfLost whose blocks are all readable.
func (t *task) nothingLost() {
	t.op.Bad = t.op.mask()
	t.l.readErrors.End(t.op.Key, t.op.Bad)
	t.reply(wire.OK)
}

// replaceLost continues a Write or a Lose with IfLost whose read has failed. It writes the first run of the lost blocks. Zeros take no space.
func (t *task) replaceLost() {
	op, r := t.op, t.rec
	lost, err := t.lostBlocks()
	if err != nil || lost == 0 { // op.Bad has the unreadable blocks, which stay as they are
		t.reply(t.s.statusOf(err))
		return
	}
	if op.Cause == DriveError {
		if lost = t.badSectors(lost); lost == 0 {
			t.end(wire.Medium)
			return
		}
	}
	first := bits.TrailingZeros16(uint16(lost))
	count := bits.TrailingZeros16(^uint16(lost >> first))
	op.Bad = placement.Span(first, count)
	t.l.readErrors.End(op.Key, op.Bad)
	if op.Kind == Lose {
		r.Kind, r.Seals = brick.Seal, lostSeals(op.Bad)
	} else {
		r.Kind = t.takeRun(first, count)
	}
	r.Buf, r.Key, r.Mask, r.Link, r.Bucket, r.Op = t.buf, op.Key, op.Bad, t.l.id, t.bucket, op.ID
	r.Key.Node = t.d.target()
	t.admit()
}

// takeRun copies some blocks of a Write to t.buf, unless they are zeros. It returns the kind of their record.
func (t *task) takeRun(first, count int) brick.Kind {
	op := t.op
	t.buf = t.s.c.Pool.Get(count * bs)
	mem, skip := t.buf.Bytes(), (first-op.first())*bs
	clear(mem[copy(mem, op.Buf.Bytes()[skip:op.bytes()]):]) // a disk may end inside a block
	if onlyZeros(mem) {
		t.buf.Release()
		t.buf = nil
		return brick.Zero
	}
	t.sum(mem)
	return brick.Write
}

// lostBlocks returns those of the unreadable blocks that may be replaced.
func (t *task) lostBlocks() (placement.Mask, error) {
	op, lost := t.op, t.op.Bad
	if op.IfAbsent {
		if t.reader.floor() == 0 {
			return 0, nil
		}
		lost &= t.reader.rd.Absent
	}
	above, inGap := t.d.gapAt(op.Key.Family, op.Key.Chunk)
	if !inGap {
		return lost, nil
	}
	newer := t.newerThanKept(t.d.lineage[len(above):])
	if len(newer) == 0 {
		return lost, nil
	}
	hidden, err := t.l.store.Provisioned(op.Key.Family, newer, op.Key.Chunk, true)
	if err != nil {
		return 0, err
	}
	written, err := t.l.store.Provisioned(op.Key.Family, above, op.Key.Chunk, true)
	return lost &^ (hidden &^ written), err
}

// newerThanKept returns those of the hidden epochs for which no kept copy in service is known to be newer than this member. A salvage
// leaves their blocks alone.
func (t *task) newerThanKept(hidden []placement.Epoch) []placement.Epoch {
	s, gap := t.s.view.Load().state, t.d.gaps.In(t.l.id.Position)
	var bound placement.Epoch
	for _, k := range s.KeptOf(t.l.id) {
		if s.KeptReadable(k) {
			bound = max(bound, gap.BoundOf(k))
		}
	}
	for len(hidden) > 0 && hidden[len(hidden)-1] < bound {
		hidden = hidden[:len(hidden)-1]
	}
	return hidden
}

// badSectors returns those of some blocks that the drive has failed to read for Times.GiveUp. The time starts over whenever a
// block may have got new contents. This head sees its own writes (see submit), but not those of another head, a rollback or a reference.
func (t *task) badSectors(failed placement.Mask) placement.Mask {
	type contents struct {
		link, revoked uint64
		floor         placement.Epoch
	}
	op := t.op
	t.l.readErrors.End(op.Key, op.mask()&^op.Bad)
	return t.l.readErrors.Lasting(op.Key, contents{t.reader.ver, t.d.revoked, t.reader.floor()}, failed, t.s.now(), t.s.c.Times.Current().GiveUp())
}

// keeps reports whether a brick of this node must not erase its former copy of a link.
func (s *Server) keeps(v *view, id placement.LinkID, st *store) bool {
	return v.state != nil && v.state.Keeps(id, placement.Brick{Server: s.c.Self, Number: st.number})
}

// keepData takes the place of discardData for a kept copy.
func (s *Server) keepData(id placement.LinkID, st *store) {
	if s.closed.Load() {
		return
	}
	st.history.drop(id.GMap, s.bucketsOf(id))
	s.notifyMu.Lock()
	defer s.notifyMu.Unlock()
	s.mu.Lock()
	delete(st.leaving, id)
	st.kept[id] = true
	s.mu.Unlock()
	s.updateMembers(s.view.Load())
}

// released returns the kept copies of a brick that v no longer lists, and that belong to no member. s.mu is held.
func (s *Server) released(st *store, v *view) (links []placement.LinkID) {
	for id := range st.kept {
		if s.keeps(v, id, st) {
			continue
		}
		if delete(st.kept, id); v.onBrick(id, st.number) == nil {
			links = append(links, id)
		}
	}
	slices.SortFunc(links, placement.LinkID.Compare)
	return links
}
