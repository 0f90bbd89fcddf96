package target

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	commands "petal/target/initiator"
	"petal/target/iscsi"
	"petal/target/lun"
	"petal/target/scsi"
	"petal/target/serial"
	"petal/tools/testenv"
)

const (
	proofWindow = time.Second
	changeTime  = 100 * time.Millisecond // how long a watchedDisk takes for a change
)

// watchedDisk is a slow disk that records when it was last asked for a change.
type watchedDisk struct {
	*lun.MemoryDisk
	generation atomic.Uint64 // claims of older generations are refused

	mu       sync.Mutex
	started  int
	inFlight int
	latest   time.Time // the latest time from which a change counted its age
}

type refusedClaim struct{ error }

func (refusedClaim) Busy() bool { return true }

func (d *watchedDisk) Generation() uint64 { return d.generation.Load() }

func (d *watchedDisk) change(claim lun.Claim, apply func(), refuse func(error)) {
	if claim.Generation < d.generation.Load() {
		refuse(refusedClaim{fmt.Errorf("generation %d", claim.Generation)})
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.started++
	d.inFlight++
	age, _ := claim.Renew() // a real disk must be able to ask, because it may have stalled
	d.latest = time.Now().Add(-min(claim.Age, age))
	time.AfterFunc(changeTime, func() {
		d.mu.Lock()
		d.inFlight--
		d.mu.Unlock()
		apply()
	})
}

func (d *watchedDisk) WriteFor(claim lun.Claim, loan any, fua bool, done func(error)) {
	d.change(claim, func() { d.Write(loan, fua, done) }, func(err error) { d.Release(loan); done(err) })
}

func (d *watchedDisk) CompareAndWriteFor(claim lun.Claim, off uint64, compare, data []byte, done func(int, error)) {
	d.change(claim, func() { d.CompareAndWrite(off, compare, data, done) }, func(err error) { done(-1, err) })
}

func (d *watchedDisk) ZeroFor(claim lun.Claim, off, n uint64, unmap bool, done func(error)) {
	d.change(claim, func() { d.Zero(off, n, unmap, done) }, done)
}

func (d *watchedDisk) counts() (started, inFlight int, latest time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.started, d.inFlight, d.latest
}

// pathHost is an initiator whose path can fall silent. It does not wait for the answers to its commands.
type pathHost struct {
	*initiator
	b    *bench
	disk *watchedDisk

	sending  chan []byte // PDUs on their way to the target
	silent   atomic.Bool // PDUs are lost
	deaf     atomic.Bool // pings are ignored
	sent     int         // commands
	statuses chan scsi.Status
	r2ts     chan iscsi.BHS

	expStatSN atomic.Uint32
	ignored   atomic.Int64 // pings
}

// newPathHost returns a host that is logged in to a server whose sessions have memory for only one command at a time.
func newPathHost(t *testing.T, deaf bool) *pathHost {
	return newPathHostWith(t, deaf, iscsi.ISID{}, 512)
}

func newPathHostWith(t *testing.T, deaf bool, isid iscsi.ISID, budget int) *pathHost {
	b, p := newServer(t, Config{Budget: budget, NopInterval: 5 * time.Second, ProofWindow: func() time.Duration { return proofWindow }}), newPipes()
	h := &pathHost{b: b, disk: &watchedDisk{MemoryDisk: b.disk}, sending: make(chan []byte, 1000), statuses: make(chan scsi.Status, 1000)}
	h.r2ts = make(chan iscsi.BHS, 1000)
	h.deaf.Store(deaf)
	b.useUnit(h.disk)
	b.server.Serve(p, Portal{TPGT: 1})
	h.initiator = p.dial(t)
	h.isid = isid
	h.wantLogin(1, iscsi.LoginSuccess, "ImmediateData", "Yes", "FirstBurstLength", "262144", "MaxBurstLength", "262144")
	go h.receive()
	go func() {
		for {
			select {
			case pdu := <-h.sending:
				h.conn.Write(pdu)
			case <-t.Context().Done():
				return
			}
		}
	}()
	h.submit(commands.TestUnitReady(), nil)
	<-h.statuses // the unit attention
	h.sent = 0
	synctest.Wait()
	return h
}

func (h *pathHost) receive() {
	for {
		pdu, err := h.in.Next()
		switch {
		case err != nil:
			return
		case pdu.Opcode() == iscsi.OpSCSIResponse:
			h.expStatSN.Store(uint32(pdu.SCSIResponse().StatSN()) + 1)
			h.statuses <- scsi.Status(pdu.SCSIResponse().Status())
		case pdu.Opcode() == iscsi.OpR2T:
			h.r2ts <- *pdu
		case pdu.Opcode() == iscsi.OpNOPIn && h.deaf.Load():
			h.ignored.Add(1)
		case pdu.Opcode() == iscsi.OpNOPIn && pdu.NOPIn().TTT() != iscsi.ReservedTag:
			var answer iscsi.BHS
			answer.Reset(iscsi.OpNOPOut)
			answer.SetImmediate(true)
			answer.SetFinal(true)
			answer.NOPOut().SetITT(iscsi.ReservedTag)
			answer.NOPOut().SetTTT(pdu.NOPIn().TTT())
			h.transmit(&answer, nil)
		}
	}
}

func encode(header *iscsi.BHS, data []byte) []byte {
	var w iscsi.Writer
	var pdu bytes.Buffer
	w.AppendBytes(header, data)
	w.Flush(&pdu)
	return pdu.Bytes()
}

func (h *pathHost) transmit(header *iscsi.BHS, data []byte) {
	if !h.silent.Load() {
		h.sending <- encode(header, data)
	}
}

func (h *pathHost) submit(cdb commands.CDB, data []byte) {
	header := h.command(0, len(data), true)
	copy(header.SCSICommand().CDB(), cdb[:])
	header.SCSICommand().SetExpStatSN(serial.StatSN(h.expStatSN.Load()))
	h.sent++
	h.transmit(header, data)
}

// wantGood waits for the answers to all commands.
func (h *pathHost) wantGood() {
	h.t.Helper()
	for ; h.sent > 0; h.sent-- {
		select {
		case status := <-h.statuses:
			if status != scsi.StatusGood {
				h.t.Fatalf("status %v", status)
			}
		case <-time.After(time.Hour):
			h.t.Fatalf("%d commands have no answer", h.sent)
		}
	}
}

func queued(cdb commands.CDB, data []byte) func(*pathHost) {
	return func(h *pathHost) {
		for range 60 {
			h.submit(cdb, data)
		}
	}
}

func orWrite(blocks uint32) commands.CDB {
	cdb := commands.Write16(0, blocks)
	cdb[0] = 0x8B
	return cdb
}

// longWork holds each way to change data, in an amount that takes several seconds.
var longWork = map[string]func(*pathHost){
	"queued WRITE":             queued(commands.Write16(0, 1), make([]byte, 512)),
	"queued WRITE ATOMIC":      queued(commands.WriteAtomic16(0, 8), make([]byte, 4096)),
	"queued WRITE AND VERIFY":  queued(commands.WriteAndVerify16(0, 1), make([]byte, 512)),
	"queued COMPARE AND WRITE": queued(commands.CompareAndWrite(0, 1), make([]byte, 1024)),
	"queued WRITE SAME":        queued(commands.WriteSame16(0, 8, 0), make([]byte, 512)),
	"ORWRITE":                  func(h *pathHost) { h.submit(orWrite(512), make([]byte, 512*512)) },
	"WRITE SAME": func(h *pathHost) {
		for range 5 {
			h.submit(commands.WriteSame16(0, 12<<11, 0), bytes.Repeat([]byte{1}, 512))
		}
	},
	"UNMAP": func(h *pathHost) {
		var ranges []commands.Extent
		for i := range uint64(60) {
			ranges = append(ranges, commands.Extent{LBA: 16 * i, Blocks: 8})
		}
		list := commands.UnmapList(ranges...)
		h.submit(commands.Unmap(uint16(len(list))), list)
	},
	"queued WRITE USING TOKEN": func(h *pathHost) {
		list := scsi.WriteUsingToken{Token: *scsi.NewToken(scsi.RODZero, 0, scsi.CopyDevice{}, 0), Ranges: []scsi.BlockRange{{Blocks: 8}}}.Append(nil)
		cdb := commands.CopyOut(scsi.SAWriteUsingToken, 0, len(list))
		for id := range uint32(60) {
			binary.BigEndian.PutUint32(cdb[6:], id)
			h.submit(cdb, list)
		}
	},
}

// duringLongWork calls f once for each kind of longWork, while a change is in flight and most are still to come.
func duringLongWork(t *testing.T, f func(*testing.T, *pathHost)) {
	for name, work := range longWork {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newPathHost(t, false)
				work(h)
				<-time.After(15*changeTime + changeTime/2)
				if started, inFlight, _ := h.disk.counts(); started != 16 || inFlight != 1 {
					t.Fatalf("%d changes have started, and %d are in flight", started, inFlight)
				}
				f(t, h)
			})
		})
	}
}

