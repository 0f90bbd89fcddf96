package cluster

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/job"
	"petal/cluster/keeper"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/placement"
	"petal/tools/testenv"
)

// TestSeveralLinksAtOnce checks that idle nodes seal and rebuild several small links at once, and that a host which begins to use
// one node soon waits for no more than a slice of that work.
func TestSeveralLinksAtOnce(t *testing.T) {
	testenv.Long(t)
	virtual(t, severalLinksAtOnce)
}

func severalLinksAtOnce(t *testing.T) {
	const links, size = 64, 64 * 2 * 2 << 20 // each place of a link has 2 MiB
	f := &figures{newMixedCluster(t, onHardDisk)}
	family := f.propose(&metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: size, BlockSize: placement.BlockSize, Scheme: "parity:2+1",
		Links: links, Classes: layout.EncodeClasses(placement.Classes{Copies: "ssd", Shards: "hdd"})}).Disk("data").Family
	f.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "host", Size: 1 << 20, BlockSize: placement.BlockSize, Scheme: "stripe",
		Home: uint32(f.nodes[0].id), Classes: layout.EncodeClasses(placement.OneClass("hdd"))})
	f.rest()
	data, host := f.volume(0, "data"), f.volume(0, "host")
	hostLoad{write: true, bytes: 1 << 20, depth: 32, span: size}.once(t, data)
	f.rest()

	f.propose(&metapb.Freeze{Family: uint32(family)})
	f.hostArrives(keeper.SealJob, host)
	f.until("the sealing", func() bool {
		return !slices.ContainsFunc(f.nodes, func(s *memMachine) bool { return localBricks{s.Node}.Usage(family, 0) > 0 })
	})

	<-time.After(time.Minute) // virtual time, after which the heads try several links again
	f.drain(f.nodes[mixedNodes-1].opt.Name, true)
	f.hostArrives(keeper.RebuildJob, host)
}

// runningLinks returns the largest number of links on which a job of any node is working.
func (f *figures) runningLinks(name string) (most int) {
	for _, s := range f.nodes {
		for _, j := range s.jobs.Status() {
			if j.Name == name {
				most = max(most, len(slices.DeleteFunc(j.Items, func(x job.ItemStatus) bool { return x.State != job.Running })))
			}
		}
	}
	return most
}

// hostArrives waits until a job works on several links, and then writes to a disk while the job continues.
func (f *figures) hostArrives(name string, v *volume.Volume) {
	f.t.Helper()
	for began := time.Now(); f.runningLinks(name) < 3; <-time.After(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			f.t.Fatalf("%s: no node works on several links at once", name)
		}
	}
	<-time.After(100 * time.Millisecond) // the drives' queues fill
	load := hostLoad{write: true, bytes: placement.BlockSize, depth: 1, span: placement.ChunkSize}
	write := func(d time.Duration) []time.Duration {
		more := during(d)
		return load.run(f.t, v, func(n int) bool { <-time.After(5 * time.Millisecond); return more(n) })
	}
	first := write(time.Second / 4) // the steps in flight end meanwhile
	later := write(time.Second / 4)
	f.t.Logf("%s: the longest of the first writes took %v; then the mean was %v and the longest %v", name, slices.Max(first), mean(later), slices.Max(later))
	if longest := slices.Max(later); longest > 110*time.Millisecond { // its own seek, and the 100 ms that a job may add
		f.t.Errorf("%s: a write took %v", name, longest)
	}
	unfinished := func(s *memMachine) bool {
		return slices.ContainsFunc(s.jobs.Status(), func(j job.Status) bool { return j.Name == name && len(j.Items) > 0 })
	}
	if f.runningLinks(name) == 0 && slices.ContainsFunc(f.nodes, unfinished) {
		f.t.Errorf("%s: the job has not continued beside the host", name)
	}
}
