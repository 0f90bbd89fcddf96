package peer

import (
	"testing"
	"time"

	"petal/cluster/wire"
)

// TestKeysWearOut checks that TLS connections are replaced when they reach the key's data limit and that
// traffic continues. Plain connections are not replaced.
func TestKeysWearOut(t *testing.T) {
	const limit = 1 << 20
	both(t, func(t *testing.T, plain bool) {
		f := newFleet(t, plain)
		r1, r2 := newRecorder(t), newRecorder(t)
		a, b := f.options(1, 10, r1), f.options(2, 20, r2)
		a.keyBytes, b.keyBytes = limit, limit
		fast := a.Times.Current()
		fast.Renewal = 10 * time.Millisecond // the interval at which the limit is checked
		a.Times, b.Times = fast, fast
		one, two := f.start(a), f.start(b)
		one.SetPeers(f.members)
		two.SetPeers(f.members)
		r1.want("up")
		r2.want("up")
		send := func() {
			m := f.writeOf(1, 1, 64<<10)
			one.Send(2, m) // false while the next connections are made
			m.Data.Release()
		}
		if !plain {
			eventually(t, func() bool { send(); return one.Status()[0].Resets >= 2 })
			eventually(t, func() bool { return one.Connected(2, wire.ClassRequest) && two.Connected(1, wire.ClassRequest) })
			return
		}
		for range 2 * limit / (64 << 10) {
			send()
			r2.want("write")
		}
		data := (*one.table.Load())[2].bundle[bundleData]
		data.mu.Lock()
		defer data.mu.Unlock()
		for _, c := range data.conns {
			if err := c.tick(one.opt.Clock.Now()); err != nil {
				t.Errorf("%v: %v", c.class, err)
			}
		}
	})
}
