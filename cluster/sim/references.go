package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/placement"
)

// This file tests copying by map, which creates references to a snapshot instead of copying data. Hosts copy
// within the disk, and to and from a second disk. A copied sector still holds the position at which it was
// first written (see sectorBytes), so the history's checks would reject it. Instead, each host tracks the
// content of its own areas, and runs one operation at a time. At most one write races with each copy.

// referencesFrom is the first seed that may enable References.
const referencesFrom = 8_500_000

const (
	secondName = "second"
	areaChunks = 3
	areaBytes  = areaChunks * placement.ChunkSize
)

// area is a part of a disk or a snapshot, with its expected content.
type area struct {
	disk     meta.ID
	snapshot string
	off      uint64
	want     []byte
}

// mapper is a host that copies by map.
type mapper struct {
	host
	areas []*area // one on each disk
	kept  []*area // areas in snapshots, to be checked later
	cuts  int
}

// startMappers creates the second disk and starts the hosts, in chunks that nothing else uses.
func (s *Sim) startMappers() {
	m, id := s.machines[0], [16]byte{6}
	s.propose(m, meta.Command(&metapb.CreateDisk{
		Id: id[:], Name: secondName, Size: diskChunks * placement.ChunkSize, BlockSize: uint32(s.work.unit), Scheme: s.scheme.String(), Links: s.links(),
		Home: s.home, Classes: s.classes.forNewDisk(id),
	}))
	for _, name := range []string{diskName, secondName} {
		s.propose(m, meta.Command(&metapb.UpdateDisk{Name: name, ByMap: new(true)}))
	}
	taken := append(slices.Clone(s.work.hot), s.work.hosts)
	for c := uint64(diskChunks - areaChunks); len(s.mappers) < 3; c -= areaChunks {
		if slices.ContainsFunc(taken, func(t uint64) bool { return c <= t && t < c+areaChunks }) {
			continue
		}
		x := &mapper{host: host{client{s: s, id: len(s.mappers), rng: s.e.rng(fmt.Sprint("mapper ", c))}, s.e.now + s.cfg.Faulty}}
		for _, disk := range []meta.ID{s.state().Disk(diskName).ID, id} {
			x.areas = append(x.areas, &area{disk: disk, off: c * placement.ChunkSize, want: make([]byte, areaBytes)})
		}
		s.mappers = append(s.mappers, x)
		s.hostsBusy++
		x.write(x.areas[0], 0, x.fresh(x.areas[0], 0, areaBytes), x.next)
	}
}

// next runs a random operation after a pause.
func (x *mapper) next() {
	if x.over() {
		x.s.hostsBusy--
		return
	}
	a := x.areas[x.rng.IntN(2)]
	check := func() { x.check(a, nil, x.next) }
	x.later(between(x.rng, 0, x.s.scaled(300*time.Millisecond)), func() {
		switch n := x.rng.IntN(20); {
		case n < 7:
			x.copyTo(a, check)
		case n < 13:
			at, p := x.change(a, 0, areaBytes)
			x.write(a, at, p, check)
		case n < 15:
			x.swap(a, check)
		case n < 17:
			x.deleteSnapshot(a)
			x.next()
		case n < 18 && len(x.kept) > 0:
			x.check(x.kept[x.rng.IntN(len(x.kept))], nil, x.next)
		default:
			check()
		}
	})
}

// try sends a request through a random node. After an error, the host waits until the request cannot take
// effect (R13).
func (x *mapper) try(send func(w *fullNode, end func(error)), then func(error)) {
	m := x.s.reachAny(x.rng)
	if m == nil {
		x.later(busyWait, func() { x.try(send, then) })
		return
	}
	w := m.proc.(*fullNode)
	end := x.await(func(err error) {
		if err == nil || errors.Is(err, errBusy) {
			then(err)
			return
		}
		x.s.tracef("mapper %d: through %d: %v", x.id, m.id, err)
		x.later(x.s.scaled(replacement), func() { then(err) })
	})
	send(w, func(err error) {
		if !w.life.over {
			end(err)
		}
	})
	m.kick()
}

