package target

import (
	"testing"
	"testing/synctest"
	"time"

	"petal/target/iscsi"
)

// TestBootCode checks that long and queued commands lose no time if their host ignores pings, as iPXE and UEFI do.
func TestBootCode(t *testing.T) {
	for name, work := range longWork {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, began := newPathHost(t, true), time.Now()
				work(h)
				h.wantGood()
				if started, _, _ := h.disk.counts(); time.Since(began) > time.Duration(started)*changeTime {
					t.Errorf("%d changes took %v", started, time.Since(began))
				}
			})
		})
	}
}

// TestGPXE checks that a host with the ISID of gPXE gets no ping while it works, because that would fail its command.
func TestGPXE(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newPathHostWith(t, true, iscsi.ISID{0x40, 0, 10019 >> 8, 10019 & 0xff}, 512)
		longWork["UNMAP"](h)
		if h.wantGood(); h.ignored.Load() > 0 {
			t.Errorf("the host has received %d pings", h.ignored.Load())
		}
	})
}

// TestNotBootCode checks that a host still needs proof if its path fails before it has received the first ping, or if it
// answers only a later one.
func TestNotBootCode(t *testing.T) {
	for name, begin := range map[string]func(*pathHost){
		"nothing received": func(h *pathHost) { h.expStatSN.Add(^uint32(0)) },
		"late answer": func(h *pathHost) {
			longWork["UNMAP"](h)
			h.deaf.Store(false)
			h.wantGood()
			<-time.After(10 * time.Second) // the keepalive sends a ping
			h.deaf.Store(true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newPathHost(t, true)
				begin(h)
				lost := time.Now()
				longWork["UNMAP"](h)
				<-time.After(time.Minute)
				if _, _, latest := h.disk.counts(); latest.After(lost) {
					t.Errorf("a change counted its age from %v after the loss", latest.Sub(lost))
				}
			})
		})
	}
}