// TestLongCommandsComplete checks that commands that take much longer than the window lose no time on a working path.
func TestLongCommandsComplete(t *testing.T) {
	duringLongWork(t, func(t *testing.T, h *pathHost) {
		began := time.Now()
		for range 2 * proofWindow / changeTime { // pings take no time here, so only the age shows that proof is renewed early
			<-time.After(changeTime)
			if _, _, latest := h.disk.counts(); time.Since(latest) > proofWindow/2 {
				t.Fatalf("the proof of the change in flight is %v old", time.Since(latest))
			}
		}
		h.wantGood()
		if started, _, _ := h.disk.counts(); started < 60 || time.Since(began) > time.Duration(started-15)*changeTime {
			t.Errorf("%d changes, the last after %v", started, time.Since(began))
		}
	})
}

// TestSilentPath checks that every change counts its age from a time before its path fell silent.
func TestSilentPath(t *testing.T) {
	testenv.PastLoss(t)
	duringLongWork(t, func(t *testing.T, h *pathHost) {
		h.silent.Store(true)
		lost := time.Now()
		<-time.After(proofWindow + changeTime)
		before, _, _ := h.disk.counts()
		<-time.After(time.Hour)
		if started, _, latest := h.disk.counts(); started > before || latest.After(lost) {
			t.Errorf("%d changes started after the window; the last counted its age from %v after the loss", started-before, latest.Sub(lost))
		}
		if n := len(h.b.server.Sessions()); n != 0 {
			t.Errorf("%d sessions are left", n)
		}
	})
}

