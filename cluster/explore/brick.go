package explore

import (
	"slices"

	"petal/cluster/link"
	"petal/placement"
)

// brick models the parts of a brick that a link uses: a journal that becomes durable record by record,
// destaged blocks, marks, missing blocks, and the index of R11. A block's value is the number of the write
// that produced it, or 0 if it is empty.
type brick struct {
	recs        [maxRecs]rec // the journal, in append order
	nrecs       uint8
	todo        [maxTodo]todo // pending updates; those of one class become durable in order
	ntodo       uint8
	destaged    [maxBlocks]uint8         // destaged block values
	last        [maxBlocks]stamp         // per bucket: last stamp durably known to be committed
	gone        [maxBlocks]stamp         // per bucket: records up to this stamp have left the journal
	floor       [maxBlocks]stamp         // per bucket: the index has every record after this stamp
	index       [maxWrites]indexed       // by write
	missing     uint8                    // missing blocks, as seen by reads
	missed      uint8                    // missing blocks, as stored durably
	resyncBound uint8                    // durable; records up to this link version might fail to list the members out of sync as excluded
	marks       [maxMembers]uint8        // durable marks for each member, not including those in recs
	past        [maxBlocks]commitHistory // per bucket: committed records, not including those in recs
}

// commitHistory holds, for each link version, the sequence number of a bucket's last committed record.
type commitHistory [maxVers]uint8

func (p *commitHistory) add(s stamp) { p[s.ver] = max(p[s.ver], s.seq) }

func (p *commitHistory) join(q *commitHistory) {
	for v, seq := range q {
		p.add(stamp{uint8(v), seq})
	}
}

// common returns the highest stamp in the history that is not after s.
func (p *commitHistory) common(s stamp) stamp {
	for v := int(s.ver); v > 0; v-- {
		switch seq := p[v]; {
		case seq > 0 && v == int(s.ver):
			return stamp{s.ver, min(seq, s.seq)}
		case seq > 0:
			return stamp{uint8(v), seq}
		}
	}
	return stamp{}
}

// history returns the full commit history of a bucket.
func (d *brick) history(bucket uint8) commitHistory {
	p := d.past[bucket]
	for _, r := range d.recs[:d.nrecs] {
		if r.bucket == bucket && r.committed {
			p.add(r.stamp)
		}
	}
	return p
}

// rec is a record in the journal.
type rec struct {
	stamp     stamp
	write     uint8 // ID of the write
	val       uint8 // resulting block value: the write's ID+1, or that of a later write if the record was rebuilt from destaged data
	bucket    uint8
	block     uint8
	excluded  placement.Members
	durable   bool
	committed bool // not durable; a crash clears it
	after     bool // appended after the block last became missing, so its commit makes the block present
}

type indexed struct {
	on       bool
	stamp    stamp
	excluded placement.Members
}

type todoKind uint8

const (
	todoRecord   todoKind = iota + 1 // a journal record
	todoMark                         // EffectMark
	todoDiscard                      // EffectDiscard
	todoMiss                         // EffectStoreSyncPoint
	todoFinish                       // EffectFinishSyncPoint
	todoHandover                     // marks that came with EffectStoreSyncPoint
	todoDrop                         // EffectDropMarks
)

type todo struct {
	kind    todoKind
	stamp   stamp // stamp of the record or sync point
	bucket  uint8
	blocks  uint8
	members placement.Members
}

func (d *brick) find(bucket uint8, s stamp) *rec {
	for i := range d.recs[:d.nrecs] {
		if d.recs[i].stamp == s && d.recs[i].bucket == bucket {
			return &d.recs[i]
		}
	}
	return nil
}

func (d *brick) remove(i int) {
	copy(d.recs[i:], d.recs[i+1:d.nrecs])
	d.nrecs--
	d.recs[d.nrecs] = rec{}
}

// forget removes a record, if it exists, from the journal and the index.
func (d *brick) forget(bucket uint8, s stamp) {
	if i := slices.IndexFunc(d.recs[:d.nrecs], func(r rec) bool { return r.stamp == s && r.bucket == bucket }); i >= 0 {
		d.index[d.recs[i].write] = indexed{}
		d.remove(i)
	}
}

func (d *brick) later(t todo) { d.todo[d.ntodo] = t; d.ntodo++ }

func (d *brick) room() bool { return d.nrecs < maxRecs && d.ntodo+4 <= maxTodo }

// class is a queue of pending updates. Updates of one class become durable in order; there is no order
// between classes.
type class uint8

const (
	records class = iota
	voids
	rest
)

func (k todoKind) class() class {
	switch k {
	case todoRecord:
		return records
	case todoDiscard:
		return voids
	}
	return rest
}

// next returns the index of the first pending update of a class, or -1.
func (d *brick) next(c class) int {
	return slices.IndexFunc(d.todo[:d.ntodo], func(t todo) bool { return t.kind.class() == c })
}

