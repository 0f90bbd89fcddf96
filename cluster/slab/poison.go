package slab

import (
	"bytes"
	"fmt"
)

const poisonByte = 0xdb

// poisoned holds the pattern, so that it is copied and compared a page at a time.
var poisoned = bytes.Repeat([]byte{poisonByte}, 4096)

// poison fills memory with the pattern that marks it as free.
func poison(b *Buf) {
	for mem := b.full(); len(mem) > 0; {
		mem = mem[copy(mem, poisoned):]
	}
}

// checkPoison panics if free memory was written to.
func checkPoison(b *Buf) {
	mem, intact := b.full(), 0
	for bytes.HasPrefix(mem[intact:], poisoned) {
		intact += len(poisoned)
	}
	for i, v := range mem[intact:] {
		if v != poisonByte {
			panic(fmt.Sprintf("slab: byte %d of a free %d-byte buffer was written (%#02x)", intact+i, b.Size(), v))
		}
	}
}
