package target

import (
	"net"
	"strings"
	"testing"

	"petal/cluster/loop"
	"petal/target/iscsi"
	"petal/target/serial"
	"petal/target/session"
	"petal/tools/testenv"
)

// adopter returns a Config.Adopt with a new event loop if t is a part of TestOnLoop, and otherwise nil.
func adopter(t testing.TB) func(net.Conn) (net.Conn, session.Runner, session.Runner) {
	if !strings.HasPrefix(t.Name(), "TestOnLoop/") {
		return nil
	}
	l, err := loop.New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Close)
	return func(c net.Conn) (net.Conn, session.Runner, session.Runner) {
		adopted, err := l.Adopt(c)
		if err != nil {
			return c, nil, nil
		}
		return adopted, adopted.Reader(), l.NewTask(loop.Send)
	}
}

// TestOnLoop repeats the tests of a session's life with sessions that run on an event loop.
func TestOnLoop(t *testing.T) {
	testenv.SlowRace(t)
	for name, test := range map[string]func(*testing.T){
		"session": TestSession, "reinstatement": TestReinstatement, "end": TestEnd, "cold reset": TestTargetColdReset,
		"suspend": TestSuspend, "move": TestMoveBeforeStop, "slow host": TestHostThatDoesNotRead,
	} {
		t.Run(name, test)
	}
}

// TestHostThatDoesNotRead checks that a session whose socket is full does not delay another, and continues when its host
// reads again.
func TestHostThatDoesNotRead(t *testing.T) {
	const commands, size = 48, 1 << 20
	b := newBench(t, Config{})
	slow, other := dial(t, b.address), dial(t, b.address)
	slow.login(1, "MaxRecvDataSegmentLength", "262144")
	other.login(2)
	read := func(i *initiator, bytes int) {
		var h iscsi.BHS
		h.Reset(iscsi.OpSCSICommand)
		h.SetFinal(true)
		c := h.SCSICommand()
		c.SetRead(true)
		c.SetITT(i.cmdSN)
		c.SetCmdSN(serial.CmdSN(i.cmdSN))
		c.SetExpectedLength(uint32(bytes))
		copy(c.CDB(), []byte{0x28, 7: byte(bytes / 512 >> 8), 8: byte(bytes / 512)})
		i.cmdSN++
		i.send(&h, nil)
	}
	// status skips the PDUs of a response up to the one with the status, and returns the bytes of data.
	status := func(i *initiator) (bytes int) {
		for {
			h := i.next()
			if h.Opcode() != iscsi.OpDataIn {
				return bytes
			}
			if bytes += h.DataLength(); h.DataIn().HasStatus() {
				return bytes
			}
		}
	}
	for _, i := range []*initiator{slow, other} {
		read(i, 512) // takes the unit attention
		status(i)
	}
	for range commands {
		read(slow, size)
		if read(other, 512); status(other) != 512 {
			t.Fatal("a read of the other session failed")
		}
	}
	for n := range commands {
		if got := status(slow); got != size {
			t.Fatalf("read %d of the slow session returned %d bytes", n, got)
		}
	}
}
