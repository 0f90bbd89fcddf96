package brick

import (
	"encoding/binary"
	"fmt"
	"math"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/placement"
)

// The brick stores a record header in the opaque Head field of each journal record. The format is
// little-endian and must never change.
//
//	 0  version   u8   4 for typeErase and typeMove, 3 for typeFillExtent to typeFillSeal, otherwise 2; a reader rejects unknown versions
//	 1  type      u8   recordType
//	 2  mask      u16  affected blocks of the chunk; typeAbort: the void blocks of a typeFillExtent, or 0 for all
//	 4  family    u32
//	 8  epoch     u32
//	12  bucket    u16
//	14  flags     u16  1: relocated, see origin; a reader rejects unknown flags
//	16  chunk     u64
//	24  ver       u64  version of the link under which the record was made
//	32  seq       u64  number of the record within (bucket, ver), without gaps; typeDiscard: entries to erase, or 0 for all
//	40  op        u32 coordinator, u32 incarnation, u64 number
//	56  excluded  u64  members (one bit for each slot of the link) that lack this record (R8)
//	64  committed u64  every record up to this LSN was committed when this one was appended
//	72  settled   u64  the extents of all records up to this LSN were complete
//	80  target    u64  typeExtent, typeFillExtent: extent number (40 bits); typeAbort: the void LSN;
//	                   typeHistory: a version; typeDropEpoch: the last chunk; typeMove: the child epoch; otherwise 0
//	88  gmap      u32  the link: gmap, and position on its ring
//	92  position  u32
//	96  crc       16 x u32, typeExtent and typeFillExtent only
//	    buckets   512  typeDiscard only: one bit for each bucket
//	    seals          typeSeal and typeFillSeal only: see placement.Seals
//	    origin    u64  relocated only: LSN of the record that this copy replaces
//
// Version 1 ends at offset 88 and has only the types write, extent, zero, abort, drop and marker. Only
// standalone nodes wrote version 1. A record of version 1 therefore belongs to the link at position 0 of gmap
// 1, and is committed once durable.
const (
	headerVersion = 4 // the newest version
	headerSize    = 96
	headerSizeV1  = 88 // of version 1
	headerMax     = headerSize + 4*placement.BlocksPerChunk

	flagRelocated = 1
)

// linkOfV1 is the link of version 1 records.
var linkOfV1 = LinkID{GMap: 1, Position: 0}

// recordType is the effect of a journal record. The numbers are stored on the drive.
type recordType uint8

const (
	typeWrite      recordType = 1 // write the blocks of mask; the data follows in the journal
	typeExtent     recordType = 2 // an extent-write: write a whole chunk; the data is in the extent that target names
	typeZero       recordType = 3 // the blocks of mask read as zeros (UNMAP, WRITE SAME of zeros)
	typeAbort      recordType = 4 // the record with LSN target is void
	typeDrop       recordType = 5 // erase the whole family
	typeConfig     recordType = 6 // reserved: a link's configuration
	typeMarks      recordType = 7 // the members in excluded lack the blocks of mask (R8); no data changes
	typeCheckpoint recordType = 8 // reserved: what a peer has checkpointed
	typeMarker     recordType = 9 // a marker; carries only the fields committed and settled

	typeMissing    recordType = 10 // this copy lacks the blocks of mask, and another has them (R9)
	typeFill       recordType = 11 // like typeWrite, but only for blocks that are missing at this point
	typeFillZero   recordType = 12 // like typeFill, with zeros
	typeFillAbsent recordType = 13 // like typeFill, for blocks that were never written in this epoch
	typeRepair     recordType = 14 // like typeWrite, but only for blocks that already have the same checksum
	typeDropMarks  recordType = 15 // the marks for the members in excluded are void if they are from link versions below Ver
	typeDiscard    recordType = 16 // erase the family's data in the buckets; with family 0, erase the link's marks and progress
	typeSyncPoint  recordType = 17 // (Ver, Seq) is the bucket's last stamp, regardless of earlier records
	typeHistory    recordType = 18 // (Ver, Seq) is the bucket's last stamp in link version Ver; versions below target are unknown

	typeFillExtent recordType = 19 // like typeExtent, but a fill: the whole chunk was missing at this point
	typeDropEpoch  recordType = 20 // drop the epoch, and erase its map entries from Key.Chunk through the chunk in target
	typeSeal       recordType = 21 // the blocks of mask are read from shards
	typeFillSeal   recordType = 22 // like typeSeal, but only for blocks that are missing at this point

	typeErase recordType = 23 // remove the blocks of mask from the epoch, so reads continue at its parent
	typeMove  recordType = 24 // transfer the blocks of mask from the child epoch (target) to this epoch, and erase the chunk in the child
)

