package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/snapshot"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// mergeWithout lets merges continue while a node is down, by recording that its brick is short of space.
func (d *modelled) mergeWithout(i int) {
	d.t.Helper()
	absent := d.nodes[0].State().Node(placement.NodeID(i + 1))
	d.propose(&metapb.BrickSpace{Node: uint32(absent.ID), Incarnation: absent.Incarnation, Bytes: absent.Brick(0).Capacity, FullPercent: 80})
}

// TestMergeKeepsTheCopyOfAnAbsentNode checks that a block survives if a snapshot is deleted while a node is down, and the
// block then becomes corrupt on all other nodes.
func TestMergeKeepsTheCopyOfAnAbsentNode(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	const size = placement.ChunkSize
	for name, change := range map[string]func(*modelled){
		"the child moves": func(d *modelled) {
			d.write(0, size)
			d.snapshot("two")
			d.takes(3*2*size, 0)
		},
		"the child stays": func(d *modelled) { // the merge copies the rest of the chunk to the disk's epoch
			d.write(size/2, size/2)
			d.takes(3*2*size, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newModelled(t, 3, "mirror3", size, 0)
				d.snapshot("one")
				change(d)
				d.kill(2)
				d.without(2)
				d.deleteSnapshots("one")
				<-time.After(10 * time.Second) // virtual time, in which a merge would be complete and destaged
				jobs := slices.Concat(d.nodes[0].Jobs().Status(), d.nodes[1].Jobs().Status())
				if !slices.ContainsFunc(jobs, func(j job.Status) bool {
					return j.Name == snapshot.MergeJob && j.State == job.Paused && strings.Contains(j.Items[0].Hint, "up to date")
				}) {
					t.Errorf("the merge is not listed as paused: %+v", jobs)
				}
				d.rot(0, 3)
				d.start(2)
				d.whole(0)
				d.takes(3*size, 0)
				d.holds("data", d.want)
			})
		})
	}
}

// TestNodeFailsWhileAMergeCopies checks that a block is not erased in the child if a node has missed its write to the parent.
func TestNodeFailsWhileAMergeCopies(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, nodeFailsWhileAMergeCopies)
}

func nodeFailsWhileAMergeCopies(t *testing.T) {
	const size = placement.ChunkSize
	d := newModelled(t, 3, "mirror3", size, 0)
	l, victim := d.nodes[0].State().LinkInfo(d.link()), 2
	if l.Nodes[l.Head] == 3 {
		victim = 1
	}
	d.snapshot("one")
	d.write(0, size)
	d.snapshot("two")
	d.takes(3*2*size, 0)
	d.kill(victim)
	d.without(victim)
	d.write(0, size)
	var writes atomic.Int64
	d.net.lose(func(_, to placement.NodeID, m *wire.Message) bool { // the victim cannot catch up, so the merge copies
		return m.Kind == wire.Fetched || m.Kind == wire.Replicate && int(to) == victim+1 && writes.Add(1) > 0
	})
	d.start(victim)
	<-time.After(5 * time.Second) // virtual time, in which the node rejoins
	d.deleteSnapshots("one")
	d.reaches("nodes, once the write is sent", 3, func(*memMachine) int { return int(min(1, writes.Load())) })
	d.kill(victim)
	d.net.lose(nil)
	d.without(victim)
	<-time.After(5 * time.Second) // virtual time, in which an erase would be destaged
	d.takes(2*3*size, 0)
	d.start(victim)
	d.hasEpochs(2)
	d.holds("data", d.want)
}

// TestNodesShareMerges checks that the merges of many disks run on all nodes, and only on the first while a brick is filling up.
func TestNodesShareMerges(t *testing.T) {
	testenv.CI(t)
	virtual(t, nodesShareMerges)
}

func nodesShareMerges(t *testing.T) {
	const disks = 24
	x := newRestoreTest(t, 3, 1)
	for i := range disks {
		name := fmt.Sprint("d", i)
		x.create(DiskSpec{Name: name, Size: restoreBytes, BlockSize: 512})
		for n, snapshot := range []string{"a", "b"} {
			x.write(name, uint64(2*i+n))
			x.cut(CutDisk{Disk: name, Snapshot: snapshot})
		}
		x.must(x.nodes[0].Snapshots().Delete(t.Context(), name, "a"))
		x.must(x.nodes[0].Snapshots().Delete(t.Context(), name, "b"))
	}
	<-time.After(time.Minute)
	x.verify()
	for _, s := range x.nodes {
		if !slices.ContainsFunc(s.Jobs().Status(), func(j job.Status) bool { return j.Name == snapshot.MergeJob && !j.LastSuccess.IsZero() }) {
			t.Errorf("node %d has merged nothing", s.id)
		}
	}
	last := x.nodes[0].State().Node(3)
	x.must(x.nodes[0].Submit(t.Context(), &metapb.BrickSpace{Node: 3, Incarnation: last.Incarnation, Bytes: last.Brick(0).Capacity, FullPercent: 80}))
	eventually(t, x.nodes[1].Node, func(s *meta.State) bool { return s.Node(3).Brick(0).Full > 0 })
	x.nodes[1].Jobs().Wake(snapshot.MergeJob)
	<-time.After(time.Millisecond)
	if slices.ContainsFunc(x.nodes[1].Jobs().Status(), func(j job.Status) bool { return j.Name == snapshot.MergeJob && j.Active }) {
		t.Error("the second node merges although a brick is filling up")
	}
}
