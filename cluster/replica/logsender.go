package replica

import (
	"cmp"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/link"
	"petal/cluster/wire"
	"petal/placement"
)

// logSender sends a member the records of a bucket that it lacks, in order and with their original stamps (R10). A
// record that is not known to be committed is sent with its data from the journal. A committed record is sent with
// the current contents of its blocks. A later record may have written those contents. That is safe because all
// later records are sent too.
type logSender struct {
	l    *linkMember
	e    link.Effect
	recs []rangeRecord
	rd   brick.ReadOp
	at   int // index in recs of the record being read
}

type rangeRecord struct {
	stamp    placement.Stamp
	op       placement.OpID
	key      placement.Key
	mask     placement.Mask
	excluded placement.Members
	zero     bool // the record has no data
	seals    *placement.Seals
	child    placement.Epoch // the child epoch, if the record is a move in doubt
	flags    wire.Flags
	task     *task // holds the data of a record in doubt; nil for a committed record
	sum      [placement.BlocksPerChunk]uint32
	refs     cache.Refs
}

// rangeMax is the maximum number of records that are sent individually. A member that lacks more records of
// one bucket receives a list of blocks to fetch instead.
const rangeMax = 256

// sendRange handles link.EffectSendRange. The link's state machine is in the state link.Opening, so it neither
// commits nor admits records in the range while they are being sent.
func (l *linkMember) sendRange(e link.Effect) {
	x := &logSender{l: l, e: e}
	moved := false // the range has a move that cannot be sent, because it is committed or its merge is complete
	known := l.store.history.since(l.id.GMap, e.Bucket, e.Prev, e.Stamp, func(p *committedRecord) {
		moved = moved || len(x.recs) > 0 && x.recs[len(x.recs)-1].stamp == p.stamp // only a move has two entries
		x.recs = append(x.recs, rangeRecord{stamp: p.stamp, op: p.op, key: p.key, mask: p.mask, excluded: e.Members})
	})
	for _, t := range l.tasks {
		if t == nil || t.rec.Bucket != e.Bucket {
			continue
		}
		if s := t.rec.Stamp(); e.Prev.Before(s) && !e.Stamp.Before(s) {
			t.users.Add(1) // keep the task until x.release
			moved = moved || t.isMove() && l.s.view.Load().childGone(t.rec)
			x.recs = append(x.recs, rangeRecord{
				stamp: s, op: t.rec.Op, key: t.rec.Key, mask: t.rec.Mask, excluded: t.rec.Excluded | e.Members,
				zero: t.rec.Kind != brick.Write, seals: t.rec.Seals, child: t.rec.Child, task: t, sum: t.rec.Sum, flags: flagsOf(t.rec),
			})
		}
	}
	slices.SortFunc(x.recs, func(a, b rangeRecord) int {
		return cmp.Or(cmp.Compare(a.stamp.Ver, b.stamp.Ver), cmp.Compare(a.stamp.Seq, b.stamp.Seq))
	})
	x.rd.Done = func(*brick.ReadOp) { x.read() }
	if !known || moved || len(x.recs) == 0 || len(x.recs) > rangeMax {
		l.worker.add(x.sendSyncPoint)
		return
	}
	l.afterUnlock = append(l.afterUnlock, x.next)
}

// current reports whether the link is still opening and still has the version for which the records were
// requested. While both are true, no record in the range is committed or discarded.
func (x *logSender) current() bool {
	x.l.lock()
	defer x.l.unlockAndRun()
	return x.valid()
}

func (x *logSender) valid() bool {
	return x.l.ver == x.e.Ver && x.l.m.State() == link.Opening && !x.l.closed
}

// next reads the data of the next record, or sends all records if none is left to read.
func (x *logSender) next() {
	for ; x.at < len(x.recs); x.at++ {
		r := &x.recs[x.at]
		switch {
		case !x.current():
			x.release()
			return
		case r.zero:
		case r.task != nil && r.task.buf != nil:
			r.refs = cache.Refs{{Buf: r.task.buf.Retain(), Len: r.task.buf.Len()}}
		case r.task != nil:
			x.l.store.ReadPrepared(r.task.rec, &x.rd)
			return
		default:
			x.rd.Family, x.rd.Lineage, x.rd.Chunk, x.rd.Raw = r.key.Family, []placement.Epoch{r.key.Node}, r.key.Chunk, true
			x.rd.First = firstBlock(r.mask)
			x.rd.Count = lastBlock(r.mask) - x.rd.First + 1
			x.l.store.Read(&x.rd)
			return
		}
	}
	x.send()
}

