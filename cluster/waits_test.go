package cluster

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/cluster/waits"
	"petal/cluster/waits/cause"
	"petal/cluster/wire"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// waitsRig is a cluster of three nodes, each with a drive that serves one request at a time. Its tests plant a cause each.
type waitsRig struct {
	*memCluster
	drives []*timedDrive
	off    atomic.Bool
}

const (
	waitsBytes = 16 << 20
	waitsSeek  = 2 * time.Millisecond
)

func withWaitsRig(t *testing.T, f func(*testing.T, *waitsRig)) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		x := new(waitsRig)
		x.off.Store(true)
		x.memCluster = newMemClusterWith(t, 3, 1, func(_ int, o *Options) {
			d, tune := &timedDrive{Device: &vfs.Device{Seek: waitsSeek, Rate: 20e6}, off: &x.off}, o.brick
			x.drives = append(x.drives, d)
			o.brick = func(o *brick.Options) { tune(o); o.FS = d.wrap(o.FS, "") }
		})
		t.Cleanup(func() { x.off.Store(true); <-time.After(5 * time.Second) }) // lets the requests end before the nodes close
		f(t, x)
	})
}

// disk creates a disk and fills it, in no time.
func (x *waitsRig) disk(spec DiskSpec) {
	x.t.Helper()
	x.off.Store(true)
	defer x.off.Store(false)
	if spec.FromDisk == "" {
		spec.Size, spec.BlockSize = waitsBytes, placement.BlockSize
	}
	_, err := x.nodes[0].CreateDisk(x.t.Context(), spec)
	x.must(err)
	x.fill(spec.Name)
}

func (x *waitsRig) fill(name string) {
	hostLoad{write: true, bytes: 1 << 20, depth: 1, span: waitsBytes}.once(x.t, x.volume(0, name))
	<-time.After(2 * waits.Period)
}

// slowDrive adds a latency to each request of a node's drive. The latencies of concurrent requests overlap.
func (x *waitsRig) slowDrive(node int, by time.Duration) {
	d := x.drives[node]
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latency = by
}

// slowNetwork delays the data messages from and to a node, until the end of the test.
func (x *waitsRig) slowNetwork(node placement.NodeID, by time.Duration) {
	line := make(chan arrival, 1<<12)
	go func() {
		for a := range line {
			<-time.After(max(time.Until(a.at), 1))
			a.do()
		}
	}()
	x.t.Cleanup(func() { x.net.lose(nil); close(line) })
	x.net.lose(func(from, to placement.NodeID, m *wire.Message) bool {
		if from != node && to != node || m.Kind.Class() == wire.ClassRaft {
			return false
		}
		frame, _ := m.AppendFrame(nil)
		port, incarnation := x.net.ports[to], x.net.ports[from].incarnation
		line <- arrival{time.Now().Add(by), func() { port.receive(from, incarnation, frame) }}
		return true
	})
}

// waitsHost is a host that sends random commands of 4 KiB to one node, and obeys the pacer as the iSCSI target does.
type waitsHost struct {
	node  int
	disk  string
	job   string
	write bool
	bytes int           // if not 4 KiB
	depth int           // if not 1
	pause time.Duration // after each command
}

// run starts the hosts. The function stop ends them, and returns the mean latency of the first.
func (x *waitsRig) run(hosts ...waitsHost) (stop func() time.Duration) {
	var stopped atomic.Bool
	var commands, took atomic.Int64
	var wg sync.WaitGroup
	for i, h := range hosts {
		v, bytes := x.volume(h.node, h.disk), max(h.bytes, placement.BlockSize)
		pacer, data := x.nodes[h.node].Pacers.Of(x.nodes[h.node].State().Disk(h.disk).ID), volumetest.Pattern(1, bytes)
		if h.job != "" {
			v = v.ForJob(h.job)
		}
		for n := range max(h.depth, 1) {
			wg.Go(func() {
				for rng, answered := rand.New(rand.NewPCG(uint64(i), uint64(n))), make(chan struct{}, 1); !stopped.Load(); <-time.After(h.pause + 1) {
					began := time.Now()
					pacer.Begin(bytes)
					x.command(v, h.write, uint64(rng.IntN(waitsBytes/bytes)*bytes), data)
					pacer.End(bytes)
					pacer.Hold(bytes, new(atomic.Bool), func() { answered <- struct{}{} })
					if <-answered; i == 0 {
						commands.Add(1)
						took.Add(int64(time.Since(began)))
					}
				}
			})
		}
	}
	return func() time.Duration {
		stopped.Store(true)
		wg.Wait()
		return time.Duration(took.Load() / max(commands.Load(), 1))
	}
}