var recordTypeNames = [...]string{
	typeWrite: "write", typeExtent: "extent-write", typeZero: "zero", typeAbort: "abort",
	typeDrop: "drop", typeConfig: "config", typeMarks: "marks", typeCheckpoint: "checkpoint", typeMarker: "stamp",
	typeMissing: "missing", typeFill: "fill", typeFillZero: "fill with zeros", typeFillAbsent: "fill as absent",
	typeRepair: "repair", typeDropMarks: "unmark", typeDiscard: "discard", typeSyncPoint: "cut", typeHistory: "history",
	typeFillExtent: "extent-fill", typeDropEpoch: "epoch drop", typeSeal: "seal", typeFillSeal: "fill with seals",
	typeErase: "erase", typeMove: "move",
}

func (t recordType) String() string {
	if int(t) < len(recordTypeNames) && recordTypeNames[t] != "" {
		return recordTypeNames[t]
	}
	return fmt.Sprintf("type %d", uint8(t))
}

// version returns the header version that is written for this type.
func (t recordType) version() byte {
	if t == typeErase || t == typeMove {
		return 4
	}
	if t >= typeFillExtent && t <= typeFillSeal {
		return 3
	}
	return 2
}

// extent reports whether the record's data is in an extent instead of the journal. Such a record is called an
// extent-write.
func (t recordType) extent() bool { return t == typeExtent || t == typeFillExtent }

// ordered reports whether the head of a link orders records of this type. They are prepared first, and the
// caller commits them. All other types are internal to the brick and take effect as soon as they are durable.
func (t recordType) ordered() bool { return t == typeWrite || t == typeExtent || t.frees() }

// frees reports whether the record may free space.
func (t recordType) frees() bool {
	return t == typeZero || t == typeSeal || t == typeErase || t == typeMove
}

func (t recordType) seals() bool { return t == typeSeal || t == typeFillSeal }

// kind returns the Kind with which an ordered record of this type was appended.
func (t recordType) kind() Kind {
	switch t {
	case typeZero:
		return Zero
	case typeSeal:
		return Seal
	case typeErase:
		return Absent
	case typeMove:
		return Move
	}
	return Write
}

// stores reports whether such records may need space.
func (t recordType) stores() bool {
	return t.data() || t.extent()
}

// data reports whether the record's blocks follow it in the journal.
func (t recordType) data() bool { return t == typeWrite || t == typeFill || t == typeRepair }

// hides reports whether the record unconditionally replaces older contents of its blocks.
func (t recordType) hides() bool {
	return t.ordered() && t != typeMove || t == typeMissing || t == typeFillExtent
}

// keepsContents reports whether the record leaves the contents of all blocks unchanged, so that it may be destaged ahead of
// any other record. A repair that overtakes the write of its own data has no effect, and the next read or scrub repeats it.
func (t recordType) keepsContents() bool { return t == typeMarks || t == typeRepair }

// commutes reports whether the record gives the same contents before and after any ordered record other than a move.
// A fill has no effect after a write to its blocks, and is overwritten by that write if it comes first.
func (t recordType) commutes() bool {
	return t.keepsContents() || t == typeFill || t == typeFillZero || t == typeFillAbsent || t == typeFillSeal
}

// control reports whether the record affects more than one chunk. Each control record is destaged alone,
// after all earlier records.
func (t recordType) control() bool {
	return t == typeDrop || t == typeDropMarks || t == typeDiscard || t == typeDropEpoch
}

// header is a decoded record header.
type header struct {
	Type      recordType
	Mask      placement.Mask
	Key       placement.Key
	Bucket    placement.Bucket
	Ver       uint64
	Seq       uint64
	Op        OpID
	Excluded  placement.Members
	Committed journal.LSN
	Settled   journal.LSN
	Target    uint64
	Link      LinkID
	Sum       [placement.BlocksPerChunk]uint32 // typeExtent, typeFillExtent
	Buckets   *BucketSet                       // typeDiscard only
	Seals     *placement.Seals                 // typeSeal, typeFillSeal
	Origin    journal.LSN                      // zero unless relocated
	v1        bool                             // the header has version 1
}

func (h *header) stamp() placement.Stamp { return placement.Stamp{Ver: h.Ver, Seq: h.Seq} }