func (x *logSender) read() {
	r := &x.recs[x.at]
	if !x.current() {
		x.rd.Bufs.Release()
		x.release()
		return
	}
	// If a block of the record is absent now, it has been erased since. The first epoch is an exception, because
	// it stores zeros as absent blocks.
	if erased := r.key.Node != 1 && x.rd.Absent&r.mask != 0; x.rd.Err != nil || erased {
		x.rd.Bufs.Release()
		x.l.worker.add(x.sendSyncPoint) // the blocks are unreadable here, sealed or erased; the member will fetch them
		return
	}
	if r.task != nil {
		r.sum = r.task.rec.Sum // ReadPrepared may have changed the checksums
		r.refs, x.rd.Bufs = x.rd.Bufs, nil
	} else {
		x.pick(r)
	}
	x.at++
	x.next()
}

// pick selects the record's blocks from the range that was read.
func (x *logSender) pick(r *rangeRecord) {
	i, n := x.rd.First, 0
	for _, ref := range x.rd.Bufs {
		for off := 0; off < ref.Len; off += placement.BlockSize {
			if r.mask>>i&1 != 0 {
				r.refs.Add(ref.Buf, ref.Off+off, placement.BlockSize)
				r.sum[n] = checksum(ref.Bytes()[off : off+placement.BlockSize])
				n++
			}
			i++
		}
	}
	x.rd.Bufs.Release()
	r.zero = x.rd.Zero&r.mask == r.mask
}

// send sends the records, each with the stamp of its predecessor.
func (x *logSender) send() {
	l := x.l
	l.lock()
	prev := x.e.Prev
	if x.valid() {
		for i := range x.recs {
			r := &x.recs[i]
			msg := link.Msg{
				Kind: link.MsgRecover, Ver: x.e.Ver, Bucket: x.e.Bucket, Stamp: r.stamp, Prev: prev, Excluded: r.excluded,
			}
			p := &payload{key: r.key, mask: r.mask, sum: &r.sum, refs: r.refs, seals: r.seals, child: r.child, flags: r.flags}
			if r.zero {
				p.refs = nil
			}
			if l.s.view.Load().mergesInto(r.key) { // neither the history nor the journal stores the merge flag
				p.flags |= wire.FlagMerge
			}
			l.sendRecord(x.e.Member, &msg, r.op, p)
			prev = r.stamp
		}
	}
	l.unlockAndRun()
	x.release()
}

func (x *logSender) release() {
	for i := range x.recs {
		x.recs[i].refs.Release()
		if t := x.recs[i].task; t != nil {
			x.recs[i].task = nil
			t.unref()
		}
	}
}

// sendSyncPoint sends a list of blocks to fetch in place of the records. The list holds the blocks that the
// records change. If the store's history has forgotten some of the records, the list covers the whole bucket
// (R11). The worker calls it.
func (x *logSender) sendSyncPoint() {
	l := x.l
	l.lock()
	known := l.store.history.since(l.id.GMap, x.e.Bucket, x.e.Prev, x.e.Stamp, func(*committedRecord) {})
	l.unlockAndRun()
	var marks []brick.Mark
	var err error
	if !known {
		marks, err = l.appendOpeningList(nil, &x.e)
	}
	if len(marks) > 0 && x.awaitsCheck() {
		l.s.c.Clock.AfterFunc(hidePause, func() { l.worker.add(x.sendSyncPoint) })
		return
	}
	defer x.release()
	if err != nil {
		return
	}
	for _, r := range x.recs {
		marks = append(marks, changedBy(&brick.Record{Key: r.key, Child: r.child, Bucket: x.e.Bucket, Mask: r.mask})...)
	}
	var keep []brick.Mark
	if !known {
		if marks, keep, err = l.allBlocks(x.e.Bucket, false, marks); err != nil {
			return
		}
	}
	e := x.e
	e.Session, e.Common = 0, e.Prev
	if x.current() && l.handOver(&e, nil) && l.sendParts(&e, codeKeep, nil, keep) {
		l.sendMarks(&e, marks, !known)
	}
}

// awaitsCheck reports whether a list cannot be passed on yet. Its receiver has lost nothing, so it may have the only good copy of a block.
func (x *logSender) awaitsCheck() bool {
	x.l.lock()
	defer x.l.unlockAndRun()
	return x.valid() && !x.l.mayHide(x.e.Member, x.e)
}