func (x *waitsRig) command(v *volume.Volume, write bool, off uint64, data []byte) {
	var err error
	if write {
		err = <-volumetest.Write(v, off, data, false)
	} else {
		err = (<-volumetest.Read(v, off, len(data))).Err
	}
	if err != nil {
		x.t.Error(err)
	}
}

// finding returns what a node says about a disk.
func (x *waitsRig) finding(node int, disk string) cause.Finding {
	all := x.nodes[node].Waits.Explain(x.t.Context(), meta.ID{})
	if i := slices.IndexFunc(all, func(f cause.Finding) bool { return f.Disk == disk }); i >= 0 {
		return all[i]
	}
	return cause.Finding{}
}

// want runs the hosts, and checks what the second node says about the disk of the first host. The pattern is for the end of the sentence.
func (x *waitsRig) want(c cause.Cause, pattern string, hosts ...waitsHost) (f cause.Finding, latency time.Duration) {
	x.t.Helper()
	<-time.After(2 * waits.Period) // until earlier commands are forgotten
	stop := x.run(hosts...)
	<-time.After(2 * waits.Period)
	f = x.finding(1, hosts[0].disk)
	latency = stop()
	x.check(f, c, pattern)
	return f, latency
}

func (x *waitsRig) check(f cause.Finding, c cause.Cause, pattern string) {
	x.t.Helper()
	if x.t.Log(f.Sentence); f.Cause != c || !regexp.MustCompile(pattern+"$").MatchString(f.Sentence) {
		x.t.Errorf("got %+v, want %s and %q", f, c, pattern)
	}
}

// wantLatency compares the sampled latency with that of all commands.
func (x *waitsRig) wantLatency(f cause.Finding, latency time.Duration) {
	x.t.Helper()
	if f.Latency < latency*2/3 || f.Latency > latency*3/2 {
		x.t.Errorf("the latency is reported as %v, but is %v", f.Latency, latency)
	}
}

// TestWaitsForLimit also checks that the answer covers the hosts at all nodes, and ends with the load.
func TestWaitsForLimit(t *testing.T) {
	testenv.CI(t)
	withWaitsRig(t, func(t *testing.T, x *waitsRig) {
		x.disk(DiskSpec{Name: "vm"})
		_, err := x.nodes[0].UpdateDisk(t.Context(), "vm", DiskChange{Limits: &LimitsChange{Iops: new(uint64(50))}})
		x.must(err)
		const limit = `(9\d|100)% of it waiting for the disk's limit of 50 IOPS`
		x.wantLatency(x.want(cause.Limit, limit, waitsHost{disk: "vm", depth: 16}, waitsHost{node: 2, disk: "vm", depth: 16}))
		x.want(cause.Drive, `waiting for .*brick /brick of node n.*`, waitsHost{disk: "vm", pause: 100 * time.Millisecond}) // below the limit
		if <-time.After(2 * waits.Period); x.finding(1, "vm").Disk != "" {
			t.Errorf("an idle disk has %+v", x.finding(1, "vm"))
		}

		defer x.run(waitsHost{disk: "vm", depth: 16})()
		<-time.After(2 * waits.Period)
		x.net.lose(func(from, _ placement.NodeID, m *wire.Message) bool {
			return from == 3 && m.Kind == wire.Answer && len(m.Body) != 8
		})
		x.check(x.finding(1, "vm"), cause.Limit, limit+` \(without the commands at node n3, from which there is no answer\)`)
		x.net.lose(nil)
	})
}

