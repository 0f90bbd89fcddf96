package pmap

import (
	"encoding/binary"

	"petal/cluster/brick/defect"
	"petal/placement"
)

// Keys of the map. Entries sort by family, then by chunk, then newest epoch first.
//
//	'd' | family u32 | chunk u64 | ^epoch u32    big-endian: a map value
//	'e' | family u32 | epoch u32 | chunk u64     big-endian: an empty value
//	'm' | name                                   a named value, such as keyApplied
//
// The keys 'e' list the chunks of every epoch except the first, so that an epoch's chunks can be found without
// scanning its whole family. A disk without snapshots has only the first epoch and needs no list. The batch
// that creates or deletes an entry also updates the list.
const (
	KeyData  = 'd'
	KeyEpoch = 'e'
	KeySize  = 1 + 4 + 8 + 4
)

var keyApplied = []byte("mapplied") // u64: every record up to this LSN is wholly in the map

// AppendKey appends the key of an entry to b.
func AppendKey(b []byte, k placement.Key) []byte {
	b = append(b, KeyData)
	b = binary.BigEndian.AppendUint32(b, uint32(k.Family))
	b = binary.BigEndian.AppendUint64(b, uint64(k.Chunk))
	return binary.BigEndian.AppendUint32(b, ^uint32(k.Node))
}

// ParseKey decodes the key of an entry. Its error is a defect.ErrCorrupt.
func ParseKey(b []byte) (k placement.Key, err error) {
	if len(b) != KeySize || b[0] != KeyData {
		return k, defect.Corrupt("map key", "%x is malformed", b)
	}
	k.Family = placement.Family(binary.BigEndian.Uint32(b[1:]))
	k.Chunk = placement.Chunk(binary.BigEndian.Uint64(b[5:]))
	k.Node = placement.Epoch(^binary.BigEndian.Uint32(b[13:]))
	if k.Family == 0 || k.Node == 0 || k.Chunk > MaxChunk {
		return k, defect.Corrupt("map key", "is out of range: family %d epoch %d chunk %d", k.Family, k.Node, k.Chunk)
	}
	return k, nil
}

// AppendEpochKey appends to b the key with which a chunk is listed under its epoch.
func AppendEpochKey(b []byte, k placement.Key) []byte {
	b = append(b, KeyEpoch)
	b = binary.BigEndian.AppendUint32(b, uint32(k.Family))
	b = binary.BigEndian.AppendUint32(b, uint32(k.Node))
	return binary.BigEndian.AppendUint64(b, uint64(k.Chunk))
}

// ParseEpochKey decodes the result of AppendEpochKey. Its error is a defect.ErrCorrupt.
func ParseEpochKey(b []byte) (k placement.Key, err error) {
	if len(b) != KeySize {
		return k, defect.Corrupt("map", "has a malformed epoch key %x", b)
	}
	k.Family = placement.Family(binary.BigEndian.Uint32(b[1:]))
	k.Node = placement.Epoch(binary.BigEndian.Uint32(b[5:]))
	k.Chunk = placement.Chunk(binary.BigEndian.Uint64(b[9:]))
	return k, nil
}

// FamilyBounds returns the keys of a family: from lo up to, not including, hi.
func FamilyBounds(f placement.Family) (lo, hi []byte) {
	lo = binary.BigEndian.AppendUint32([]byte{KeyData}, uint32(f))
	hi = binary.BigEndian.AppendUint64([]byte{KeyData}, uint64(f)+1)
	if uint64(f)+1 > 1<<32-1 {
		return lo, []byte{KeyData + 1}
	}
	return lo, append([]byte{KeyData}, hi[5:]...)
}

// MaxChunk is the greatest chunk: offsets are below 2^64 bytes.
const MaxChunk = 1<<48 - 1

// HashKey returns a hash for tables in memory. Its high bits are the best mixed.
func HashKey(k placement.Key) uint64 {
	h := uint64(k.Chunk)*0x9e3779b97f4a7c15 ^ uint64(k.Family)<<32 ^ uint64(k.Node)
	h ^= h >> 32
	return h * 0xd6e8feb86659fd93
}
