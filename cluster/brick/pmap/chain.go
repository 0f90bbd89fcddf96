package pmap

import (
	"encoding/binary"
	"errors"
	"math/bits"

	"petal/placement"
)

// A chain is the cached result of LookupAlong: the entries that decide all blocks of a chunk for one lineage, as they
// were at one moment. hotEntries holds at most one chain for each chunk, and forgets it when the chunk changes in any
// epoch. A chain exists only in memory:
//
//	lineageID u64, then for each entry, newest first: epoch u32, length u8, map value

// chainKey returns the key of a chunk's chain. No entry has the epoch 0.
func chainKey(k placement.Key) placement.Key {
	k.Node = 0
	return k
}

// lineageID returns a hash of a lineage.
func lineageID(lineage []placement.Epoch) uint64 {
	h := uint64(len(lineage))
	for _, epoch := range lineage {
		h = (bits.RotateLeft64(h, 32) ^ uint64(epoch)) * 0x9e3779b97f4a7c15
		h ^= h >> 29
	}
	return h
}

// LookupChain is like LookupAlong, but uses and caches the chunk's chain. It may stop as soon as each block of the chunk
// has been found. With noWait, it returns ErrNotInMemory instead of reading the map.
func (m *Map) LookupChain(k placement.Key, lineage []placement.Epoch, noWait bool, f func(placement.Epoch, *Entry) bool) error {
	var buf [hotValueMax]byte
	le, id := binary.LittleEndian, lineageID(lineage)
	chain, gen, ok := m.hot.value(chainKey(k), buf[:0])
	if ok && len(chain) >= 8 && le.Uint64(chain) == id {
		return visitChain(chain[8:], f)
	}
	if noWait {
		return ErrNotInMemory
	}
	chain = le.AppendUint64(buf[:0], id)
	wanted, found := true, placement.Mask(0)
	err := m.LookupAlong(k, lineage, func(epoch placement.Epoch, e *Entry) bool {
		wanted = wanted && f(epoch, e)
		if len(chain) <= hotValueMax {
			n := len(chain)
			chain = e.Append(append(le.AppendUint32(chain, uint32(epoch)), 0))
			chain[n+4] = byte(len(chain) - n - 5) // if this overflows, the chain is too long to be cached
		}
		found |= e.Held() | e.Zero
		return found != placement.Full && (wanted || len(chain) <= hotValueMax)
	})
	if err == nil && len(chain) <= hotValueMax {
		m.hot.put(chainKey(k), chain, gen)
	}
	return err
}

// visitChain calls f with the encoded entries of a chain, until f returns false.
func visitChain(entries []byte, f func(placement.Epoch, *Entry) bool) error {
	var e Entry
	for len(entries) > 0 {
		epoch, end := placement.Epoch(binary.LittleEndian.Uint32(entries)), 5+int(entries[4])
		if err := ParseEntry(entries[5:end], &e); err != nil || !f(epoch, &e) {
			return err
		}
		entries = entries[end:]
	}
	return nil
}

// ErrNotInMemory means that a lookup which must not wait would have to consult the map.
var ErrNotInMemory = errors.New("brick: the location of the blocks is not in memory")
