package lun

import (
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"

	"petal/target/scsi"
)

// span is a range of n bytes that starts at the offset off.
type span struct{ off, n uint64 }

func (s span) end() uint64 { return s.off + s.n }

// clip returns the intersection of s and o. Its length may be 0.
func (s span) clip(o span) span {
	from := max(s.off, o.off)
	return span{from, max(from, min(s.end(), o.end())) - from}
}

// stream is a list of ranges of a unit, treated as one sequence of bytes. It is the source or the destination
// of a copy.
type stream struct {
	path  *path
	spans []span
}

// streamOf returns the stream for the given block ranges. ok is false if a range extends beyond the unit.
func streamOf(p *path, ranges ...scsi.BlockRange) (s stream, ok bool) {
	capacity := p.unit.blocks()
	s.path = p
	for _, r := range ranges {
		if r.LBA > capacity || uint64(r.Blocks) > capacity-r.LBA {
			return s, false
		}
		s.spans = append(s.spans, span{r.LBA * p.unit.block, uint64(r.Blocks) * p.unit.block})
	}
	return s, true
}

func (s stream) length() (n uint64) {
	for _, r := range s.spans {
		n += r.n
	}
	return n
}

// part returns a section of the stream s. The argument selects the section, and its offset is relative to the
// start of s.
func (s stream) part(of span) stream {
	part, at := stream{path: s.path}, uint64(0)
	for _, r := range s.spans {
		if in := of.clip(span{at, r.n}); in.n > 0 {
			part.spans = append(part.spans, span{r.off + in.off - at, in.n})
		}
		at += r.n
	}
	return part
}

// overlaps reports whether two streams have a block in common.
func (s stream) overlaps(o stream) bool {
	if s.path.unit != o.path.unit {
		return false
	}
	for _, a := range s.spans {
		for _, b := range o.spans {
			if a.clip(b).n > 0 {
				return true
			}
		}
	}
	return false
}

// overlapsItself reports whether a stream contains a block twice.
func (s stream) overlapsItself() bool {
	for i := range s.spans {
		if (stream{s.path, s.spans[:i]}).overlaps(stream{s.path, s.spans[i : i+1]}) {
			return true
		}
	}
	return false
}

// inPieces splits the given span at multiples of copyPiece and calls do for each piece, up to copyWidth at a time.
// It starts no piece after a failure, and returns when all calls have returned. It adds the length of each
// successful piece to j.bytes, but stops counting at the first piece that failed.
func (j *copyJob) inPieces(whole span, do func(piece span) *failure) (f *failure) {
	type flight struct {
		n     uint64
		ended chan *failure
	}
	var flights []flight
	land := func() {
		if f = f.worse(<-flights[0].ended); f == nil {
			j.update(func() { j.bytes += flights[0].n })
		}
		flights = flights[1:]
	}
	var refused *failure
	for at := whole.off; at < whole.end() && f == nil; {
		if refused = j.takeSlot(); refused != nil {
			break
		}
		piece, ended := whole.clip(span{at, copyPiece - at%copyPiece}), make(chan *failure, 1)
		go func() {
			result := do(piece)
			<-j.copier.slots
			j.pay()
			ended <- result
		}()
		if at, flights = piece.end(), append(flights, flight{piece.n, ended}); len(flights) == copyWidth {
			land()
		}
	}
	for len(flights) > 0 {
		land()
	}
	return f.worse(refused)
}

// takeSlot waits until the node has room for one more piece. Copies are served in order of arrival.
func (j *copyJob) takeSlot() *failure {
	for left := j.left(); left > 0; left = j.left() {
		select {
		case j.copier.slots <- struct{}{}:
			return nil
		case <-j.stopped.Done():
			return failedStopped
		case <-time.After(left):
		}
	}
	return failedLate
}

// debt is I/O of a job that has not been charged to its unit's Pacer yet.
type debt struct {
	pacer Pacer
	bytes int
}

// pay charges the job's I/O to the pacers and waits as long as they require. READ and WRITE do the same
// before they respond, so copies obey the rate limits of both disks. The caller must not hold a slot (see
// takeSlot), because waiting with a slot would delay other copies.
func (j *copyJob) pay() {
	var debts []debt
	j.update(func() { debts, j.debts = j.debts, nil })
	for _, d := range debts {
		var aborted atomic.Bool
		paid := make(chan struct{})
		d.pacer.Hold(d.bytes, &aborted, func() { close(paid) })
		select {
		case <-paid:
		case <-j.stopped.Done():
			aborted.Store(true)
			d.pacer.Aborted()
		}
	}
}

