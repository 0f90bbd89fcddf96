package replica

import (
	"bytes"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// lateReads is a brick that starts its reads only when the test says so.
type lateReads struct {
	spy
	queued *[]func()
}

func (s lateReads) Read(op *brick.ReadOp) { *s.queued = append(*s.queued, func() { s.spy.Read(op) }) }

// TestRevokedReadSeesNoLaterWrite checks that a read which waits for its drive while its host loses the disk does not
// return the data of the next host. Other changes of the disk do not disturb it.
func TestRevokedReadSeesNoLaterWrite(t *testing.T) {
	for revokes, want := range map[bool]wire.Status{false: wire.OK, true: wire.OldVVer} {
		w := newWorld(t, 1, 1, placement.Stripe)
		w.opened()
		n := w.nodes[0]
		var queued []func()
		n.stop(false)
		n.startOn(func(s spy) Store { return lateReads{s, &queued} })
		w.opened()
		read := w.read(n, 0, 0, placement.BlockSize)
		w.until("the read reaches the brick", time.Second, func() bool { return len(queued) == 1 })
		d := w.disks[diskKey1]
		if d.vver++; revokes {
			d.revoked = d.vver
		}
		w.apply()
		w.ok(w.write(n, 0, 0, bytes.Repeat([]byte{7}, placement.BlockSize)))
		queued[0]()
		w.done(read)
		if read.Status != want || revokes && len(read.data) > 0 {
			t.Errorf("revoked: %t; the read has the status %v and %d bytes", revokes, read.Status, len(read.data))
		}
	}
}
