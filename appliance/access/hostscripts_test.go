package access

import (
	"net/netip"
	"strings"
	"testing"
)

func TestNearestPortals(t *testing.T) {
	portals := strings.Fields("127.0.0.1:3260 10.1.0.11:3260 192.0.2.11:3260 [2001:db8::11]:3260 [fe80::11]:3260")
	for from, want := range map[string]string{
		"":                     "10.1.0.11:3260 192.0.2.11:3260 [2001:db8::11]:3260",
		"192.0.2.50 192.0.2.7": "192.0.2.11:3260",
		"192.0.2.50 10.1.0.50": "10.1.0.11:3260 192.0.2.11:3260",
		"100.64.0.1":           "10.1.0.11:3260",
		"2001:db8::50":         "[2001:db8::11]:3260",
		"127.0.0.1":            "127.0.0.1:3260",
	} {
		var addresses []netip.Addr
		for _, a := range strings.Fields(from) {
			addresses = append(addresses, netip.MustParseAddr(a))
		}
		if got := strings.Join(nearest(portals, addresses), " "); got != want {
			t.Errorf("from %q: %s, want %s", from, got, want)
		}
	}
}
