package meta

import (
	"fmt"
	"testing"
)

// TestDeliveryTurns checks that one node gets each turn, that no event is skipped or repeated, and that the
// progress survives encoding.
func TestDeliveryTurns(t *testing.T) {
	s := clusterOf(t, 2)
	d := Delivery{Receiver: "mail", Turn: 1, Through: s.nextEvent, Node: 2, Sending: true, Failures: 3, Failed: "why"}
	s = s.with(t, d.Command())
	refused(t, s, d.Command(), ErrStale)
	refused(t, s, Delivery{Receiver: "mail", Turn: 3, Through: d.Through}.Command(), ErrStale)
	refused(t, s, Delivery{Receiver: "mail", Turn: 2, Through: d.Through - 1}.Command(), ErrInvalid)
	refused(t, s, Delivery{Receiver: "mail", Turn: 2, Through: d.Through + 1}.Command(), ErrInvalid)
	if back, err := decode(s.encode()); err != nil || back.Delivery("mail") != d {
		t.Errorf("%v, want %+v", err, d)
	}
	if since(d.Command()) != 3 {
		t.Error("older nodes would get a command that they do not know")
	}
	for i := 1; i < maxDeliveries; i++ {
		s = s.with(t, Delivery{Receiver: fmt.Sprint(i), Turn: 1}.Command())
	}
	refused(t, s, Delivery{Receiver: "one more", Turn: 1}.Command(), ErrInvalid)
}