func (d *brick) did(i int) {
	copy(d.todo[i:], d.todo[i+1:d.ntodo])
	d.ntodo--
	d.todo[d.ntodo] = todo{}
}

// append adds a record that is not durable yet.
func (d *brick) append(r rec) {
	r.after = true
	d.recs[d.nrecs] = r
	d.nrecs++
	d.index[r.write] = indexed{true, r.stamp, r.excluded}
	d.later(todo{kind: todoRecord, stamp: r.stamp, bucket: r.bucket})
}

// miss immediately makes blocks missing for reads; the caller queues the durable update. Records appended
// earlier do not make the blocks present again.
func (d *brick) miss(blocks uint8) {
	d.missing |= blocks
	for i := range d.recs[:d.nrecs] {
		if blocks>>d.recs[i].block&1 != 0 {
			d.recs[i].after = false
		}
	}
}

func (d *brick) commit(bucket uint8, s stamp) bool {
	r := d.find(bucket, s)
	if r == nil {
		return false
	}
	r.committed = true
	if r.after {
		d.missing &^= 1 << r.block
	}
	return true
}

// inDoubt reports whether a block has an uncommitted record (R4).
func (d *brick) inDoubt(block uint8) bool {
	return slices.ContainsFunc(d.recs[:d.nrecs], func(r rec) bool { return r.block == block && !r.committed })
}

// value returns the result of reading a block that is not missing.
func (d *brick) value(block uint8) uint8 {
	v := d.destaged[block]
	for _, r := range d.recs[:d.nrecs] {
		if r.block == block && r.committed && r.after {
			v = r.val
		}
	}
	return v
}

// prepared is like value, but includes records in doubt (M5).
func (d *brick) prepared(block uint8) uint8 {
	v := d.value(block)
	for _, r := range d.recs[:d.nrecs] {
		if r.block == block {
			v = r.val
		}
	}
	return v
}

// destage moves all committed, durable records out of the journal, and reports whether there were any.
func (d *brick) destage() bool {
	some := false
	for i := 0; i < int(d.nrecs); {
		r := d.recs[i]
		if !r.committed || !r.durable {
			i++
			continue
		}
		some = true
		if r.after {
			d.destaged[r.block] = r.val
			d.missed &^= 1 << r.block
		}
		d.last[r.bucket].advance(r.stamp)
		d.gone[r.bucket].advance(r.stamp)
		d.past[r.bucket].add(r.stamp)
		for m := range d.marks {
			if r.excluded.Has(placement.Member(m)) {
				d.marks[m] |= 1 << r.block
			}
		}
		d.remove(i)
	}
	return some
}

// fill stores a fetched block if it is still missing.
func (d *brick) fill(block, val uint8) {
	if d.missing>>block&1 == 0 {
		return
	}
	d.destaged[block] = val
	d.missing &^= 1 << block
	d.missed &^= 1 << block
}

// dropping reports whether an EffectDropMarks is still pending.
func (d *brick) dropping(e *link.Effect) bool {
	return slices.ContainsFunc(d.todo[:d.ntodo], func(t todo) bool { return t.kind == todoDrop && t.members.Has(e.Member) && t.stamp.ver == uint8(e.Ver) })
}

// lacking returns the blocks that would be missing after a crash.
func (d *brick) lacking() uint8 {
	b := d.missed
	for _, r := range d.recs[:d.nrecs] {
		if r.durable && r.after {
			b &^= 1 << r.block
		}
	}
	return b
}

// lacks returns the blocks that are marked for a member.
func (d *brick) lacks(m placement.Member) uint8 {
	b := d.marks[m]
	for _, r := range d.recs[:d.nrecs] {
		if r.excluded.Has(m) {
			b |= 1 << r.block
		}
	}
	return b
}

// dropMarks deletes the marks for member m that were made before link version ver. The state machine creates
// no new marks until it is notified of the deletion.
func (d *brick) dropMarks(m placement.Member, ver uint8) {
	d.marks[m] = 0
	for i := range d.recs[:d.nrecs] {
		if r := &d.recs[i]; r.stamp.ver < ver {
			r.excluded = r.excluded.Without(m)
		}
	}
}

// crash discards all volatile state and rebuilds the index from the journal.
func (d *brick) crash() {
	for i := 0; i < int(d.nrecs); {
		if !d.recs[i].durable {
			d.remove(i)
			continue
		}
		d.recs[i].committed = false
		i++
	}
	d.todo, d.ntodo = [maxTodo]todo{}, 0
	d.missing = d.missed
	d.reindex()
}

// corrupt drops the last record of the journal, and reports whether there was one.
func (d *brick) corrupt() bool {
	if d.nrecs == 0 {
		return false
	}
	d.remove(int(d.nrecs) - 1)
	d.reindex()
	return true
}

func (d *brick) reindex() {
	d.index = [maxWrites]indexed{}
	d.floor = d.gone
	for _, r := range d.recs[:d.nrecs] {
		d.index[r.write] = indexed{true, r.stamp, r.excluded}
	}
}
