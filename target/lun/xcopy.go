package lun

import (
	"math/bits"
	"slices"

	"petal/target/scsi"
)

// segment is one source and destination pair of an EXTENDED COPY. Its streams are equally long.
type segment struct {
	from, to stream
	count    uint16 // number of segments of the parameter list that were merged into this one
}

// joined merges each segment with the previous one if their ranges are adjacent. This saves work, because a
// copy by reference costs the same whatever its length.
func joined(all []segment) (out []segment) {
	for _, s := range all {
		if last := len(out) - 1; last >= 0 && out[last].from.leadsTo(s.from) && out[last].to.leadsTo(s.to) && !s.from.overlaps(out[last].to) {
			out[last].from.spans[0].n += s.from.length()
			out[last].to.spans[0].n += s.to.length()
			out[last].count++
			continue
		}
		out = append(out, s)
	}
	return out
}

// leadsTo reports whether the stream s ends where the stream next begins. Both streams have a single range.
func (s stream) leadsTo(next stream) bool {
	return s.path == next.path && s.spans[0].end() == next.spans[0].off
}

// runExtendedCopy checks all segments before it copies the first, so that a refused list leaves the disks
// unchanged. Segments are copied sequentially, because a segment may read what an earlier segment writes.
func runExtendedCopy(c *Command) {
	if !c.gotAll() {
		return
	}
	j := c.job.Load()
	segments, f := j.planSegments(c.param)
	c.startCopy(f, false, func() *failure {
		for _, s := range joined(segments) {
			if f := j.copySegment(s); f != nil {
				return f
			}
			j.update(func() { j.segments += s.count })
		}
		return nil
	})
}

func (j *copyJob) planSegments(param []byte) ([]segment, *failure) {
	list, code := scsi.ParseCopyList(param, copyLimits)
	if list.Hold {
		if f := j.home.nexus.copies.name(j, uint32(list.ID)); f != nil {
			return nil, f
		}
	}
	if code != scsi.CodeNone {
		return nil, copyRefused(code)
	}
	segments := make([]segment, len(list.Segments))
	for i, d := range list.Segments {
		from, f := j.use(list.Devices, d.From, scsi.ConflictRead)
		if f != nil {
			return nil, f
		}
		to, f := j.use(list.Devices, d.To, scsi.ConflictWrite)
		if f != nil {
			return nil, f
		}
		if segments[i], f = planSegment(d, from, to); f != nil {
			return nil, f
		}
		// A segment must not overwrite the source of an earlier one either; see planSegment.
		if slices.ContainsFunc(segments[:i], func(s segment) bool { return s.from.overlaps(segments[i].to) }) {
			return nil, copyRefused(scsi.CodeInvalidFieldInParams)
		}
	}
	return segments, nil
}

// use returns the path to the unit that a segment names, and adds the path to the job. A unit that the
// initiator may not use is reported as nonexistent.
func (j *copyJob) use(devices []scsi.CopyDevice, index uint16, class scsi.Conflict) (*path, *failure) {
	if int(index) >= len(devices) {
		return nil, copyAborted(scsi.CodeUnreachableCopyTarget)
	}
	d := devices[index]
	p := j.home.reach(d.NAA, class)
	switch {
	case p == nil:
		return nil, copyAborted(scsi.CodeCopyTargetNotReachable)
	case d.BlockLength != 0 && uint64(d.BlockLength) != p.unit.block:
		return nil, copyRefused(scsi.CodeInvalidFieldInParams)
	}
	j.paths = append(j.paths, p)
	return p, j.admit(p, class)
}

// planSegment checks the ranges of a segment. It refuses overlapping ranges, because an initiator retries a
// command when its path fails, and the retry would read data that the first attempt has overwritten.
func planSegment(d scsi.CopySegment, from, to *path) (segment, *failure) {
	n := uint64(d.Blocks) * from.unit.block
	if d.CountsTo {
		n = uint64(d.Blocks) * to.unit.block
	}
	source, sourceFits := streamOf(from, scsi.BlockRange{LBA: d.FromLBA, Blocks: uint32(n / from.unit.block)})
	target, targetFits := streamOf(to, scsi.BlockRange{LBA: d.ToLBA, Blocks: uint32(n / to.unit.block)})
	switch {
	case n%from.unit.block != 0 || n%to.unit.block != 0:
		return segment{}, copyAborted(scsi.CodeInexactSegment)
	case !sourceFits || !targetFits:
		return segment{}, copyAborted(scsi.CodeNone)
	case n > uint64(copyLimits.SegmentBytes) || source.overlaps(target):
		return segment{}, copyRefused(scsi.CodeInvalidFieldInParams)
	}
	return segment{source, target, 1}, nil
}

func (j *copyJob) copySegment(s segment) *failure {
	image := ""
	if len(mappable(s.from, s.to)) > 0 {
		image = j.freeze(s.from, s.to.path.unit)
	}
	return j.transfer(s.from, image, span{0, s.from.length()}, s.to, func(piece span) *failure {
		data, f := j.read(s.from, s.from.path.unit.disk, piece)
		if f != nil {
			return f
		}
		return j.write(s.to.part(piece), data, piece.off)
	})
}

func beginCopyParameters(c *Command) {
	c.answer(copyLimits.AppendParameters(nil, c.path.unit.blockExp()), scsi.CDB(c.CDB).Length())
}

// blockExp returns the base-2 logarithm of the logical block length.
func (u *Unit) blockExp() uint8 { return uint8(bits.TrailingZeros64(u.block)) }
