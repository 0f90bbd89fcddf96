package slab

// cacheLine is the size of a processor's cache line, or a divisor of it.
const cacheLine = 64

// Preload brings b into the processor's cache, for a checksum that follows. hash/crc32 reads a
// block at three offsets in parallel, which defeats hardware prefetching. Data that is not in the
// cache is checksummed 2.4 times as fast after Preload. The result is meaningless.
//
//go:noinline
func Preload(b []byte) (x byte) {
	for i := 0; i < len(b); i += cacheLine {
		x |= b[i]
	}
	return x
}
