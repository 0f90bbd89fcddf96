package brick

import (
	"encoding/binary"
	"math/bits"

	"petal/placement"
)

// A chain is the cached result of lookupAlong: the entries that decide all blocks of a chunk for one lineage, as they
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

// lookupChain is like lookupAlong, but uses and caches the chunk's chain. It may stop as soon as each block of the chunk
// has been found. With noWait, it returns errNotInMemory instead of reading the map.
func (m *pmap) lookupChain(k placement.Key, lineage []placement.Epoch, noWait bool, f func(placement.Epoch, *entry) bool) error {
	var buf [hotValueMax]byte
	le, id := binary.LittleEndian, lineageID(lineage)
	chain, gen, ok := m.hot.value(chainKey(k), buf[:0])
	if ok && len(chain) >= 8 && le.Uint64(chain) == id {
		return visitChain(chain[8:], f)
	}
	if noWait {
		return errNotInMemory
	}
	chain = le.AppendUint64(buf[:0], id)
	wanted, found := true, placement.Mask(0)
	err := m.lookupAlong(k, lineage, func(epoch placement.Epoch, e *entry) bool {
		wanted = wanted && f(epoch, e)
		if len(chain) <= hotValueMax {
			n := len(chain)
			chain = e.append(append(le.AppendUint32(chain, uint32(epoch)), 0))
			chain[n+4] = byte(len(chain) - n - 5) // if this overflows, the chain is too long to be cached
		}
		found |= e.held() | e.Zero
		return found != placement.Full && (wanted || len(chain) <= hotValueMax)
	})
	if err == nil && len(chain) <= hotValueMax {
		m.hot.put(chainKey(k), chain, gen)
	}
	return err
}

// visitChain calls f with the encoded entries of a chain, until f returns false.
func visitChain(entries []byte, f func(placement.Epoch, *entry) bool) error {
	var e entry
	for len(entries) > 0 {
		epoch, end := placement.Epoch(binary.LittleEndian.Uint32(entries)), 5+int(entries[4])
		if err := parseEntry(entries[5:end], &e); err != nil || !f(epoch, &e) {
			return err
		}
		entries = entries[end:]
	}
	return nil
}
