package target

import (
	"runtime"
	"testing"
	"time"

	"petal/target/iscsi"
)

// reserve sends RESERVE (6) and returns its status.
func (i *initiator) reserve() uint8 {
	h := i.command(0, 0, false)
	c := h.SCSICommand()
	c.SetRead(false)
	clear(c.CDB())
	c.CDB()[0] = 0x16
	i.send(h, nil)
	return i.finish()
}

// TestReservedWhileReinstated checks that a reservation by RESERVE passes to the session that
// replaces the holder's (RFC 7143, section 4.4.3.2), and ends with the last one.
func TestReservedWhileReinstated(t *testing.T) {
	const conflict = 0x18
	b := newBench(t, Config{})
	first, other := dial(t, b.address), dial(t, b.address)
	first.wantLogin(1, iscsi.LoginSuccess)
	first.ready()
	other.wantLogin(2, iscsi.LoginSuccess)
	other.ready()
	if got := first.reserve(); got != 0 {
		t.Fatalf("RESERVE: %#x", got)
	}
	again := dial(t, b.address)
	again.wantLogin(1, iscsi.LoginSuccess)
	first.wantGone()
	for range 100 { // longer than a release would take
		if got := other.reserve(); got != conflict {
			t.Fatalf("RESERVE of another: %#x", got)
		}
	}
	again.ready()
	again.conn.Close()
	for deadline := time.Now().Add(hangTimeout); other.reserve() != 0; runtime.Gosched() {
		if time.Now().After(deadline) {
			t.Fatal("the unit stays reserved for a session that is gone")
		}
	}
}