// childKey returns the key of the chunk that a move empties.
func (h *header) childKey() placement.Key {
	return placement.Key{Family: h.Key.Family, Node: placement.Epoch(h.Target), Chunk: h.Key.Chunk}
}

// sums returns the checksums of the blocks of mask, in order.
func (h *header) sums() (s []uint32) {
	for i := range h.Sum {
		if h.Mask>>i&1 != 0 {
			s = append(s, h.Sum[i])
		}
	}
	return s
}

func (h *header) append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(b, h.Type.version(), byte(h.Type))
	b = le.AppendUint16(b, uint16(h.Mask))
	b = le.AppendUint32(b, uint32(h.Key.Family))
	b = le.AppendUint32(b, uint32(h.Key.Node))
	b = le.AppendUint16(b, uint16(h.Bucket))
	flags := uint16(0)
	if h.Origin != 0 {
		flags = flagRelocated
	}
	b = le.AppendUint16(b, flags)
	b = le.AppendUint64(b, uint64(h.Key.Chunk))
	b = le.AppendUint64(b, h.Ver)
	b = le.AppendUint64(b, h.Seq)
	b = le.AppendUint32(b, h.Op.Coordinator)
	b = le.AppendUint32(b, h.Op.Incarnation)
	b = le.AppendUint64(b, h.Op.Number)
	b = le.AppendUint64(b, uint64(h.Excluded))
	b = le.AppendUint64(b, uint64(h.Committed))
	b = le.AppendUint64(b, uint64(h.Settled))
	b = le.AppendUint64(b, h.Target)
	b = le.AppendUint32(b, h.Link.GMap)
	b = le.AppendUint32(b, h.Link.Position)
	switch {
	case h.Type.extent():
		for _, c := range h.Sum {
			b = le.AppendUint32(b, c)
		}
	case h.Type == typeDiscard:
		b = append(b, h.Buckets[:]...)
	case h.Type.seals():
		b = h.Seals.Append(b)
	}
	if h.Origin != 0 {
		b = le.AppendUint64(b, uint64(h.Origin))
	}
	return b
}

// parseHeader decodes a record header. It returns ErrNewer for an unknown version or type, and ErrCorrupt for
// any other defect.
func parseHeader(b []byte, h *header) error {
	if len(b) < headerSizeV1 {
		return defect.Corrupt("record header", "of %d bytes is shorter than %d", len(b), headerSizeV1)
	}
	le := binary.LittleEndian
	size := headerSize
	switch b[0] {
	case 1:
		size = headerSizeV1
	case 2, 3, headerVersion:
		if len(b) < headerSize {
			return defect.Corrupt("record header", "of %d bytes is shorter than %d", len(b), headerSize)
		}
	default:
		return defect.Newer("record header", int(b[0]), headerVersion)
	}
	if t := recordType(b[1]); b[0] != 1 && b[0] != t.version() {
		return defect.Corrupt("record header", "of type %s has version %d", t, b[0])
	}
	flags := le.Uint16(b[14:])
	if flags > flagRelocated || flags != 0 && b[0] == 1 {
		return defect.Corrupt("record header", "has unknown flags %#x", flags)
	}
	if x := le.Uint64(b[56:]); x > 1<<8-1 {
		return defect.Corrupt("record header", "excludes members %#x", x)
	}
	*h = header{
		Type: recordType(b[1]),
		Mask: placement.Mask(le.Uint16(b[2:])),
		Key: placement.Key{
			Family: placement.Family(le.Uint32(b[4:])),
			Node:   placement.Epoch(le.Uint32(b[8:])),
			Chunk:  placement.Chunk(le.Uint64(b[16:])),
		},
		Bucket:    placement.Bucket(le.Uint16(b[12:])),
		Ver:       le.Uint64(b[24:]),
		Seq:       le.Uint64(b[32:]),
		Op:        OpID{Coordinator: le.Uint32(b[40:]), Incarnation: le.Uint32(b[44:]), Number: le.Uint64(b[48:])},
		Excluded:  placement.Members(b[56]),
		Committed: journal.LSN(le.Uint64(b[64:])),
		Settled:   journal.LSN(le.Uint64(b[72:])),
		Target:    le.Uint64(b[80:]),
		Link:      linkOfV1,
		v1:        b[0] == 1,
	}
	if !h.v1 {
		h.Link = LinkID{GMap: le.Uint32(b[88:]), Position: le.Uint32(b[92:])}
	}
	if b = b[size:]; flags&flagRelocated != 0 {
		if len(b) < 8 || le.Uint64(b[len(b)-8:]) == 0 || !h.Type.ordered() {
			return defect.Corrupt("record header", "of type %s is relocated but has no valid origin", h.Type)
		}
		h.Origin = journal.LSN(le.Uint64(b[len(b)-8:]))
		b = b[:len(b)-8]
	}
	if err := h.parseRest(b); err != nil {
		return err
	}
	return h.check()
}

