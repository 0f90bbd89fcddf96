// Package record is the journal's format on disk: segments, groups and the records in them. It
// encodes and decodes them and verifies that they are intact. The journal decides where they are
// stored and what a missing one means. This package never blocks, and validates all its input.
//
// A segment is a file of fixed size. Its first block is the segment header. Groups follow
// without gaps, each written by one request:
//
//	block 0           1                                                  size/4096
//	      +-----------+-----------------+-------+----------------+-----------+
//	      | segment   | group           | group | group          | zeros, or |
//	      | header    |                 |       |                | old bytes |
//	      +-----------+-----------------+-------+----------------+-----------+
//	                  /                 \
//	      +-----------------------------+--------+--------+-----+--------+
//	      | header blocks               | data   | data   | ... | data   |
//	      +-----------------------------+--------+--------+-----+--------+
//	      | group header | frame | frame | .. 0 |
//
// A frame describes one record. It holds the record's head, which is opaque bytes from the user of
// the journal, and the CRC32C of each of the record's data blocks. The data blocks follow the header
// blocks in the order of the frames. All numbers are little-endian.
//
// A flag in its frame can make a record atomic with the next one. Records that are linked in this way
// form a chain, and recovery keeps all records of a chain or none. A chain never spans two groups.
//
// The segment header has 72 bytes, and the rest of its block is zero:
//
//	 0  8  magic "petalseg"
//	 8  2  format version
//	10  2  number of segments, as in the group header
//	12  4  CRC32C of the block with this field zero, seeded as below
//	16 16  uuid of the journal
//	32  8  generation: increases with every use of any segment of the journal
//	40  8  size of the segment in bytes
//	48  8  opening: the number of times that the journal has been opened
//	56  8  base: the first LSN that this opening may write
//	64  8  trim: records below it are no longer needed
//
// The group header has 96 bytes:
//
//	 0  8  magic "petalgrp"
//	 8  2  format version
//	10  2  number of segment files, used or not, when this header was written.
//	       The files are numbered from 0 without gaps, and none is ever removed.
//	       The value 0 means unknown; petal 0.1 always wrote 0
//	12  4  CRC32C of the header blocks with this field zero, seeded as below
//	16 16  uuid of the journal
//	32  8  generation of the segment
//	40  4  block: where in the segment the group begins
//	44  4  bytes of group header and frames
//	48  4  records
//	52  4  data blocks
//	56  8  first: LSN of the first record
//	64  8  durable: the highest LSN known durable when the group was issued
//	72  8  opening, as in the segment header
//	80  8  base, as in the segment header
//	88  8  trim, as in the segment header
//
// The length of a frame is a multiple of 8 bytes:
//
//	0  4  bytes of head
//	4  2  data blocks
//	6  2  flags: bit 0, atomic with the next record; the others zero
//	8 4*n CRC32C of each data block, not seeded
//	.. h  head, then zeros up to a multiple of 8
//
// Header checksums are seeded with CRC32C(uuid, generation), so data left by another journal or by
// an earlier use of the segment is never valid. Bytes 0 to 47 have the same meaning in every version
// and are enough to check the CRC. The version field is read only after that check, so a damaged
// version field is reported as corruption and not as a newer version. An unknown flag is reported as
// a newer version.
package record

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// Version is the current version of the format. There has been no other.
const Version = 1

// Sizes and limits, in bytes unless noted.
const (
	BlockSize   = 4096
	SegmentSize = 72 // of the segment header
	HeaderSize  = 96 // of the group header
	FrameSize   = 8  // of a frame without CRCs and head

	MaxHead   = 1 << 20 // head of one record
	MaxBlocks = 256     // data blocks of one record
	// MaxHeaderBytes limits the group header and frames together. The largest single record fits.
	MaxHeaderBytes = MaxHead + 64<<10
	// MaxGroupBlocks limits the data blocks of a group, so that together with the header they fit in an I/O
	// vector of IOV_MAX (1,024) parts.
	MaxGroupBlocks = 1023
	// MaxRecords limits the records in a group.
	MaxRecords = 4096
)

// MaxGroup is the size of the largest group, in bytes.
const MaxGroup = (MaxHeaderBytes+BlockSize-1)/BlockSize*BlockSize + MaxGroupBlocks*BlockSize