// TestPathReturns checks that commands continue when a path works again, although the pings were lost.
func TestPathReturns(t *testing.T) {
	for _, name := range []string{"queued WRITE", "UNMAP"} {
		synctest.Test(t, func(t *testing.T) {
			h := newPathHost(t, false)
			longWork[name](h)
			<-time.After(changeTime)
			h.silent.Store(true)
			<-time.After(4 * proofWindow)
			h.silent.Store(false)
			h.wantGood()
		})
	}
}

// TestDelayedCommand checks that a write that arrives after a silence starts only if its host still answers, unless
// that host has never answered a ping.
func TestDelayedCommand(t *testing.T) {
	testenv.PastLoss(t)
	for _, c := range []struct {
		name            string
		deaf, abandoned bool
		want            int
	}{{"from an idle host", false, false, 1}, {"from a host that has given up", false, true, 0}, {"from boot code", true, false, 1}} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newPathHost(t, c.deaf)
				<-time.After(2 * proofWindow)
				h.deaf.Store(c.deaf || c.abandoned)
				h.submit(commands.Write16(0, 1), make([]byte, 512))
				synctest.Wait()
				if started, _, _ := h.disk.counts(); started != c.want {
					t.Errorf("%d changes have started", started)
				}
				<-time.After(time.Minute)
				if started, _, _ := h.disk.counts(); started != c.want {
					t.Errorf("in the end, %d changes have started", started)
				}
			})
		})
	}
}