// insist sends a request to an area until it succeeds, or the area's snapshot is gone.
func (x *mapper) insist(a *area, send func(v fullVolume, end func(error)), then func()) {
	if st := x.s.state(); a.snapshot != "" && st != nil && st.Snapshot(a.disk, a.snapshot) == nil {
		then()
		return
	}
	x.try(func(w *fullNode, end func(error)) {
		v, err := w.node.Volume(a.disk)
		if a.snapshot != "" {
			v = w.node.Snapshots().SourceVolume(disks.Source{Disk: a.disk, Snapshot: a.snapshot})
		}
		if v == nil || err != nil {
			end(errBusy)
			return
		}
		send(fullVolume{w, v}, end)
	}, func(err error) {
		if err != nil {
			x.later(busyWait, func() { x.insist(a, send, then) })
			return
		}
		then()
	})
}

// fresh returns n bytes with a value that was never written before.
func (x *mapper) fresh(a *area, at, n int) []byte {
	p := make([]byte, n)
	writeSectors(p, x.s.work.value(), a.off+uint64(at))
	return p
}

// change picks a random part of the n bytes that begin at offset first. It returns the part's offset, and new
// data or zeros for it.
func (x *mapper) change(a *area, first, n int) (at int, p []byte) {
	unit := x.s.work.unit
	at = x.rng.IntN(n/unit) * unit
	p = x.fresh(a, first+at, min(n-at, unit*(1+x.rng.IntN(1<<x.rng.IntN(8)))))
	if x.rng.IntN(4) == 0 {
		clear(p)
	}
	return first + at, p
}

// write writes p, or unmaps the range if p is all zeros.
func (x *mapper) write(a *area, at int, p []byte, then func()) {
	op := &command{kind: opWrite, off: a.off + uint64(at), n: len(p)}
	if bytes.Count(p, []byte{0}) == len(p) {
		op.kind = opZero
	}
	x.s.tracef("mapper %d: %v of %d bytes at %d of disk %d", x.id, op.kind, op.n, op.off, a.disk[0])
	copy(a.want[at:], p)
	x.insist(a, func(v fullVolume, end func(error)) {
		ended := func(err error) {
			if err != nil && !op.whole() { // a part of it may still be in flight
				err = errSilent
			}
			end(err)
		}
		if op.kind == opZero {
			v.zero(op.off, uint64(op.n), ended)
		} else {
			v.write(op.off, p, ended)
		}
	}, then)
}

// swap runs a COMPARE AND WRITE. A miscompare on the first try fails the run. On a later try it is allowed, because
// an earlier try may have changed the block.
func (x *mapper) swap(a *area, then func()) {
	unit := x.s.work.unit
	at, tries := x.rng.IntN(areaBytes/unit)*unit, 0
	old, p := slices.Clone(a.want[at:][:unit]), x.fresh(a, at, unit)
	copy(a.want[at:], p)
	x.insist(a, func(v fullVolume, end func(error)) {
		tries++
		v.compareAndWrite(a.off+uint64(at), old, p, func(differs int, err error) {
			if err == nil && differs >= 0 && tries == 1 {
				x.s.failf("mapper %d: COMPARE AND WRITE at %d of disk %d finds something else", x.id, a.off+uint64(at), a.disk[0])
			}
			end(err)
		})
	}, then)
}