// Errors from parsing a header.
var (
	// ErrNone means that no header begins here. The bytes may be zeros or data.
	ErrNone = errors.New("record: no header here")
	// ErrCorrupt means that the bytes look like a header but are damaged.
	ErrCorrupt = errors.New("record: corrupt")
	// ErrForeign means that the header is intact but belongs to another journal.
	ErrForeign = errors.New("record: belongs to another journal")
	// ErrVersion means that the header is intact but was written by a newer petal.
	ErrVersion = errors.New("record: format version is newer than this program knows")
	// ErrShort means that the input ends before the header does.
	ErrShort = errors.New("record: more bytes needed")
)

const (
	segmentMagic = "petalseg"
	groupMagic   = "petalgrp"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum returns the CRC32C of a data block, as stored in frames.
func Checksum(block []byte) uint32 { return crc32.Checksum(block, castagnoli) }

// Offsets that are the same in the segment header and the group header.
const (
	offFiles      = 10
	offCRC        = 12
	offUUID       = 16
	offGeneration = 32
	offSeedEnd    = 40
)

var noCRC [4]byte // never written

// sum returns the checksum of header blocks, treating their CRC field as zero. It is seeded with the checksum
// of the uuid and the generation, which are adjacent in b.
func sum(b []byte) uint32 {
	c := crc32.Checksum(b[offUUID:offSeedEnd], castagnoli)
	c = crc32.Update(c, castagnoli, b[:offCRC])
	c = crc32.Update(c, castagnoli, noCRC[:])
	return crc32.Update(c, castagnoli, b[offCRC+4:])
}

// checkSum verifies header blocks. It checks the CRC first, so that a damaged uuid or version is reported as
// corruption, then the uuid, and then the version.
func checkSum(b []byte, uuid *[16]byte) error {
	if binary.LittleEndian.Uint32(b[offCRC:]) != sum(b) {
		return fmt.Errorf("%w: header checksum mismatch", ErrCorrupt)
	}
	if [16]byte(b[offUUID:offGeneration]) != *uuid {
		return ErrForeign
	}
	return checkVersion(b)
}

func checkVersion(b []byte) error {
	switch v := binary.LittleEndian.Uint16(b[8:]); {
	case v > Version:
		return fmt.Errorf("%w: %d > %d", ErrVersion, v, Version)
	case v == 0:
		return fmt.Errorf("%w: version 0", ErrCorrupt)
	}
	return nil
}

// Segment holds the fields of a segment header.
type Segment struct {
	UUID       [16]byte
	Generation uint64
	Size       uint64 // bytes
	Opening    uint64
	Base       uint64 // first LSN that this opening may write
	Trim       uint64 // records below this LSN are not needed
	Files      uint16
}

// Encode fills block, BlockSize bytes, with the segment header.
func (s *Segment) Encode(block []byte) {
	block = block[:BlockSize]
	clear(block)
	copy(block, segmentMagic)
	binary.LittleEndian.PutUint16(block[8:], Version)
	binary.LittleEndian.PutUint16(block[offFiles:], s.Files)
	copy(block[offUUID:], s.UUID[:])
	binary.LittleEndian.PutUint64(block[offGeneration:], s.Generation)
	binary.LittleEndian.PutUint64(block[40:], s.Size)
	binary.LittleEndian.PutUint64(block[48:], s.Opening)
	binary.LittleEndian.PutUint64(block[56:], s.Base)
	binary.LittleEndian.PutUint64(block[64:], s.Trim)
	binary.LittleEndian.PutUint32(block[offCRC:], sum(block))
}

// ParseSegment decodes the segment header in block, which must hold BlockSize bytes. The errors are ErrShort,
// ErrNone, ErrCorrupt, ErrVersion, and ErrForeign if the header has another uuid.
func ParseSegment(block []byte, uuid [16]byte) (Segment, error) {
	if len(block) < BlockSize {
		return Segment{}, ErrShort
	}
	block = block[:BlockSize]
	if string(block[:8]) != segmentMagic {
		return Segment{}, ErrNone
	}
	if err := checkSum(block, &uuid); err != nil {
		return Segment{}, err
	}
	return Segment{
		UUID:       uuid,
		Generation: binary.LittleEndian.Uint64(block[offGeneration:]),
		Size:       binary.LittleEndian.Uint64(block[40:]),
		Opening:    binary.LittleEndian.Uint64(block[48:]),
		Base:       binary.LittleEndian.Uint64(block[56:]),
		Trim:       binary.LittleEndian.Uint64(block[64:]),
		Files:      binary.LittleEndian.Uint16(block[offFiles:]),
	}, nil
}

// Reseal recomputes the checksum of modified header blocks. Tests use it to build headers with a newer
// version or with inconsistent fields.
func Reseal(b []byte) { binary.LittleEndian.PutUint32(b[offCRC:], sum(b)) }
