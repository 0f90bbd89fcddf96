package cli

import (
	"strings"
	"testing"
)

// TestZeroedRanges checks that the report of `disk export --zero-lost` joins adjacent ranges, and counts those that it omits.
func TestZeroedRanges(t *testing.T) {
	var z zeroedRanges
	for i := range uint64(zeroedShown + 2) {
		z.add(i<<20, 4096)
		z.add(i<<20+4096, 8192)
	}
	got := z.String()
	if !strings.HasPrefix(got, "12288 bytes at offset 0, 12288 bytes at offset 1048576") || !strings.HasSuffix(got, "and 2 further ranges") ||
		z.bytes != (zeroedShown+2)*12288 {
		t.Errorf("%d bytes: %s", z.bytes, got)
	}
}