// TestWaitsForNeighbour uses two clones of one disk, because those have the same family.
func TestWaitsForNeighbour(t *testing.T) {
	testenv.CI(t)
	withWaitsRig(t, func(t *testing.T, x *waitsRig) {
		x.disk(DiskSpec{Name: "template"})
		_, err := x.nodes[0].Snapshots().Take(t.Context(), []CutDisk{{Disk: "template", Snapshot: "base"}}, nil)
		x.must(err)
		for _, name := range []string{"vm", "noisy"} {
			x.disk(DiskSpec{Name: name, FromDisk: "template", FromSnapshot: "base"})
		}
		const behind = `waiting .*behind disk "noisy".*`
		vm := waitsHost{disk: "vm"}
		noisy := []waitsHost{{node: 1, disk: "noisy", depth: 8}, {node: 2, disk: "noisy", depth: 8}, {disk: "noisy", depth: 8}}
		x.want(cause.Neighbour, behind, append([]waitsHost{vm}, noisy...)...)
		if f := x.finding(0, "noisy"); f.Cause != cause.Drive || f.Neighbour != "" {
			t.Errorf("a disk that waits behind its own commands has %+v", f)
		}
		x.want(cause.Neighbour, behind, waitsHost{disk: "vm", write: true}, waitsHost{node: 2, disk: "noisy", write: true, bytes: 256 << 10, depth: 8})
		// This neighbour has most of the requests, but leaves the drives idle.
		vm.pause = 90 * time.Millisecond
		x.want(cause.Drive, `brick /brick of node n\d( \(\d+%\))?`, vm, waitsHost{node: 2, disk: "noisy", pause: 8 * time.Millisecond})
	})
}

// TestWaitsForDrive slows down a drive on a node that neither receives the commands nor is asked.
func TestWaitsForDrive(t *testing.T) {
	testenv.CI(t)
	withWaitsRig(t, func(t *testing.T, x *waitsRig) {
		x.disk(DiskSpec{Name: "vm"})
		x.disk(DiskSpec{Name: "other", Scheme: "stripe"})
		x.disk(DiskSpec{Name: "noisy", Scheme: "stripe"})
		x.slowDrive(2, 80*time.Millisecond)
		const brick = `([6-9]\d|100)% of it waiting for brick /brick of node n3`
		x.wantLatency(x.want(cause.Drive, brick, waitsHost{disk: "vm", write: true}))
		x.want(cause.Drive, brick, waitsHost{disk: "vm", write: true, bytes: 256 << 10})
		x.want(cause.Drive, brick, waitsHost{disk: "other"})

		// A neighbour's requests pile up at a drive that has never been idle since it became slow. It is still the drive's fault.
		x.slowDrive(2, 0)
		x.want(cause.Drive, `.*`, waitsHost{disk: "other", pause: 10 * time.Millisecond})
		defer x.run(waitsHost{node: 2, disk: "noisy", depth: 16})()
		<-time.After(100 * time.Millisecond)
		x.slowDrive(2, 80*time.Millisecond)
		x.want(cause.Drive, brick+`, which disk "noisy" also uses`, waitsHost{disk: "other"})
	})
}

func TestWaitsForNetwork(t *testing.T) {
	testenv.CI(t)
	withWaitsRig(t, func(t *testing.T, x *waitsRig) {
		x.disk(DiskSpec{Name: "vm"})
		x.disk(DiskSpec{Name: "stripe", Scheme: "stripe"})
		x.slowNetwork(3, 20*time.Millisecond)
		x.wantLatency(x.want(cause.Network, `([6-9]\d|100)% of it on the network to node n3 .*`, waitsHost{disk: "vm", write: true}))
		x.want(cause.Network, `on the network to node n3 .*`, waitsHost{node: 2, disk: "stripe"})
		x.want(cause.Network, `on the network between nodes n1 and n3 .*`, waitsHost{disk: "stripe"})
	})
}

