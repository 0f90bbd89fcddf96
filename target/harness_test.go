package target

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"petal/target/iscsi"
	"petal/target/lun"
	"petal/target/serial"
)

const (
	testTarget    = "iqn.2026-11.petal:test"
	testInitiator = "iqn.2026-11.petal:initiator"
)

// hangTimeout is how long a test waits for an event that must happen. It only detects hangs, so it does not
// depend on the speed of the machine.
const hangTimeout = time.Minute

// testHost is a loopback address that only this process uses. Other test processes take free
// ports of 127.0.0.1 all the time. So a port there could belong to another process after it was
// closed.
var testHost = fmt.Sprintf("127.%d.%d.%d", 128|os.Getpid()>>16&127, os.Getpid()>>8&255, os.Getpid()&255)

// bench is a server on a loopback port that serves a 64 MiB in-memory disk as LUN 0 of testTarget.
type bench struct {
	t       testing.TB
	server  *Server
	device  *lun.Device
	disk    *lun.MemoryDisk
	address string // of the first portal
}

// newBench creates a bench. Its initiators send single PDUs and do not answer pings, so the
// server sends none unless cfg requires that.
func newBench(t testing.TB, cfg Config) *bench {
	t.Helper()
	b := newServer(t, cfg)
	b.address = b.listen(1)
	return b
}

// newServer creates a bench without a portal.
func newServer(t testing.TB, cfg Config) *bench {
	t.Helper()
	if cfg.NopInterval == 0 {
		cfg.NopInterval = -1
	}
	cfg.Adopt = adopter(t)
	b := &bench{t: t, server: New(cfg), device: lun.NewDevice(testTarget)}
	b.useDisk(lun.NewMemoryDisk(64<<20, 512))
	t.Cleanup(b.server.Close)
	b.set(Target{})
	return b
}

// useDisk serves d as LUN 0.
func (b *bench) useDisk(d *lun.MemoryDisk) {
	b.t.Helper()
	b.disk = d
	b.useUnit(d)
}

// useUnit is like useDisk for any kind of disk.
func (b *bench) useUnit(d lun.Disk) {
	b.t.Helper()
	u, err := lun.NewUnit(lun.UnitConfig{
		Disk: d, Reservations: lun.NewMemoryReservations(), UUID: [16]byte{1}, Name: "disk0",
	})
	if err != nil {
		b.t.Fatal(err)
	}
	b.device.SetUnit(0, u)
}

// set serves the device as testTarget, with the rest of t.
func (b *bench) set(t Target) {
	b.t.Helper()
	t.Device = b.device
	if err := b.server.SetTarget(testTarget, t); err != nil {
		b.t.Fatal(err)
	}
}

// listen opens one more portal.
func (b *bench) listen(tpgt uint16) string {
	b.t.Helper()
	a, err := b.server.Listen(Portal{Listen: testHost + ":0", TPGT: tpgt})
	if err != nil {
		b.t.Fatal(err)
	}
	return a.String()
}

// initiator is an initiator that sends and receives single PDUs. After the login, a test can send
// any PDU.
type initiator struct {
	resumesAt serial.StatSN // the ExpStatSN of its login
	t         testing.TB
	conn      net.Conn
	in        *iscsi.Reader
	out       iscsi.Writer
	cmdSN     uint32
	itt       uint32
	isid      iscsi.ISID // replaces the usual ISID, except for its last byte
}

// dial connects to a portal.
func dial(t testing.TB, address string) *initiator {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return newInitiator(t, c, 1<<20)
}

func newInitiator(t testing.TB, c net.Conn, buffer int) *initiator {
	i := &initiator{t: t, conn: c, in: iscsi.NewReader(c, buffer)}
	i.in.MaxData = iscsi.MaxDataSegmentField
	return i
}

// sendLogin sends the first request of login, and returns its header.
func (i *initiator) sendLogin(isid byte, keys ...string) *iscsi.BHS {
	i.t.Helper()
	text := []iscsi.Pair{{Key: "InitiatorName", Value: testInitiator}, {Key: "SessionType", Value: "Normal"}, {Key: "TargetName", Value: testTarget}}
	for k := 0; k < len(keys); k += 2 {
		p := iscsi.Pair{Key: keys[k], Value: keys[k+1]}
		if at := slices.IndexFunc(text, func(x iscsi.Pair) bool { return x.Key == p.Key }); at >= 0 {
			text[at] = p
			continue
		}
		text = append(text, p)
	}
	var h iscsi.BHS
	h.Reset(iscsi.OpLoginRequest)
	h.SetImmediate(true)
	l := h.LoginRequest()
	l.SetTransit(true)
	l.SetCSG(iscsi.StageOperational)
	l.SetNSG(iscsi.StageFullFeature)
	id := cmp.Or(i.isid, iscsi.ISID{0x80})
	id[5] = isid
	l.SetISID(id)
	l.SetCmdSN(1)
	l.SetExpStatSN(i.resumesAt)
	i.cmdSN = 1
	i.send(&h, iscsi.AppendText(nil, text))
	return &h
}

// login logs in to testTarget and begins with operational negotiation. keys are sent in addition
// to the names. It returns the last response.
func (i *initiator) login(isid byte, keys ...string) iscsi.LoginResponse {
	i.t.Helper()
	h := i.sendLogin(isid, keys...)
	for {
		answer := *i.next()
		r := answer.LoginResponse()
		if r.Status() != iscsi.LoginSuccess || r.Transit() {
			return r
		}
		h.LoginRequest().SetCmdSN(1)
		i.send(h, nil)
	}
}

func (i *initiator) send(h *iscsi.BHS, data []byte) {
	i.t.Helper()
	i.out.AppendBytes(h, data)
	if err := i.out.Flush(i.conn); err != nil {
		i.t.Fatal(err)
	}
}

func (i *initiator) next() *iscsi.BHS {
	i.t.Helper()
	h, err := i.in.Next()
	if err != nil {
		i.t.Fatal(err)
	}
	return h
}

// finish reads PDUs up to the status.
func (i *initiator) finish() (status uint8) {
	for {
		h := i.next()
		if h.Opcode() == iscsi.OpSCSIResponse {
			return h.SCSIResponse().Status()
		}
		if h.Opcode() == iscsi.OpDataIn && h.DataIn().HasStatus() {
			return h.DataIn().Status()
		}
	}
}
