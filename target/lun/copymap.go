package lun

import "petal/target/scsi"

// Mapper lets units copy by reference: the destination refers to an image (a frozen view) of the source, and
// no data moves. Units are identified by UnitConfig.UUID. Offsets and lengths are in bytes. No method blocks,
// and each done is called once, from any goroutine.
type Mapper interface {
	// Maps reports whether a copy between the two units is worth the cost of creating an image of the source.
	// from and to may be the same unit.
	Maps(from, to [16]byte) bool

	// Freeze creates an image with the current contents of the ranges. It calls done with the image's name,
	// or with "" if no image was created. A name has at most 255 bytes, is valid on all nodes, and is never
	// reused.
	Freeze(unit [16]byte, ranges []Range, done func(image string))

	// Image returns an image for reading, or nil if it no longer exists.
	Image(unit [16]byte, image string) Disk

	// Refer copies by reference. The first two arguments give the destination: a unit, and a range of whole chunks
	// in that unit. The next three give the source: a unit, an image of that unit, and an offset in the image.
	//
	// For reservations, Refer is equivalent to a write issued to the Disk. After done(true, nil) the change
	// is durable. After done(false, nil) the caller must copy the data instead. After an error the outcome is
	// unknown.
	Refer(to [16]byte, at Range, from [16]byte, image string, off uint64, done func(ok bool, err error))
}

// Range is N bytes at Off.
type Range struct{ Off, N uint64 }

// minReferBytes is the shortest length that is copied by reference. A shorter range is read and written just
// as fast, without the need for an image.
const minReferBytes = 1 << 20

// mappable returns the parts of two equally long streams that can be copied by reference. Such a part is
// contiguous in both streams, and consists of whole chunks of the destination and whole blocks of the source.
func mappable(from, to stream) (parts []span) {
	at := uint64(0)
	for _, r := range from.spans {
		began := at
		for _, w := range to.part(span{at, r.n}).spans {
			first, end := (w.off+chunk-1)/chunk*chunk, w.end()/chunk*chunk
			if off := at + first - w.off; end >= first+minReferBytes && (r.off+off-began)%from.path.unit.block == 0 {
				parts = append(parts, span{off, end - first})
			}
			at += w.n
		}
	}
	return parts
}

// freeze creates an image of the source stream, for a copy to the given unit. It returns the image's name, or ""
// if no image was created.
func (j *copyJob) freeze(from stream, to *Unit) string {
	m, unit := j.copier.cfg.Mapper, from.path.unit.cfg.UUID
	if m == nil || from.length() < minReferBytes || !m.Maps(unit, to.cfg.UUID) || j.admit(from.path, scsi.ConflictRead) != nil {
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

// transfer copies a section of the source stream to the entire destination stream. The span argument selects the
// section. If image is not empty, transfer copies by reference where possible. It calls byData for each remaining
// piece of the source, to read and write it.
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

// refer copies one range to another by reference, and reports whether that was possible.
func (j *copyJob) refer(from stream, image string, to stream) (ok bool, f *failure) {
	if f := j.admit(from.path, scsi.ConflictRead); f != nil {
		return false, f
	}
	b, w := &batch{job: j, path: to.path, class: scsi.ConflictWrite}, to.spans[0]
	b.change(0, func(claim Claim, done func(error)) {
		at, source, off := Range{w.off, w.n}, from.path.unit.cfg.UUID, from.spans[0].off
		referred := func(made bool, err error) {
			ok = made
			done(err)
		}
		if m, claims := j.copier.cfg.Mapper.(ClaimedMapper); claims {
			m.ReferFor(claim, to.path.unit.cfg.UUID, at, source, image, off, referred)
		} else {
			j.copier.cfg.Mapper.Refer(to.path.unit.cfg.UUID, at, source, image, off, referred)
		}
	})
	f = b.wait()
	j.pay()
	return ok, f
}
