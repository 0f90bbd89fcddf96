package uuid

import "testing"

func TestUUID(t *testing.T) {
	if got := Text(ID{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 255}); got != "00010203-0405-0607-0809-0a0b0c0d0eff" {
		t.Error(got)
	}
}
