package sim

import (
	"bytes"
	"encoding/binary"
)

// sectorBytes is the size of a sector. Every sector of a simulated disk is either zero, or describes itself:
// it holds the number of the attempt that wrote it (value) and its own position (sector). The filling is
// derived from these two numbers. The sizes are in bytes:
//
//	| value 8 | sector 8 | filling 496 |
//
// A torn, misplaced or invented sector can therefore be recognized by itself. A sector deliberately has no
// CRC of its own. If it ended with one, all sectors would have the same CRC32C, and petal's checksums could
// not tell them apart.
const sectorBytes = 512

// value identifies the content of a sector: the number of the attempt that wrote it, or 0.
type value uint64

// writeSector fills p with the content that attempt v writes to a sector.
func writeSector(p []byte, v value, sector uint64) {
	if v == 0 {
		clear(p[:sectorBytes])
		return
	}
	binary.LittleEndian.PutUint64(p, uint64(v))
	binary.LittleEndian.PutUint64(p[8:], sector)
	x := uint64(v)*0xff51afd7ed558ccd ^ sector
	for i := 16; i < sectorBytes; i += 8 { // SplitMix64
		x += 0x9e3779b97f4a7c15
		z := (x ^ x>>30) * 0xbf58476d1ce4e5b9
		z = (z ^ z>>27) * 0x94d049bb133111eb
		binary.LittleEndian.PutUint64(p[i:], z^z>>31)
	}
}

// readSector decodes a sector. It reports false if no attempt could have written this content there.
func readSector(p []byte, sector uint64) (value, bool) {
	v := value(binary.LittleEndian.Uint64(p))
	var want [sectorBytes]byte
	writeSector(want[:], v, sector)
	return v, bytes.Equal(p[:sectorBytes], want[:])
}

// writeSectors writes the sectors of a range that begins at byte off of the disk.
func writeSectors(p []byte, v value, off uint64) {
	for i := 0; i < len(p); i += sectorBytes {
		writeSector(p[i:], v, (off+uint64(i))/sectorBytes)
	}
}
