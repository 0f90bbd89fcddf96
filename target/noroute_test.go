package target

import (
	"net/netip"
	"testing"

	"petal/target/iscsi"
)

func TestMayHangWithoutRoute(t *testing.T) {
	libiscsi, linux, windows := iscsi.ISID{0x80, 1, 2, 3}, iscsi.ISID{0, 2, 0x3d}, iscsi.ISID{0x40, 0, 1, 0x37}
	for _, x := range []struct {
		isid   iscsi.ISID
		source string
		want   bool
	}{{libiscsi, "192.0.2.9", true}, {libiscsi, "198.51.100.9", false}, {linux, "192.0.2.9", false}, {windows, "192.0.2.9", false}} {
		e := &entry{source: netip.MustParseAddr(x.source)}
		e.nexus.ISID = x.isid
		if got := mayHangWithoutRoute(e, netip.MustParsePrefix("192.0.2.0/24")); got != x.want {
			t.Errorf("ISID %x from %s: %t, want %t", x.isid, x.source, got, x.want)
		}
	}
}
