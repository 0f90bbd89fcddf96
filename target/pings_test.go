package target

import (
	"testing"
	"testing/synctest"
	"time"

	commands "petal/target/initiator"
	"petal/target/iscsi"
)

var (
	libiscsiISID  = iscsi.ISID{0x80}
	openISCSIISID = iscsi.ISID{0x00, 0x02, 0x3d}
)

// solicited submits a write of one block without its data, and returns a function that answers the R2T.
func (h *pathHost) solicited() (answer func()) {
	cdb, header := commands.Write16(0, 1), h.command(0, 512, true)
	copy(header.SCSICommand().CDB(), cdb[:])
	h.sent++
	h.transmit(header, nil)
	r2t := <-h.r2ts
	return func() {
		var data iscsi.BHS
		data.Reset(iscsi.OpDataOut)
		data.SetFinal(true)
		data.DataOut().SetITT(r2t.ITT())
		data.DataOut().SetTTT(r2t.R2T().TTT())
		h.transmit(&data, make([]byte, 512))
	}
}

// newSendingHost returns a host whose session has memory for several commands, and whose last proof is too old.
func newSendingHost(t *testing.T, deaf bool, isid iscsi.ISID) *pathHost {
	h := newPathHostWith(t, deaf, isid, 1<<20)
	<-time.After(2 * proofWindow)
	return h
}

// TestDataIsProof checks that a host that answers R2Ts in time gets no ping, and that its writes do not wait.
func TestDataIsProof(t *testing.T) {
	for _, isid := range []iscsi.ISID{libiscsiISID, openISCSIISID} {
		synctest.Test(t, func(t *testing.T) {
			h := newSendingHost(t, false, isid)
			h.deaf.Store(true)
			for sent := 1; sent <= 100; sent++ {
				answer := h.solicited()
				<-time.After(proofWindow / 5)
				answer()
				synctest.Wait()
				if started, _, _ := h.disk.counts(); started != sent || h.ignored.Load() > 0 {
					t.Fatalf("%d of %d writes have started, after %d pings", started, sent, h.ignored.Load())
				}
			}
		})
	}
}

// TestLateDataIsNoProof checks that data which leaves a closed socket slowly proves only the time of its R2T.
func TestLateDataIsNoProof(t *testing.T) {
	for _, isid := range []iscsi.ISID{libiscsiISID, openISCSIISID} {
		synctest.Test(t, func(t *testing.T) {
			h := newSendingHost(t, false, isid)
			var answers []func()
			for range 20 {
				answers = append(answers, h.solicited())
			}
			h.deaf.Store(true)
			lost := time.Now()
			for _, answer := range answers {
				<-time.After(proofWindow * 2 / 5)
				answer()
			}
			<-time.After(time.Minute)
			if started, _, latest := h.disk.counts(); started != 2 || latest.After(lost) {
				t.Errorf("%d writes have started, want the 2 in the window; the last counted its age from %v after the loss", started, latest.Sub(lost))
			}
		})
	}
}

// TestNoPingWhileDataIsOwed checks that libiscsi gets no ping while it owes data, not even from the keepalive, and that
// the writes that wait for proof continue afterwards.
func TestNoPingWhileDataIsOwed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSendingHost(t, false, libiscsiISID)
		first, second := h.solicited(), h.solicited()
		h.deaf.Store(true)
		<-time.After(2 * proofWindow)
		first()
		<-time.After(12 * time.Second)
		if started, _, _ := h.disk.counts(); started > 0 || h.ignored.Load() > 0 {
			t.Fatalf("%d writes have started, and %d pings have arrived", started, h.ignored.Load())
		}
		h.deaf.Store(false)
		began := time.Now()
		second()
		if h.wantGood(); time.Since(began) > changeTime {
			t.Errorf("the writes took %v", time.Since(began))
		}
	})
}

// TestOthersArePingedWhileDataIsOwed checks that the writes of other hosts do not wait for the data of a slow write.
func TestOthersArePingedWhileDataIsOwed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSendingHost(t, false, openISCSIISID)
		h.solicited()
		h.submit(commands.Write16(0, 1), make([]byte, 512))
		synctest.Wait()
		if started, _, _ := h.disk.counts(); started != 1 {
			t.Errorf("%d writes have started", started)
		}
	})
}

// TestSilentWhileDataIsOwed checks that the session of a dead host ends, although it gets no ping.
func TestSilentWhileDataIsOwed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSendingHost(t, false, libiscsiISID)
		h.solicited()
		h.silent.Store(true)
		<-time.After(21 * time.Second)
		if n := len(h.b.server.Sessions()); n != 0 {
			t.Errorf("%d sessions are left", n)
		}
	})
}

// TestBootCodeSendsData checks that a host that ignores pings still needs no proof after it has answered an R2T.
func TestBootCodeSendsData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSendingHost(t, true, openISCSIISID)
		h.solicited()()
		h.wantGood()
		longWork["UNMAP"](h)
		h.wantGood()
	})
}
