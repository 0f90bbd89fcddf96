package lun

import "petal/target/scsi"

// Mapper lets units copy by map: the destination gets a reference to an image of the source, and no data
// move. Units are named by UnitConfig.UUID, and offsets and lengths are bytes. No method blocks, and each
// done is called once, from any goroutine.
type Mapper interface {
	// Maps reports whether it is worth making an image of one unit for a copy to another, or to itself.
	Maps(from, to [16]byte) bool

	// Freeze calls done with the name of an image that has in the ranges what the unit has now, or with an
	// empty name. A name has at most 255 bytes, means the same at all nodes, and is never used again.
	Freeze(unit [16]byte, ranges []Range, done func(image string))

	// Image returns an image for reading, or nil if it is gone.
	Image(unit [16]byte, image string) Disk

	// Refer has whole chunks of a unit read as an image does from off on. For reservations it counts as a
	// write that is handed to the Disk. With done(true, nil) it is durable. With done(false, nil) the
	// caller has to copy the data. After an error the outcome is open.
	Refer(to [16]byte, at Range, from [16]byte, image string, off uint64, done func(ok bool, err error))
}

// Range is N bytes at Off.
type Range struct{ Off, N uint64 }

// leastByMap is the least length that goes by map. Less is copied as fast, and needs no image.
const leastByMap = 1 << 20

// mappable returns the parts of two equally long streams that are in one piece in both, and are whole
// chunks of the destination and whole blocks of the source.
func mappable(from, to stream) (parts []span) {
	at := uint64(0)
	for _, r := range from.spans {
		began := at
		for _, w := range to.part(span{at, r.n}).spans {
			first, end := (w.off+chunk-1)/chunk*chunk, w.end()/chunk*chunk
			if off := at + first - w.off; end >= first+leastByMap && (r.off+off-began)%from.path.unit.block == 0 {
				parts = append(parts, span{off, end - first})
			}
			at += w.n
		}
	}
	return parts
}

// freeze returns the name of an image of a stream for a copy to a unit, or an empty one.
func (j *copyJob) freeze(from stream, to *Unit) string {
	m, unit := j.copier.cfg.Mapper, from.path.unit.cfg.UUID
	if m == nil || from.length() < leastByMap || !m.Maps(unit, to.cfg.UUID) || j.admit(from.path, scsi.ConflictRead) != nil {
		return ""
	}
	var ranges []Range
	for _, r := range from.spans {
		if r.n > 0 {
			ranges = append(ranges, Range{r.off, r.n})
		}
	}
	made := make(chan string, 1)
	m.Freeze(unit, ranges, func(image string) { made <- image })
	select {
	case image := <-made:
		return image
	case <-j.stopped.Done():
		return ""
	}
}

// transfer copies a part of a stream to all of another one. What it can goes by map if the stream has an
// image; byData gets the rest, in pieces of the stream.
func (j *copyJob) transfer(from stream, image string, whole span, to stream, byData func(piece span) *failure) *failure {
	at := whole.off
	if image != "" {
		for _, part := range mappable(from.part(whole), to) {
			source := span{whole.off + part.off, part.n}
			if f := j.inPieces(span{at, source.off - at}, byData); f != nil {
				return f
			}
			ok, f := j.refer(from.part(source), image, to.part(part))
			if f != nil {
				return f
			}
			if at = source.off; ok {
				at = source.end()
				j.update(func() { j.bytes += part.n })
			}
		}
	}
	return j.inPieces(span{at, whole.end() - at}, byData)
}

// refer copies one range to another by map, and reports whether that was possible.
func (j *copyJob) refer(from stream, image string, to stream) (ok bool, f *failure) {
	if f := j.admit(from.path, scsi.ConflictRead); f != nil {
		return false, f
	}
	b, w := &batch{job: j, path: to.path, class: scsi.ConflictWrite}, to.spans[0]
	b.start(0, func(done func(error)) {
		j.copier.cfg.Mapper.Refer(to.path.unit.cfg.UUID, Range{w.off, w.n}, from.path.unit.cfg.UUID, image, from.spans[0].off, func(made bool, err error) {
			ok = made
			done(err)
		})
	})
	f = b.wait()
	j.pay()
	return ok, f
}
