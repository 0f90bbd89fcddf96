package health

import "testing"

// TestBadReads checks that a read error is not called a wrong checksum.
func TestBadReads(t *testing.T) {
	for unreadable, want := range []string{
		"2 blocks with a wrong checksum",
		"read errors for 1 block and 1 block with a wrong checksum",
		"read errors for 2 blocks",
	} {
		if got := (&Brick{ChecksumErrors: 2, ReadErrors: uint64(unreadable)}).badReads(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