// TestWaitsForShards reads sealed data, for which the member that answers has to ask another node.
func TestWaitsForShards(t *testing.T) {
	testenv.CI(t)
	withWaitsRig(t, func(t *testing.T, x *waitsRig) {
		x.disk(DiskSpec{Name: "vm", Scheme: "parity:2+1"})
		x.must(x.nodes[0].Submit(t.Context(), &metapb.Freeze{Family: uint32(x.nodes[0].State().Disk("vm").Family)}))
		for sealed := uint64(0); sealed < waitsBytes; <-time.After(time.Second) {
			sealed = x.nodes[0].Upkeep().Sealed + x.nodes[1].Upkeep().Sealed + x.nodes[2].Upkeep().Sealed
		}
		x.slowDrive(2, 40*time.Millisecond)
		x.want(cause.Drive, `([6-9]\d|100)% of it waiting for brick /brick of node n3`, waitsHost{disk: "vm"})
		x.slowDrive(2, 0)
		x.slowNetwork(3, 20*time.Millisecond)
		x.want(cause.Network, `on the network (to node|between nodes n1 and) n3 .*`, waitsHost{disk: "vm"})
	})
}

func TestWaitsForJob(t *testing.T) {
	testenv.CI(t)
	withWaitsRig(t, func(t *testing.T, x *waitsRig) {
		x.disk(DiskSpec{Name: "vm"})
		x.disk(DiskSpec{Name: "data"})
		vm := waitsHost{disk: "vm", pause: 100 * time.Millisecond}

		// Jobs would end too soon on these drives, and few commands would meet them.
		for _, d := range x.drives {
			d.mu.Lock()
			d.Rate = 5e6
			d.mu.Unlock()
		}
		during := func(pattern string, h waitsHost, begin func()) {
			t.Helper()
			<-time.After(2 * waits.Period)
			begin()
			stop := x.run(h)
			var f cause.Finding
			for end := time.Now().Add(6 * waits.Period); f.Cause != cause.Job && time.Now().Before(end); <-time.After(waits.Period / 10) {
				f = x.finding(1, "vm")
			}
			x.check(f, cause.Job, pattern)
			stop()
			<-time.After(10 * time.Second)
		}
		var stopBackup func() time.Duration
		during(`behind the job backup.*`, vm, func() { stopBackup = x.run(waitsHost{node: 2, disk: "data", job: "backup", bytes: 1 << 20, depth: 2}) })
		stopBackup()
		during(`behind the job scrub.*`, vm, func() { x.must(x.nodes[0].Submit(t.Context(), &metapb.SetScrub{Now: true, Rate: new(int64(1 << 34))})) })
		during(`behind a resync.*`, vm, func() {
			x.off.Store(true)
			x.kill(2)
			x.fill("data")
			x.off.Store(false)
			x.start(2)
		})
	})
}

// TestWaitsUnexplained checks that a pause for a dead node is not blamed on anything else.
func TestWaitsUnexplained(t *testing.T) {
	withWaitsRig(t, func(t *testing.T, x *waitsRig) {
		x.disk(DiskSpec{Name: "vm"})
		x.kill(2)
		x.command(x.volume(1, "vm"), true, 0, volumetest.Pattern(1, waitsBytes/4))
		x.check(x.finding(1, "vm"), cause.Other, ` s, and no limit, drive or network accounts for much of that`)
		x.want(cause.Drive, `brick /brick of node n[12]( \(\d+%\))?`, waitsHost{disk: "vm", write: true})
	})
}

func TestWaitsForFairShare(t *testing.T) {
	testenv.CI(t)
	withWaitsRig(t, func(t *testing.T, x *waitsRig) {
		x.disk(DiskSpec{Name: "vm"})
		x.disk(DiskSpec{Name: "greedy"})
		x.want(cause.FairShare, `more than its share of a saturated node`, waitsHost{disk: "greedy", depth: 400}, waitsHost{disk: "vm", depth: 4})
	})
}