// admit checks whether the job may now start a read (ConflictRead) or a write (ConflictWrite) through a path.
func (j *copyJob) admit(p *path, class scsi.Conflict) *failure {
	switch {
	case j.stopped.Err() != nil || !p.present() || !j.home.present():
		return failedStopped
	case !p.allows(class):
		return j.failureAt(p, errConflict)
	case class == scsi.ConflictWrite && p.unit.writeProtected():
		return j.failureAt(p, syscall.EROFS)
	case j.left() <= 0:
		return failedLate
	}
	return nil
}

// batch is a group of concurrent disk operations for one piece, either all reads or all writes.
type batch struct {
	job   *copyJob
	path  *path
	class scsi.Conflict
	ops   sync.WaitGroup
	used  bool // an operation was started
	moved int  // bytes transferred

	mu      sync.Mutex
	failure *failure
}

// fail records f, and reports whether the batch has failed.
func (b *batch) fail(f *failure) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.failure = b.failure.worse(f)
	return b.failure != nil
}

// start issues a disk operation that transfers n bytes, unless the batch has failed or copyJob.admit refuses the
// operation. It reports whether the operation was issued.
func (b *batch) start(n int, op func(done func(error))) bool {
	gate := &b.path.unit.gate
	defer gate.leave(gate.enter())
	if b.fail(b.job.admit(b.path, b.class)) {
		return false
	}
	pacer := b.path.unit.cfg.Pacer
	b.used, b.moved = true, b.moved+n
	b.ops.Add(1)
	pacer.Begin(n)
	op(func(err error) {
		pacer.End(n)
		b.fail(b.job.failureAt(b.path, err))
		b.ops.Done()
	})
	return true
}

// change is like start, for an operation that changes data. It first waits for proof that the initiator is present.
func (b *batch) change(n int, op func(claim Claim, done func(error))) bool {
	claim, f := b.job.beginChange(b.path)
	if f != nil {
		b.fail(f)
		return false
	}
	end := func() {
		b.path.changes.end()
		b.job.home.changes.end()
	}
	started := b.start(n, func(done func(error)) {
		op(claim, func(err error) {
			end()
			done(err)
		})
	})
	if !started {
		end()
	}
	return started
}

// beginChange is path.beginChange for a copy. The change also counts for the path on which the command arrived,
// because the loss of either path stops the copy. beginChange waits for proof until the job's window ends.
func (j *copyJob) beginChange(p *path) (Claim, *failure) {
	by := j.home.nexus
	for {
		claim, err := p.beginChange(by, j.generation)
		if err == nil {
			if j.home.changes.begin(); j.home.lost() == nil {
				claim.Renew = func() (time.Duration, error) { return p.renew(by, j.stopped.Err() != nil || j.home.lost() != nil) }
				return claim, nil
			}
			j.home.changes.end()
			p.changes.end()
			return claim, failedStopped
		}
		if !errors.Is(err, errUnproven) {
			return claim, j.failureAt(p, err)
		}
		proven := make(chan struct{})
		by.cfg.Presence.Await(new(atomic.Bool), func() { close(proven) })
		select {
		case <-proven:
		case <-j.stopped.Done():
			return claim, failedStopped
		case <-time.After(j.left()):
			return claim, failedLate
		}
	}
}

// wait returns when all operations have ended.
func (b *batch) wait() *failure {
	b.ops.Wait()
	if j := b.job; b.used {
		j.update(func() { j.debts = append(j.debts, debt{b.path.unit.cfg.Pacer, b.moved}) })
	}
	return b.failure
}

// mapped returns the mapped parts of r, with adjacent parts merged. The result is meaningless if the batch
// has failed.
func (b *batch) mapped(disk Disk, r span) (runs []span) {
	for at := r.off; at < r.end() && !b.fail(b.job.admit(b.path, b.class)); {
		mapped, n, err := disk.Provisioned(at, r.end()-at)
		if b.fail(b.job.failureAt(b.path, err)) {
			break
		}
		if mapped {
			runs = join(runs, span{at, n})
		}
		at += n
	}
	return runs
}

// join appends s to a list in ascending order, or extends the last element if s touches it.
func join(list []span, s span) []span {
	if last := len(list) - 1; last >= 0 && list[last].end() >= s.off {
		list[last].n = s.end() - list[last].off
		return list
	}
	return append(list, s)
}