// parseRest decodes what follows the fixed part.
func (h *header) parseRest(b []byte) error {
	want := 0
	switch {
	case h.Type.extent():
		want = len(h.Sum) * 4
	case h.Type == typeDiscard:
		want = len(BucketSet{})
	case h.Type.seals():
		want = len(b)
	}
	switch {
	case len(b) != want:
		return defect.Corrupt("record header", "of type %s has %d bytes after its fixed part, not %d", h.Type, len(b), want)
	case h.v1 && h.Type > typeMarker:
		return defect.Corrupt("record header", "has format version 1, in which its type %s does not exist", h.Type)
	case h.Type.extent():
		for i := range h.Sum {
			h.Sum[i] = binary.LittleEndian.Uint32(b[4*i:])
		}
	case h.Type == typeDiscard:
		set := BucketSet(b) // copied, because b belongs to the journal's reader
		h.Buckets = &set
	case h.Type.seals():
		if h.Seals = new(placement.Seals); !h.Seals.Parse(b) || h.Seals.Mask != h.Mask {
			return defect.Corrupt("record header", "has invalid seals")
		}
	}
	return nil
}

// check rejects field values that no brick writes, so that users of the header need not validate it.
func (h *header) check() error {
	switch h.Type {
	case typeWrite, typeZero, typeExtent, typeMarks, typeMissing, typeFill, typeFillZero, typeFillAbsent, typeRepair,
		typeFillExtent, typeSeal, typeFillSeal, typeErase, typeMove:
		if h.Mask == 0 || h.Key.Family == 0 || h.Key.Node == 0 {
			return defect.Corrupt("record header", "of type %s has a zero field: family %d epoch %d mask %#x", h.Type, h.Key.Family, h.Key.Node, h.Mask)
		}
		if h.Key.Chunk > pmap.MaxChunk || h.Bucket >= placement.Buckets {
			return defect.Corrupt("record header", "is out of range: chunk %d, bucket %d", h.Key.Chunk, h.Bucket)
		}
		if h.Type == typeMarks && h.Excluded == 0 {
			return defect.Corrupt("record header", "has resync marks but names no member for them")
		}
		if h.Type.extent() && (h.Mask != placement.Full || h.Target > extent.Max) {
			return defect.Corrupt("record header", "of an extent-write has mask %#x and extent %d", h.Mask, h.Target)
		}
		if child := h.Type == typeMove; child && (h.Target <= uint64(h.Key.Node) || h.Target > math.MaxUint32) || !child && !h.Type.extent() && h.Target != 0 {
			return defect.Corrupt("record header", "of type %s has target %d", h.Type, h.Target)
		}
	case typeAbort:
		if h.Target == 0 {
			return defect.Corrupt("record header", "of type abort does not name the record to abort")
		}
	case typeDiscard: // family 0 is valid and means the link's own state
	case typeDrop:
		if h.Key.Family == 0 {
			return defect.Corrupt("record header", "of type %s names no family", h.Type)
		}
	case typeDropEpoch:
		if h.Key.Family == 0 || h.Key.Node == 0 || root(h.Key) || uint64(h.Key.Chunk) > h.Target || h.Target > pmap.MaxChunk {
			return defect.Corrupt("record header", "of type %s is invalid: family %d epoch %d chunks %d to %d",
				h.Type, h.Key.Family, h.Key.Node, h.Key.Chunk, h.Target)
		}
	case typeDropMarks:
		if h.Bucket != 0 || h.Excluded == 0 {
			return defect.Corrupt("record header", "has an invalid request to drop the resync marks of members %#x in bucket %d", h.Excluded, h.Bucket)
		}
	case typeSyncPoint, typeHistory:
		if h.Bucket >= placement.Buckets || h.stamp() == (placement.Stamp{}) {
			return defect.Corrupt("record header", "is out of range: bucket %d, stamp %v", h.Bucket, h.stamp())
		}
	case typeMarker:
	default:
		return defect.Newer("record header", int(h.Type), int(typeMove))
	}
	return nil
}
