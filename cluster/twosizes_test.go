package cluster

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/slab"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// sizedOperation is an operation on a hollowCluster of three nodes. Each one starts in the state that the previous one has left.
type sizedOperation struct {
	name  string
	whole bool // it must handle every chunk, so its cost counts for each chunk
	do    func(c *hollowCluster)
}

var sizedOperations = []sizedOperation{
	{"an idle minute", false, func(*hollowCluster) { <-time.After(time.Minute) }},
	{"status and space", false, func(c *hollowCluster) {
		for _, m := range c.nodes {
			d := m.State().Disk("big")
			m.Status()
			m.Links()
			m.BrickSpaces(c.t.Context())
			m.Copying(c.t.Context())
			m.ParitySpace(c.t.Context(), 0)
			m.StoredAnywhere(0, func() (context.Context, context.CancelFunc) { return context.WithCancel(c.t.Context()) })(d.Family, d.Epoch)
		}
	}},
	{"a snapshot", false, func(c *hollowCluster) { c.snapshot("one"); c.change("big"); c.snapshot("two") }},
	{"the changes for a backup or a replication", false, func(c *hollowCluster) {
		s, chunks := c.nodes[0].State(), 0
		v, err := c.nodes[0].SnapshotVolume(s.Snapshot(s.Disk("big").ID, "two"))
		c.must(err)
		for at := placement.Chunk(0); uint64(at)*placement.ChunkSize < v.Size(); {
			found, next, err := v.Changed(s.Snapshot(s.Disk("big").ID, "one").Epoch, at)
			c.must(err)
			at, chunks = next, chunks+len(found)
		}
		if chunks != changedChunks {
			c.t.Errorf("%d chunks have changed", chunks)
		}
	}},
	{"a start after a crash", false, func(c *hollowCluster) { c.change("big"); c.kill(2); c.start(2) }},
	{"a node that has missed writes", false, func(c *hollowCluster) {
		c.kill(2)
		c.without(2)
		c.change("big")
		<-time.After(time.Minute)
		c.start(2)
	}},
	{"a rollback", false, func(c *hollowCluster) {
		_, err := c.nodes[0].Snapshots().Take(c.t.Context(), []CutDisk{{Disk: "big", BackTo: "two"}}, nil)
		c.must(err)
	}},
	{"a clone", false, func(c *hollowCluster) {
		_, err := c.nodes[0].CreateDisk(c.t.Context(), DiskSpec{Name: "clone", FromDisk: "big", FromSnapshot: "one"})
		c.must(err)
		c.change("clone")
	}},
	{"the trash takes the clone", false, func(c *hollowCluster) { c.must(c.nodes[0].DeleteDisk(c.t.Context(), "clone", false, true)) }},
	{"the trash is emptied", false, func(c *hollowCluster) {
		c.must(c.nodes[0].Submit(c.t.Context(), disks.EmptyTrash(metapb.EmptyTrash_REQUESTED, c.nodes[0].State().Trash())))
		c.reach(func(s *meta.State) bool { return len(s.Trash()) == 0 })
	}},
	{"a small merge", false, func(c *hollowCluster) {
		c.change("big")
		c.snapshot("three")
		c.must(c.nodes[0].Snapshots().Delete(c.t.Context(), "big", "two"))
	}},
	{"a scrub", true, func(c *hollowCluster) {
		c.must(c.nodes[0].Submit(c.t.Context(), &metapb.SetScrub{Now: true}))
		c.reach(func(s *meta.State) bool {
			return !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool { return s.Scrubbed(id).Asked < s.Scrub().Asked })
		})
	}},
	{"a rebuild from the only copy", true, func(c *hollowCluster) {
		c.kill(2)
		c.reach(func(s *meta.State) bool { return len(s.PartsOf(3)) == 0 })
	}},
	{"a change of scheme", true, func(c *hollowCluster) {
		_, err := c.nodes[0].CreateDisk(c.t.Context(), DiskSpec{Name: "new", FromDisk: "big", Copy: true, Replaces: true, Scheme: "stripe"})
		c.must(err)
		c.reach(func(s *meta.State) bool { return s.Disk("new") == nil })
	}},
}

const changedChunks = 20

// change writes the same few blocks of a disk.
func (c *hollowCluster) change(disk string) {
	for i := range uint64(changedChunks) {
		c.must(<-volumetest.Write(c.volume(0, disk), 7*i*placement.ChunkSize, volumetest.Pattern(i, placement.BlockSize), false))
	}
}

// reach waits, in virtual time, until all links are complete and a condition holds.
func (c *memCluster) reach(holds func(*meta.State) bool) {
	c.t.Helper()
	for began := time.Now(); !holds(c.nodes[0].State()) || !whole(c.nodes[0].State()); <-time.After(time.Second) {
		if time.Since(began) > 2*time.Hour || c.t.Failed() {
			c.t.Fatal("the condition never holds")
		}
	}
}

// costs returns the map steps of each of the sizedOperations, including the background work that follows it.
func costs(t *testing.T, chunks int) (steps []float64) {
	virtual(t, func(t *testing.T) {
		c := newHollowCluster(t, 3, 1, 8)
		c.inflate(chunks, 1)
		<-time.After(20 * time.Second)
		for _, op := range sizedOperations {
			steps = append(steps, c.steps(func() {
				op.do(c)
				c.reach(func(*meta.State) bool { return true })
				<-time.After(20 * time.Second)
			}))
		}
		c.load.during(c.load.some)
		c.load.check("after all operations")
		c.stop(1)
		o := closedBrickOptions(&c.nodes[1].opt, c.env(c.nodes[1]), 0)
		o.Pool = slab.New(64 << 20)
		sum, err := brick.Check(o, func(p brick.Problem) { t.Error(p) })
		if err != nil || sum.Entries == 0 {
			t.Errorf("the check found %d entries: %v", sum.Entries, err)
		}
	})
	return steps
}

// TestOperationsAtTwoSizes checks that ten times the data makes no operation dearer, or no chunk if the operation handles all.
func TestOperationsAtTwoSizes(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	const slack = 100 // steps
	chunks := testenv.Scale(400, 3000)
	small, large := costs(t, chunks), costs(t, 10*chunks)
	for i, op := range sizedOperations[:min(len(small), len(large))] {
		text, most := fmt.Sprintf("%s: %.0f and %.0f steps", op.name, small[i], large[i]), 1.5*small[i]+slack
		if op.whole {
			text, most = text+fmt.Sprintf(", or %.1f for each chunk of the larger disk", large[i]/float64(10*chunks)), 10*most
		}
		if t.Log(text); large[i] > most {
			t.Errorf("%s grows with the data", op.name)
		}
	}
}