// contents holds the mapped parts of one piece of a source in memory, in ascending order. The gaps between
// them are holes. The zero value is an infinite hole.
type contents struct {
	disk Disk
	runs []*mappedRun
}

type mappedRun struct {
	span // in the source's stream
	vec  [][]byte
	loan any
}

// read reads the mapped parts of one piece of the source stream. It reads them from the given disk, which is
// either the stream's own disk or an image of that disk (see Mapper). After success, the caller must release the
// result.
func (j *copyJob) read(from stream, disk Disk, piece span) (contents, *failure) {
	b := &batch{job: j, path: from.path, class: scsi.ConflictRead}
	data, at := contents{disk: disk}, piece.off
	for _, r := range from.part(piece).spans {
		for _, m := range b.mapped(disk, r) {
			run := &mappedRun{span: span{at + m.off - r.off, m.n}}
			data.runs = append(data.runs, run)
			b.start(int(m.n), func(done func(error)) {
				data.disk.Read(m.off, int(m.n), func(vec [][]byte, loan any, err error) {
					run.vec, run.loan = vec, loan
					done(err)
				})
			})
		}
		at += r.n
	}
	if f := b.wait(); f != nil {
		data.release()
		return contents{}, f
	}
	return data, nil
}

func (c contents) release() {
	for _, run := range c.runs {
		if run.loan != nil {
			c.disk.Release(run.loan)
		}
	}
}

// digest returns a hash of the data and its offsets.
func (c contents) digest(seed uint64) uint64 {
	h := xxhash.NewWithSeed(seed)
	var place [16]byte
	for _, run := range c.runs {
		binary.BigEndian.PutUint64(place[0:], run.off)
		binary.BigEndian.PutUint64(place[8:], run.n)
		h.Write(place[:])
		for _, v := range run.vec {
			h.Write(v)
		}
	}
	return h.Sum64()
}

// fill fills b with the source bytes that start at off.
func (c contents) fill(b []byte, off uint64) {
	want, filled := span{off, uint64(len(b))}, uint64(0)
	for _, run := range c.runs {
		if want.clip(run.span).n == 0 {
			continue
		}
		at := run.off
		for _, v := range run.vec {
			if in := want.clip(span{at, uint64(len(v))}); in.n > 0 {
				clear(b[filled : in.off-off])
				copy(b[in.off-off:], v[in.off-at:][:in.n])
				filled = in.end() - off
			}
			at += uint64(len(v))
		}
	}
	clear(b[filled:])
}

// write fills the entire destination stream with the source bytes held in data, starting at the source offset off.
// It releases data. Where the source has a hole, write unmaps the destination. If a physical block of the
// destination receives both data and a hole, the hole is written as zeros instead.
func (j *copyJob) write(to stream, data contents, off uint64) *failure {
	b := &batch{job: j, path: to.path, class: scsi.ConflictWrite}
	for _, r := range to.spans {
		var writes []span
		for _, run := range data.runs {
			if in := run.clip(span{off, r.n}); in.n > 0 {
				first := r.off + in.off - off
				from, end := first/physical*physical, (first+in.n+physical-1)/physical*physical
				writes = join(writes, r.clip(span{from, end - from}))
			}
		}
		at := r.off
		for _, w := range writes {
			b.unmap(span{at, w.off - at})
			b.write(w, data, off+w.off-r.off)
			at = w.end()
		}
		b.unmap(span{at, r.end() - at})
		off += r.n
	}
	data.release()
	return b.wait()
}

// write starts writing the source bytes at off to w.
func (b *batch) write(w span, data contents, off uint64) {
	disk := b.path.unit.disk
	vec, loan, err := disk.Reserve(w.off, int(w.n))
	if err != nil {
		b.fail(b.job.failureAt(b.path, err))
		return
	}
	for _, v := range vec {
		data.fill(v, off)
		off += uint64(len(v))
	}
	if !b.change(int(w.n), func(claim Claim, done func(error)) { b.path.unit.changes.WriteFor(claim, loan, false, done) }) {
		disk.Release(loan)
	}
}

// unmap starts unmapping r. If r is long, it first checks whether anything is mapped there: most copies go to
// space that was never written, and the check is cheaper than a durable write.
func (b *batch) unmap(r span) {
	if r.n == 0 || r.n > chunk && len(b.mapped(b.path.unit.disk, r)) == 0 {
		return
	}
	b.change(0, func(claim Claim, done func(error)) { b.path.unit.changes.ZeroFor(claim, r.off, r.n, true, done) })
}
