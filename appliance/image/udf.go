package image

// The identifiers in the tags of descriptors; see ECMA-167, 3/7.2.1.
const (
	udfAnchor    = 2
	udfPartition = 5
)

// isUDF looks for the start of the extended area, which may follow the descriptors of ISO 9660.
func (h Head) isUDF() bool {
	for at := uint64(0x8000); at < 0x10000; at += 2048 {
		if h.has(at+1, "BEA01") {
			return true
		}
	}
	return false
}

// udf reads the anchor in block 256, and the descriptors that it names. They record where the partitions end. The volume ends
// later, with another anchor, whose place is not recorded.
func (h Head) udf() layout {
	const firstAnchor = 256
	l := layout{name: "UDF file system"}
	for block := uint64(512); block <= 4096; block *= 2 {
		anchor := h.from(firstAnchor * block)
		if !anchor.hasUDFTag(udfAnchor, firstAnchor) {
			continue
		}
		start, count := anchor.le(20, 4), anchor.le(16, 4)/block
		for n := start; n < min(start+count, uint64(len(h))/block); n++ {
			if d := h.from(n * block); d.hasUDFTag(udfPartition, n) {
				partitionEnd := (d.le(188, 4) + d.le(192, 4)) * block
				reserveEnd := anchor.le(28, 4)*block + anchor.le(24, 4)
				l.needs = max(l.needs, partitionEnd, reserveEnd)
				l.anchorSize = block
			}
		}
	}
	return l
}

// hasUDFTag reports whether the data begins with a descriptor of a kind that belongs in the block with the given number.
func (h Head) hasUDFTag(kind, number uint64) bool { return h.le(0, 2) == kind && h.le(12, 4) == number }

// closesIn reports whether some data of the disk has the whole anchor that closes a UDF volume. The offset is a multiple of 4096.
func (l layout) closesIn(offset uint64, data []byte) bool {
	for at := uint64(0); l.anchorSize != 0 && at+l.anchorSize <= uint64(len(data)); at += l.anchorSize {
		if offset+at >= l.needs && Head(data[at:]).hasUDFTag(udfAnchor, (offset+at)/l.anchorSize) {
			return true
		}
	}
	return false
}
