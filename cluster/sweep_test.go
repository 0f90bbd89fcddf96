package cluster

import (
	"hash/crc32"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/placement"
	"petal/tools/testenv"
)

// TestLateRecordOfADeletedDisk checks that a record that arrives after its disk has been freed does not take
// space forever.
func TestLateRecordOfADeletedDisk(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, lateRecordOfADeletedDisk)
}

func lateRecordOfADeletedDisk(t *testing.T) {
	m := newMemoryNode(t, nil)
	n := m.Node
	testDisk(t, n, "gone", 1<<20)
	family := n.State().Disk("gone").Family
	testDisk(t, n, "kept", 1<<20)
	if err := n.DeleteDisk(t.Context(), "gone", false, false); err != nil {
		t.Fatal(err)
	}
	eventually(t, n, func(s *meta.State) bool { return s.Family(family) == nil })
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.start()
	n = m.Node
	<-time.After(time.Minute) // until the sweep of this start has finished
	b := n.storage.Load().bricks[0].Brick
	done := make(chan error, 1)
	bucket := placement.BucketOf(family, 0)
	link := n.State().GMaps()[0].LinkOf(bucket)
	r := &brick.Record{Key: placement.Key{Family: family, Node: 1}, Mask: 1, Link: link, Bucket: bucket, Ver: 1, Seq: 1,
		Buf: n.pool.Get(placement.BlockSize), Done: func(r *brick.Record, err error) {
			if err == nil {
				b.Commit(r)
			}
			done <- err
		}}
	r.Sum[0] = crc32.Checksum(r.Buf.Bytes()[:placement.BlockSize], crc32.MakeTable(crc32.Castagnoli))
	if err := b.Append(r); err != nil {
		t.Fatal(err)
	}
	r.Buf.Release()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	has := func(n *Node) bool {
		all, err := n.storage.Load().bricks[0].Families(nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range all {
			if f == family {
				return true
			}
		}
		return false
	}
	if !has(n) {
		t.Fatal("the record was not stored, so the test proves nothing")
	}
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.start()
	<-time.After(time.Minute) // the sweep runs in the background
	if has(m.Node) {
		t.Error("the record still takes space")
	}
}
