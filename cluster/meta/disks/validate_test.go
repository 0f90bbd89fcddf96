package disks

import "testing"

func TestExactSize(t *testing.T) {
	for bytes, want := range map[uint64]string{0: "0 bytes", 512: "512 bytes", 1 << 10: "1KiB", 5 << 29: "2.5GiB", 3000320: "2930KiB",
		1<<40 + 1: "1099511627777 bytes", 1 << 63: "8EiB"} {
		if got := exactSize(bytes); got != want {
			t.Errorf("%d: %s, want %s", bytes, got, want)
		}
	}
}