// check reads an area. Each sector must match a.want or one of the alternatives in the argument "others". check
// then stores the data in a.want, because later reads must return the same data.
func (x *mapper) check(a *area, others [][]byte, then func()) {
	var got []byte
	x.insist(a, func(v fullVolume, end func(error)) {
		v.read(a.off, areaBytes, func(p []byte, err error) {
			if err == nil && got == nil {
				got = p
			}
			end(err)
		})
	}, func() {
		for at := 0; at < len(got); at += sectorBytes {
			same := func(p []byte) bool { return bytes.Equal(p[at:][:sectorBytes], got[at:][:sectorBytes]) }
			if !same(a.want) && !slices.ContainsFunc(others, same) {
				x.s.failf("mapper %d: at %d of disk %d@%s is %x, and not %x", x.id, a.off+uint64(at), a.disk[0], a.snapshot, got[at:][:16], a.want[at:][:16])
				return
			}
		}
		copy(a.want, got)
		then()
	})
}

// cut sometimes takes a snapshot, which is read later. Half of these snapshots are labelled as sources for
// references, because the nodes seldom create sources themselves.
func (x *mapper) cut(a *area, then func()) {
	if x.cuts >= 16 || x.rng.IntN(2) == 0 {
		then()
		return
	}
	x.cuts++
	name, labels := fmt.Sprintf("m%d-%d", x.id, x.cuts), [][]string{nil, {disks.SourceLabel}}[x.rng.IntN(2)]
	x.try(func(w *fullNode, end func(error)) {
		d := w.state().DiskByID(a.disk)
		if d == nil {
			end(errBusy)
			return
		}
		w.node.Snapshots().TakeAsync([]cluster.CutDisk{{Disk: d.Name, Snapshot: name}}, labels, func(_ *meta.State, err error) { end(harmless(err)) })
	}, func(err error) {
		if err == nil {
			x.kept = append(x.kept, &area{a.disk, name, a.off, slices.Clone(a.want)})
		}
		then()
	})
}

// harmless replaces any error by errBusy. It is for requests that change no data, so the host need not wait
// after an error.
func harmless(err error) error {
	if err != nil {
		return errBusy
	}
	return nil
}

// deleteSnapshot deletes a random one of mappersSnapshots.
func (x *mapper) deleteSnapshot(a *area) {
	st := x.s.state()
	if m := x.s.reachAny(x.rng); m != nil {
		if all := x.s.mappersSnapshots(a.disk); len(all) > 0 {
			x.s.command(m, deleteSnapshot(st.DiskByID(a.disk).Name, all[x.rng.IntN(len(all))].Name))
		}
	}
}

// mappersSnapshots returns the snapshots of a disk that belong neither to the history nor to a job.
func (s *Sim) mappersSnapshots(disk meta.ID) []*disks.Snapshot {
	return slices.DeleteFunc(s.state().Snapshots(disk), func(x *disks.Snapshot) bool {
		ofJob := x.ForCopy() || slices.Contains(x.Labels, disks.ScheduleLabel+scheduleName)
		return ofJob || slices.ContainsFunc(s.snapshots, func(o *snapshot) bool { return o.name == x.Name })
	})
}

// mapping is one copy by map.
type mapping struct {
	*mapper
	from, to *area
	off, at  int // offsets in from and to
	data     []byte
	source   disks.Source
}

// copyTo copies some chunks to an area, falling back to a plain write if no reference can be made.
func (x *mapper) copyTo(to *area, then func()) {
	chunks, unit := 1+x.rng.IntN(areaChunks), x.s.work.unit
	n := chunks * placement.ChunkSize
	c := &mapping{mapper: x, from: x.areas[x.rng.IntN(2)], to: to,
		off: x.rng.IntN((areaBytes-n)/unit+1) * unit, at: x.rng.IntN(areaChunks-chunks+1) * placement.ChunkSize}
	c.data = slices.Clone(c.from.want[c.off:][:n])
	find := func() {
		var name string
		x.try(func(w *fullNode, end func(error)) {
			ranges := []cluster.Range{{Off: c.from.off + uint64(c.off), N: uint64(n)}}
			w.node.Snapshots().SourceAsync(c.from.disk, ranges, func(found string) { name = found; end(nil) })
		}, func(err error) {
			if c.source = (disks.Source{Disk: c.from.disk, Snapshot: name}); err != nil || name == "" {
				then()
				return
			}
			x.cut(to, func() { c.refer(then) })
		})
	}
	x.cut(c.from, find)
}

