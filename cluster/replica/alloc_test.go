//go:build !race

package replica

import (
	"testing"

	"petal/cluster/wire"
	"petal/placement"
)

// TestWriteAllocatesNothing checks the common case on a single node: a whole block on a link with one member.
// It uses a stub store, because the brick and the test's world allocate.
func TestWriteAllocatesNothing(t *testing.T) {
	w := newWorld(t, 1, 1, placement.Stripe)
	w.opened()
	n := w.nodes[0]
	st := &steady{Store: n.s.stores[0].Store}
	op := &Op{Kind: Write, Key: placement.Key{Family: testFamily, Node: testEpoch, Chunk: 5}, From: 4096, To: 8192, VVer: 1, Buf: n.pool.Get(4096)}
	n.s.stores[0].Store = st
	op.ID.Coordinator = uint32(n.id)
	ended := 0
	op.Done = func(*Op) {
		if op.Status != wire.OK {
			t.Fatal(op.Status)
		}
		op.Bufs.Release()
		ended++
	}
	for range historyMax + 10 { // fill the history
		n.s.Do(op)
		st.durable()
	}
	if a := testing.AllocsPerRun(1000, func() { n.s.Do(op); st.durable() }); a != 0 {
		t.Errorf("%v allocations a write", a)
	}
	op.Buf.Release()
	op.Kind, op.Buf = Read, nil
	if a := testing.AllocsPerRun(1000, func() { n.s.Do(op) }); a != 0 {
		t.Errorf("%v allocations a read", a)
	}
	if ended != historyMax+10+2*1001 {
		t.Errorf("%d ended", ended)
	}
}
