package logins_test

import (
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/logins"
	. "petal/cluster/meta/metatest"
)

// TestDeliveryTurns checks that one node gets each turn, that no event is skipped or repeated, and that the
// progress survives encoding.
func TestDeliveryTurns(t *testing.T) {
	s := ClusterOf(t, 2)
	d := logins.Delivery{Receiver: "mail", Turn: 1, Through: LastEvent(s), Node: 2, Sending: true, Failures: 3, Failed: "why"}
	s = With(t, s, d.Command())
	Refused(t, s, d.Command(), change.ErrStale)
	Refused(t, s, logins.Delivery{Receiver: "mail", Turn: 3, Through: d.Through}.Command(), change.ErrStale)
	Refused(t, s, logins.Delivery{Receiver: "mail", Turn: 2, Through: d.Through - 1}.Command(), change.ErrInvalid)
	Refused(t, s, logins.Delivery{Receiver: "mail", Turn: 2, Through: d.Through + 1}.Command(), change.ErrInvalid)
	if back, err := Decode(Encode(s)); err != nil || back.Delivery("mail") != d {
		t.Errorf("%v, want %+v", err, d)
	}
	if meta.ReleaseOf(d.Command()) != 3 {
		t.Error("older nodes would get a command that they do not know")
	}
	for i := 1; i < logins.MaxDeliveries; i++ {
		s = With(t, s, logins.Delivery{Receiver: fmt.Sprint(i), Turn: 1}.Command())
	}
	Refused(t, s, logins.Delivery{Receiver: "one more", Turn: 1}.Command(), change.ErrInvalid)
}