// refer adds the reference, while the source or the destination may be written.
func (c *mapping) refer(then func()) {
	var made bool
	var failure error
	raced, first := c.to, c.at
	if c.rng.IntN(3) == 0 {
		raced, first = c.from, c.off
	}
	at, p := c.change(raced, first, len(c.data))
	left := 1
	end := func() {
		if left--; left > 0 {
			return
		}
		writtenLast := slices.Clone(c.to.want)
		if copy(writtenLast[c.at:], c.data); raced == c.to {
			copy(writtenLast[at:], p)
		}
		c.settle(made, failure, writtenLast, then)
	}
	if c.rng.IntN(2) == 0 {
		left++
		c.later(between(c.rng, 0, time.Millisecond<<c.rng.IntN(6)), func() { c.write(raced, at, p, end) })
	} else {
		p = nil
	}
	dest, from := cluster.Range{Off: c.to.off + uint64(c.at), N: uint64(len(c.data))}, c.from.off+uint64(c.off)
	c.s.tracef("mapper %d: %d bytes at %d of disk %d are to refer to %d@%s at %d",
		c.id, dest.N, dest.Off, c.to.disk[0], c.source.Disk[0], c.source.Snapshot, from)
	c.try(func(w *fullNode, end func(error)) {
		w.node.Snapshots().ReferAsync(volume.Unconditional, c.to.disk, dest, c.source, from, func(ok bool, err error) {
			made = ok
			end(err)
		})
	}, func(err error) {
		failure = err
		end()
	})
}

// settle checks the result once the copy and the write have ended. The host abandons a copy that has failed,
// and that copy must not take effect later. Petal can guarantee this only if the clocks are right. In runs
// with ClockJump, the host therefore repeats a failed copy as a plain write.
func (c *mapping) settle(made bool, err error, writtenLast []byte, then func()) {
	c.s.tracef("mapper %d: the reference is made: %v, %v", c.id, made, err)
	others := [][]byte{writtenLast}
	switch counts := &c.s.report.Counts; {
	case err == nil && made:
		counts.References++
	case err == nil || c.s.faults.has(ClockJump):
		counts.Declined++
		c.write(c.to, c.at, c.data, then)
		return
	default:
		counts.GivenUp++
		others = append(others, slices.Clone(c.to.want))
	}
	copy(c.to.want[c.at:], c.data)
	c.check(c.to, others, then)
}

// endReferences reads all copied data, deletes the snapshots that it refers to, and reads it again.
func (s *Sim) endReferences() {
	if len(s.mappers) == 0 {
		return
	}
	s.readAreas()
	for end := s.e.now + healWithin; !s.failed(); s.e.run(s.e.now + s.times.Lease) {
		left := 0
		for _, a := range s.mappers[0].areas {
			for _, x := range s.mappersSnapshots(a.disk) {
				if left++; !x.Ending {
					s.command(s.members()[0], deleteSnapshot(s.state().DiskByID(a.disk).Name, x.Name))
				}
			}
		}
		if left == 0 {
			s.readAreas()
			return
		}
		if s.e.now > end {
			s.failf("%d sources stay, and these bytes refer to them: %v", left, s.state().Referenced())
		}
	}
}

// readAreas checks the areas of all remaining disks and snapshots, through several nodes.
func (s *Sim) readAreas() {
	left := 0
	for _, x := range s.mappers {
		for _, a := range slices.Concat(x.kept, slices.Repeat(x.areas, 3)) {
			if s.state().DiskByID(a.disk) != nil {
				left++
				x.check(a, nil, func() { left-- })
			}
		}
	}
	if !s.until(endWithin, func() bool { return left == 0 }) && !s.failed() {
		s.failf("%d reads of what was copied by map do not end\n%s", left, s.status())
	}
}
