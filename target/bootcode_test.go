package target

import (
	"testing"
	"testing/synctest"
	"time"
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
