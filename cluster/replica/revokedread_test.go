package replica

import (
	"bytes"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// lateReads is a brick that starts its reads only when the test says so.
type lateReads struct {
	spy
	queued *[]func()
}

func (s lateReads) Read(op *brick.ReadOp) { *s.queued = append(*s.queued, func() { s.spy.Read(op) }) }

// lateRead begins a read of the first block, which waits at the brick until resume is called.
func (w *world) lateRead() (read *try, resume func()) {
	w.opened()
	n := w.nodes[0]
	var queued []func()
	n.stop(false)
	n.startOn(func(s spy) Store { return lateReads{s, &queued} })
	w.opened()
	read = w.read(n, 0, 0, placement.BlockSize)
	w.until("the read reaches the brick", time.Second, func() bool { return len(queued) == 1 })
	return read, queued[0]
}

// TestRevokedReadSeesNoLaterWrite checks that a read which waits for its drive while its host loses the disk does not
// return the data of the next host. Other changes of the disk do not disturb it.
func TestRevokedReadSeesNoLaterWrite(t *testing.T) {
	testenv.PastLoss(t)
	for revokes, want := range map[bool]wire.Status{false: wire.OK, true: wire.OldVVer} {
		w := newWorld(t, 1, 1, placement.Stripe)
		read, resume := w.lateRead()
		d := w.disks[diskKey1]
		if d.vver++; revokes {
			d.revoked = d.vver
		}
		w.apply()
		w.ok(w.write(w.nodes[0], 0, 0, bytes.Repeat([]byte{7}, placement.BlockSize)))
		resume()
		w.done(read)
		if read.Status != want || revokes && len(read.data) > 0 {
			t.Errorf("revoked: %t; the read has the status %v and %d bytes", revokes, read.Status, len(read.data))
		}
	}
}

// TestLateReadOfGoneDisk checks that such a read is refused also if the disk has gone since, and its revocation with it.
func TestLateReadOfGoneDisk(t *testing.T) {
	testenv.PastLoss(t)
	w := newWorld(t, 1, 1, placement.Stripe)
	read, resume := w.lateRead()
	d := w.disks[diskKey1]
	d.vver++
	d.revoked = d.vver
	w.apply()
	w.ok(w.write(w.nodes[0], 0, 0, bytes.Repeat([]byte{7}, placement.BlockSize)))
	w.disks = map[diskKey]*diskView{{testFamily, testEpoch + 1}: d} // only a clone is left
	w.apply()
	w.run(10 * time.Millisecond)
	resume()
	w.done(read)
	if read.Status != wire.OldVVer || len(read.data) > 0 {
		t.Errorf("the read has the status %v and %d bytes", read.Status, len(read.data))
	}
}
