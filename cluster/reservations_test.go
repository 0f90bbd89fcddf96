package cluster

import (
	"bytes"
	"errors"
	"sync"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestRevocationBarrier checks that after a revoking Store has returned, every write that any node accepted
// under the older value has either taken effect or fails with ErrBusy.
func TestRevocationBarrier(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, revocationBarrier)
}

func revocationBarrier(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 8 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	id := c.nodes[0].State().Disk("data").ID
	const size = 1 << 20
	for round := range 6 {
		preempter, writer := round%3, (round+1)%3
		v := c.volume(writer, "data")
		var gate sync.RWMutex // like the lock of the device server; see lun.Reservations.Watch
		revoked := false
		version := c.nodes[preempter].State().Reservation(id).Version
		r := c.nodes[writer].Reservations(id)
		r.Watch(func() {
			gate.Lock()
			defer gate.Unlock()
			revoked = true
		})
		hand := func(off uint64, data []byte) (<-chan error, bool) {
			gate.RLock()
			defer gate.RUnlock()
			if revoked {
				return nil, false
			}
			return volumetest.Write(v, off, data, false), true
		}
		var wg sync.WaitGroup
		begun := make(chan struct{})
		for i := range 8 { // each writer continues for as long as it is allowed to
			wg.Go(func() {
				for k := uint64(0); ; k++ {
					ch, ok := hand(uint64(i)*(size/8), volumetest.Pattern(k<<8|uint64(i), size/8))
					if !ok {
						return
					}
					if err := <-ch; err != nil && !errors.Is(err, volume.ErrBusy) {
						t.Error(err)
					}
					if k == 3 && i == 0 {
						close(begun)
					}
				}
			})
		}
		<-begun
		if err := c.nodes[preempter].Reservations(id).Store(t.Context(), []byte{byte(round)}, version, true); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		before := readAt(t, c.volume(preempter, "data"), 0, size)
		wg.Wait()
		for i := range c.nodes {
			if got := readAt(t, c.volume(i, "data"), 0, size); !bytes.Equal(got, before) {
				t.Errorf("round %d: something changed after the revocation", round)
			}
		}
		r.Watch(nil)
		if err := <-volumetest.Write(v, 0, volumetest.Pattern(1, 4096), false); err != nil {
			t.Errorf("round %d: a write under the new value: %v", round, err)
		}
	}
}

// TestBarrierWithDeadMembers checks that a barrier waits for the exclusion of a dead member (M13), and that
// links whose members have all lost their leases get a new version so that the barrier completes (M17).
func TestBarrierWithDeadMembers(t *testing.T) { virtual(t, barrierWithDeadMembers) }

func barrierWithDeadMembers(t *testing.T) {
	c := newMemCluster(t, 5, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 8 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	d := c.nodes[0].State().Disk("data")
	vers := func(s *meta.State) (sum uint64) {
		for _, id := range s.Links() {
			sum += s.Link(id).Ver
		}
		return sum
	}
	c.kill(4)
	if err := c.nodes[0].Reset(t.Context(), d.ID, false); err != nil {
		t.Fatalf("one is dead: %v", err)
	}
	for _, id := range c.nodes[0].State().LinksOf(5) {
		s := c.nodes[0].State()
		if m, _ := s.MemberOf(id, 5); s.Link(id).InSync.Has(m) {
			t.Errorf("link %v: the barrier is complete and the dead member is in sync", id)
		}
	}
	c.kill(3) // the link of these two nodes has no member left
	before := vers(c.nodes[0].State())
	if err := c.nodes[0].Reset(t.Context(), d.ID, false); err != nil {
		t.Fatalf("two are dead: %v", err)
	}
	if now := vers(c.nodes[0].State()); now <= before {
		t.Errorf("no link got a new version: %d, %d", before, now)
	}
}

// TestSyncCompletesBarrier checks that Sync completes the barrier of a revocation that another node could not
// confirm in time.
func TestSyncCompletesBarrier(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, syncCompletesBarrier)
}

