package replica

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/placement"
)

// TestLinksAreRecreated checks that repeatedly creating and deleting a disk leaves nothing of its old links.
// The superblock has limited room, and a link whose version cannot be stored there never opens.
func TestLinksAreRecreated(t *testing.T) {
	w := newWorld(t, 1, 1, placement.Stripe)
	w.opened()
	n, c := w.nodes[0], w.chunkOf(0, 0)
	for i := range uint32(20) {
		w.ok(w.write(n, c, 0, pattern(byte(i), 4096)))
		w.run(10 * time.Millisecond)
		g := *w.gmap
		g.ID = i + 2
		w.gmap, w.disks[diskKey1].gmap = &g, &g
		w.links[0] = linkView{id: placement.LinkID{GMap: w.gmap.ID}, nodes: w.links[0].nodes, config: placement.Config{Ver: 1, InSync: 1, Slots: 1}}
		w.apply()
		w.until("the new link is open", time.Second, func() bool {
			return slices.ContainsFunc(n.s.Status(), func(st LinkStatus) bool { return st.Link == w.links[0].id && st.Serving })
		})
		if links := len(n.s.Status()); links != 1 {
			t.Fatalf("%d links after %d", links, i+1)
		}
		if marks := n.brick.Super().Links; len(marks) != 1 {
			t.Fatalf("marks of %v after %d", marks, i+1)
		}
	}
	w.run(time.Second)
	n.stop(true)
	n.start()
	w.opened()
	for i := range w.gmap.ID - 1 {
		n.brick.BucketProgress(placement.LinkID{GMap: i + 1}, func(b placement.Bucket, _ brick.Progress) { t.Errorf("link %d: bucket %d", i+1, b) })
	}
}

// TestMembersAreFoundMeanwhile looks up members while links are added and removed. It is for the race
// detector.
func TestMembersAreFoundMeanwhile(t *testing.T) {
	w := newWorld(t, 1, 1, placement.Stripe)
	w.opened()
	s, k := w.nodes[0].s, placement.Key{Family: testFamily, Node: testEpoch}
	stop, found := make(chan struct{}), make(chan bool)
	go func() {
		ok := true
		for {
			select {
			case <-stop:
				found <- ok
				return
			default:
				ok = ok && s.view.Load().disk(k).member(0) != nil
			}
		}
	}()
	for range 1000 {
		s.notifyMu.Lock()
		s.updateMembers(s.view.Load()) // as after a link has been left
		s.notifyMu.Unlock()
	}
	close(stop)
	if !<-found {
		t.Error("a member was not there")
	}
}
