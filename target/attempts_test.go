package target

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestAttemptsAreBounded(t *testing.T) {
	s := New(Config{})
	record := func(name string, host int) {
		s.attempts.record(Attempt{Initiator: name, Source: netip.AddrFrom4([4]byte{10, 0, byte(host >> 8), byte(host)})})
	}
	for _, name := range []string{"iqn.a:first", "IQN.a:First", "", "no prefix", "iqn.a:\x1b[2J", "iqn.a:\u202e"} {
		record(name, 0)
	}
	for i := range 10 * maxAttempts {
		record(fmt.Sprint("iqn.a:", i), 1)
	}
	list := s.Attempts()
	if len(list) != 1+maxAttemptsOfAddress || list[0].Initiator != "iqn.a:first" || list[len(list)-1].Initiator != fmt.Sprint("iqn.a:", 10*maxAttempts-1) {
		t.Errorf("after many names from one address: %v", list)
	}
	for i := range 10 * maxAttempts {
		record("iqn.a:b", i)
	}
	if n := len(s.Attempts()); n != maxAttempts {
		t.Errorf("after many addresses, there are %d attempts", n)
	}
}