// TestRightsEndLongCommands checks that a command starts nothing once its host has lost the disk, and that the caller
// can wait for the change that is in flight.
func TestRightsEndLongCommands(t *testing.T) {
	testenv.PastLoss(t)
	for name, take := range map[string]func(*pathHost){
		"access list":  func(h *pathHost) { h.b.set(Target{ACL: []string{"iqn.2026-11.petal:other"}}) },
		"session kill": func(h *pathHost) { h.b.server.KillSession(h.b.server.Sessions()[0].TSIH) },
		"unmap":        func(h *pathHost) { h.b.device.RemoveUnit(0) },
		"another disk": func(h *pathHost) { h.b.useUnit(h.disk) },
		"mask":         func(h *pathHost) { h.b.device.SetMasks(lun.Masks{0: {}}) },
		"read-only":    func(h *pathHost) { h.disk.SetReadOnly(true) },
	} {
		t.Run(name, func(t *testing.T) {
			duringLongWork(t, func(t *testing.T, h *pathHost) {
				take(h)
				for _, settled := range h.b.device.Unsettled() {
					<-settled
				}
				if _, inFlight, _ := h.disk.counts(); inFlight != 0 {
					t.Error("a change is still in flight")
				}
				<-time.After(time.Minute)
				if started, _, _ := h.disk.counts(); started != 16 {
					t.Errorf("%d more changes have started", started-16)
				}
			})
		})
	}
}

// TestNewContentsEndLongCommands checks that all parts of a command carry the generation at which it arrived.
func TestNewContentsEndLongCommands(t *testing.T) {
	testenv.PastLoss(t)
	duringLongWork(t, func(t *testing.T, h *pathHost) {
		h.disk.generation.Add(1)
		<-time.After(4 * time.Second)
		if started, _, _ := h.disk.counts(); started != 16 || len(h.statuses) != h.sent {
			t.Errorf("%d more changes have started; %d of %d commands have an answer", started-16, len(h.statuses), h.sent)
		}
	})
}

// TestTrickle checks that commands that keep arriving are no proof by themselves. A host's kernel goes on sending what is
// left in a closed socket, which can take long on a bad link.
func TestTrickle(t *testing.T) {
	testenv.PastLoss(t)
	for _, abandoned := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			h := newPathHost(t, false)
			h.deaf.Store(abandoned)
			lost := time.Now()
			for sent := 1; sent <= 20; sent++ {
				h.submit(commands.Write16(0, 1), make([]byte, 512))
				synctest.Wait()
				switch started, _, latest := h.disk.counts(); {
				case abandoned && latest.Sub(lost) > proofWindow:
					t.Fatalf("a change counted its age from %v after the loss", latest.Sub(lost))
				case !abandoned && started != sent:
					t.Fatalf("%d of %d writes of a living host have started", started, sent)
				}
				<-time.After(proofWindow * 2 / 5)
			}
		})
	}
}

// TestSlowData checks that a write completes if its data arrives long after its header, even if the host ignores pings.
func TestSlowData(t *testing.T) {
	for _, deaf := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			h := newPathHost(t, deaf)
			cdb, header := commands.Write16(0, 1), h.command(0, 512, true)
			copy(header.SCSICommand().CDB(), cdb[:])
			pdu := encode(header, make([]byte, 512))
			h.sending <- pdu[:100]
			<-time.After(2 * proofWindow)
			h.sending <- pdu[100:]
			h.sent++
			h.wantGood()
		})
	}
}