func syncCompletesBarrier(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 8 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	id := c.nodes[0].State().Disk("data").ID
	leader := int(c.nodes[0].RaftStatus().Leader) - 1
	if err := c.nodes[leader].Reservations(id).Store(t.Context(), []byte("mine"), 0, true); err != nil {
		t.Fatal(err)
	}
	asker, other := placement.NodeID((leader+1)%3+1), placement.NodeID((leader+2)%3+1)
	n := c.nodes[asker-1]
	sync := func() <-chan error {
		done := make(chan error, 1)
		n.Reservations(id).Sync(func(err error) { done <- err })
		return done
	}
	c.net.cut(asker, other, true)
	first := sync()
	select {
	case err := <-first:
		t.Errorf("%v, before all members have answered", err)
	case <-time.After(n.opt.Times.Lease / 2):
	}
	c.net.cut(asker, other, false)
	if err := <-first; err != nil {
		t.Fatal(err)
	}
	c.net.cut(asker, other, true)
	select {
	case err := <-sync():
		if err != nil {
			t.Error(err)
		}
	case <-time.After(n.opt.Times.Lease / 2):
		t.Error("the completed barrier is not remembered")
	}
}

// TestStoreWithoutMajority checks that a revocation does not succeed without a majority.
func TestStoreWithoutMajority(t *testing.T) { virtual(t, storeWithoutMajority) }

func storeWithoutMajority(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	id := c.nodes[0].State().Disk("data").ID
	c.net.cut(1, 2, true)
	c.net.cut(1, 3, true)
	began := time.Now()
	err := c.nodes[0].Reservations(id).Store(t.Context(), []byte("mine"), 0, true)
	if !errors.Is(err, change.ErrNoQuorum) {
		t.Errorf("alone: %v", err)
	}
	if took := time.Since(began); took > 4*time.Second {
		t.Errorf("the error took %v", took)
	}
	lapsed := make(chan struct{}, 8)
	c.nodes[0].OnLease(func(bool) { lapsed <- struct{}{} })
	for c.nodes[0].Leased() {
		select {
		case <-lapsed:
		case <-time.After(10 * time.Second):
			t.Fatal("the node keeps its lease")
		}
	}
	c.net.cut(1, 2, false)
	c.net.cut(1, 3, false)
	c.leased(0)
	// The failed Store may still take effect. The other nodes then have an old version, and must retry.
	theirs := func() error {
		version := c.nodes[1].State().Reservation(id).Version
		return c.nodes[1].Reservations(id).Store(t.Context(), []byte("theirs"), version, false)
	}
	err = theirs()
	for range 2 {
		if !errors.Is(err, change.ErrStale) {
			break
		}
		eventually(t, c.nodes[1].Node, func(s *meta.State) bool { return s.Reservation(id).Version > 0 })
		err = theirs()
	}
	if err != nil {
		t.Error(err)
	}
}

// TestWatcherSeesEachValue checks that the watcher sees each value of a reservation, even if one state brings
// several.
func TestWatcherSeesEachValue(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		c := newMemCluster(t, 3, 1)
		if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 4096}); err != nil {
			t.Fatal(err)
		}
		id := c.nodes[0].State().Disk("data").ID
		c.volume(1, "data")
		const values = 8
		r, seen := c.nodes[1].Reservations(id), make(chan uint64, values)
		r.Watch(func() {
			_, version := r.Load()
			seen <- version
		})
		cut := func(on bool) { c.net.cut(2, 1, on); c.net.cut(2, 3, on) }
		cut(true)
		for i := range uint64(values) {
			if err := c.nodes[0].Reservations(id).Store(t.Context(), []byte{1}, i, false); err != nil {
				t.Fatal(err)
			}
		}
		cut(false)
		for want := uint64(1); want <= values; want++ {
			if got := <-seen; got != want {
				t.Fatalf("the watcher sees version %d in place of %d", got, want)
			}
		}
	})
}
