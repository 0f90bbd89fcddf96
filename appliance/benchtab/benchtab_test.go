package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/target/initiator/load"
)

//testenv:norace The program is not shipped.

func TestParse(t *testing.T) {
	o, err := parse([]string{"-petal", "bin/petal", "-time", "3s"})
	if err != nil || o.petal != "bin/petal" || o.time != 3*time.Second || o.rounds < 3 {
		t.Errorf("as make bench calls it: %+v, %v", o, err)
	}
	for _, args := range []string{"-size 1000", "-rounds 0", "-time -1s", "-size 0", "10s", "-no-such-flag"} {
		if _, err := parse(strings.Fields(args)); err == nil {
			t.Errorf("%q was taken", args)
		}
	}
}

// TestEarlierBuild checks that the peer of a pair with --before runs the earlier binary.
func TestEarlierBuild(t *testing.T) {
	o, err := parse([]string{"-nodes", "4", "-petal", "/no/new-petal", "-before", "/no/old-petal"})
	if err != nil {
		t.Fatal(err)
	}
	list := pairs(o)
	if len(list) != 4 {
		t.Fatalf("pairs: %+v", list)
	}
	for _, server := range [][2]string{{list[0].Peer, "old-petal"}, {list[0].Subject, "new-petal"}} {
		if _, err := start(t.Context(), server[0], &setting{options: o, dir: t.TempDir()}); err == nil || !strings.Contains(err.Error(), server[1]) {
			t.Errorf("%s did not try to run %s: %v", server[0], server[1], err)
		}
	}
}

func TestPairs(t *testing.T) {
	o, err := parse(nil)
	if err != nil {
		t.Fatal(err)
	}
	list := pairs(o)
	if len(list) != 6 || list[0].WriteBack || !list[1].WriteBack || list[0].Peer != "tgtd" || list[2].Peer != "gotgt" {
		t.Errorf("pairs: %+v", list)
	}
	if !list[1].caches(1) || !list[3].caches(0) || list[3].caches(1) {
		t.Errorf("only the peer of %q should write through", list[3].Name)
	}
	if c := list[4].config(o); list[4].Workload != fromDrive || c.Prime || c.Size < 4<<30 {
		t.Errorf("reads from the drive: %+v", c)
	}
	if c := list[5].config(o); list[5].Workload != sustained || c.Time != 3*time.Minute {
		t.Errorf("sustained writes: %+v", c)
	}
	o.only = "write-through"
	if list = pairs(o); len(list) != 1 || list[0].WriteBack {
		t.Errorf("only write-through: %+v", list)
	}
	if o, err = parse([]string{"-nodes", "4"}); err != nil {
		t.Fatal(err)
	}
	held := 0
	for _, p := range pairs(o) {
		if !strings.HasPrefix(p.Subject, "cluster") && !p.Workload.scales() || !strings.Contains(p.Name, p.Subject) || !strings.Contains(p.Name, p.Peer) {
			t.Errorf("pair of a cluster: %+v", p)
		}
		if p.Held {
			held++
		}
	}
	if held != 1 {
		t.Errorf("%d pairs with CPU budgets, want the one with a dead node", held)
	}
	for _, n := range []string{"0", "2", "17"} { // with three nodes, one dead and the other two would be neighbours of it
		if _, err := parse([]string{"-nodes", n}); err == nil {
			t.Errorf("--nodes %s is taken", n)
		}
	}
}

// TestHold checks that a CPU budget is written for cgroup v1 and v2, is refused with a reason otherwise, and
// leaves no group behind if the process does not exist.
func TestHold(t *testing.T) {
	mounts := map[string]string{
		"v1":         "tmpfs /sys/fs/cgroup tmpfs rw 0 0\ncgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,nosuid,cpu,cpuacct 0 0\n",
		"hybrid":     "cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\ncgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0\n",
		"v2":         "cgroup2 /sys/fs/cgroup cgroup2 rw 0 0\n",
		"no control": "cgroup2 /elsewhere cgroup2 rw 0 0\ncgroup /sys/fs/cgroup/cpuset cgroup rw,cpuset 0 0\n",
		"none":       "proc /proc proc rw 0 0\nshort\n",
	}
	for name, want := range map[string]hierarchy{"v1": {root: "/sys/fs/cgroup/cpu,cpuacct"}, "hybrid": {root: "/sys/fs/cgroup/cpu"},
		"v2": {root: "/sys/fs/cgroup", v2: true}} {
		got, err := findGroups(cpuController, mounts[name], controllersOf)
		if err != nil || got.root != want.root || got.v2 != want.v2 {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	for _, name := range []string{"no control", "none"} {
		if _, err := findGroups(cpuController, mounts[name], controllersOf); err == nil || !strings.Contains(err.Error(), "--only") {
			t.Errorf("%s: %v", name, err)
		}
	}
	root := t.TempDir()
	if _, err := (hierarchy{root: root}).hold(root+"/no pid", "nobody", nil); err == nil {
		t.Error("no error without a process")
	}
	if left, _ := os.ReadDir(root); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	// A plain directory stands in for the control group.
	pid := filepath.Join(t.TempDir(), "pid")
	if err := os.WriteFile(pid, []byte("4711\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, g := range []hierarchy{{root: root}, {controller: cpuController, root: root, v2: true}} {
		if _, err := g.hold(pid, "some", g.budget(0.125)); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"some/cpu.cfs_quota_us": "3125", "some/cpu.cfs_period_us": "25000",
		"some/cpu.max": "3125 25000", "some/cgroup.procs": "4711", "cgroup.subtree_control": "+cpu"} {
		if got, _ := os.ReadFile(filepath.Join(root, name)); string(got) != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

func controllersOf(root string) string {
	if root == "/sys/fs/cgroup" {
		return "cpuset cpu io\n"
	}
	return "cpuset io\n"
}

// judged is a result with jobs whose ratios to the peer are all the same.
func judged(ratio float64, jobs ...load.Job) *load.Result {
	r := &load.Result{}
	ours, other := load.Latency{P50: 100 * ratio, P99: 200 * ratio}, load.Latency{P50: 100, P99: 200}
	for _, j := range jobs {
		j.Name = j.Describe()
		disks := []load.JobOnDisk{{Write: ours}, {Write: other}}
		if j.ReadPercent == 100 {
			disks = []load.JobOnDisk{{Read: ours}, {Read: other}}
		}
		r.Jobs = append(r.Jobs, load.JobResult{Job: j, Disks: disks, Ratios: []load.RatioToDisk{{IOPS: ratio, CPU: ratio}}})
	}
	return r
}

// TestVerdicts checks that verdicts use the right jobs and report missed goals.
func TestVerdicts(t *testing.T) {
	all, held := load.StandardJobs(), heldJobs(4)
	read1, write1, read32, write32, mix, write1M := all[0], all[1], all[2], all[3], all[4], all[8]
	for _, c := range []struct {
		p    pair
		want []string // ends of the lines
	}{
		{pair{Subject: "cluster", Peer: "petal"}, nil},
		{pair{Subject: "petal", Peer: "gotgt", Result: judged(1, all...)}, nil},
		{pair{Subject: "gotgt", Peer: "tgtd", Result: judged(1, all...)}, nil},
		{pair{Subject: "cluster", Peer: "tgtd", Result: judged(1, all...)}, nil},
		{pair{Subject: "petal", Peer: "tgtd", Result: judged(1, read1, write1, write32)}, []string{
			"read, depth 1: 1.00 times tgtd's IOPS (wanted 1.5 at least): MISSED", "(wanted 0.95 at least): met",
			"(wanted 1.5 at least): MISSED", "tgtd's CPU per I/O (wanted 0.5 at most): MISSED"}},
		{pair{Subject: "petal", Peer: "tgtd", WriteBack: true, Result: judged(1.2, write1, write32, write1M)}, []string{
			"(wanted 1.2 at least): met", "(wanted 1.2 at least): met"}},
		{pair{Subject: "petal", Peer: "tgtd", Result: judged(1, write1M)}, []string{"(wanted 0.95 at least): met", "(wanted 0.7 at most): MISSED"}},
		{pair{Subject: "petal", Peer: "tgtd", Workload: fromDrive, Result: judged(1.7, read1, read32)}, []string{"(wanted 1.8 at least): MISSED"}},
		{pair{Subject: "petal", Peer: "tgtd", Workload: sustained, Result: judged(1, write32)}, nil},
		{pair{Subject: "cluster", Peer: "petal", Result: judged(2.75, write1, read32, write32, mix, write1M)}, []string{
			"2.75 times one node's median latency (wanted 2 at most): MISSED", "CPU per I/O (wanted 2.5 at most): MISSED",
			"(wanted 3 at most): met", "depth 4: 2.75 times one node's CPU per I/O (wanted 3 at most): met"}},
		{pair{Subject: "petal", Peer: "petal-through", WriteBack: true, Result: judged(2.5, read1, write1M)}, []string{
			"(wanted 1 at least): met", "2.50 times write-through's 99th percentile (wanted 2 at most): MISSED"}},
		{pair{Subject: "cluster", Peer: "cluster-before", Result: judged(0.94, mix)}, []string{"earlier build's IOPS (wanted 0.95 at least): MISSED"}},
		{pair{Subject: "cluster-home", Peer: "petal", Workload: fromDrive, Result: judged(1.3, read32)}, []string{
			"one node's IOPS (wanted 0.9 at least): met", "one node's CPU per I/O (wanted 1.2 at most): MISSED"}},
		{pair{Subject: "cluster-plain", Peer: "petal", Result: judged(2, read1)}, []string{"(wanted 2 at most): met"}},
		{pair{Subject: "cluster", Peer: "petal", Result: judged(0, write32)}, []string{"MISSED"}},
		{pair{Subject: "cluster", Peer: "ceph", Result: judged(6, all...)}, []string{
			"4k random read, depth 32: 6.00 times Ceph's IOPS (wanted 5 at least): met",
			"4k random write, depth 32: 6.00 times Ceph's IOPS (wanted 15 at least): MISSED"}},
		{pair{Subject: "cluster-dead", Peer: "cluster", Held: true, Result: judged(0.7, held[:2]...)}, []string{
			"93 % of the ideal 75 % (wanted 85 %): met", "(each write has one copy less to make)"}},
		{pair{Subject: "cluster-dead", Peer: "cluster", Held: true, Result: judged(0.6, held[2])}, []string{
			"80 % of the ideal 75 % (wanted 85 %): MISSED"}},
	} {
		got := c.p.verdicts(4)
		if !slices.EqualFunc(got, c.want, strings.HasSuffix) {
			t.Errorf("%s / %s: %q, want %q", c.p.Subject, c.p.Peer, got, c.want)
		}
	}
}

// TestCephNotInstalled checks that Ceph's pair is skipped without Ceph, and that this is an error only if it
// is the only pair.
func TestCephNotInstalled(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	err := run(context.Background(), []string{"-nodes", "4", "-only", "ceph", "-dir", t.TempDir()})
	if !errors.Is(err, errNotInstalled) || !strings.Contains(err.Error(), cephPackages) {
		t.Errorf("alone: %v", err)
	}
	if fails(err, 5) || !fails(errors.New("it does not serve"), 5) {
		t.Error("among other pairs, only what is not installed may be left out")
	}
}

// TestCephParent checks that the daemons exit with their parent, and that the parent exits with any of them.
func TestCephParent(t *testing.T) {
	for _, last := range []string{"sleep 60", "false"} {
		c := &ceph{setting: &setting{dir: t.TempDir()}}
		if err := c.startParent(); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(c.spawn("sleep 60"), c.spawn(last)); err != nil {
			t.Error(err)
		}
		wait := map[bool]time.Duration{true: 10 * time.Second, false: 200 * time.Millisecond}[last == "false"]
		select {
		case <-c.parent.done:
			if !strings.Contains(c.logTail(), "false: ended with status 1") {
				t.Errorf("%s: it ended with %q", last, c.logTail())
			}
		case <-time.After(wait):
			if last == "false" {
				t.Error("it outlives a child")
			}
		}
		c.parent.stop()
		// A live child has the directory as its working directory.
		links, _ := filepath.Glob("/proc/[0-9]*/cwd")
		for _, link := range links {
			if dir, _ := os.Readlink(link); dir == c.dir {
				t.Errorf("%s: %s is left", last, filepath.Dir(link))
			}
		}
	}
}

func TestTables(t *testing.T) {
	result := &load.Result{Jobs: []load.JobResult{
		{
			Job: load.Job{Name: "4k random read, depth 1"},
			Disks: []load.JobOnDisk{{IOPS: 30000, CPUPerIO: 10, Read: load.Latency{P50: 20, P99: 40, Max: 90}},
				{IOPS: 15000, CPUPerIO: 40, Read: load.Latency{P50: 50, P99: 400, Max: 900}}},
			Ratios: []load.RatioToDisk{{Disk: 1, IOPS: 2.01, CPU: 0.25}},
		},
		{
			Job:    load.Job{Name: "mix"},
			Disks:  []load.JobOnDisk{{Read: load.Latency{P50: 1, Max: 1}, Write: load.Latency{P50: 2, Max: 2}}, {}},
			Ratios: []load.RatioToDisk{{Disk: 1}},
		},
	}}
	list := []*pair{
		{Name: "write-through: petal / tgtd", Subject: "petal", Peer: "tgtd", Notes: []string{"seen"}, Result: result},
		{Name: "write-back: petal / gotgt", Peer: "gotgt", Left: "it is not there"},
	}
	var b strings.Builder
	if err := writeTables(&b, []string{"a machine"}, list); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"a machine.",
		"### write-through: petal / tgtd\n\nseen.\n\n| job | petal IOPS | tgtd IOPS | ratio |",
		"| 4k random read, depth 1 | 30000 | 15000 | **2.01** | 20 / 40 / 90 us | 50 / 400 / 900 us | 10.0 us | 40.0 us | 0.25 |",
		"r 1 / 0 / 1 us, w 2 / 0 / 2 us",
		"Not measured: it is not there",
	} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("no %q in\n%s", want, b.String())
		}
	}
}

// TestServerThatDoesNotStart checks that a failed start returns an error with the server's output instead of
// hanging.
func TestServerThatDoesNotStart(t *testing.T) {
	o, err := parse([]string{"-gotgt", "/bin/false", "-petal", "/bin/false"})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"petal", "gotgt", "no such server"} {
		s := &setting{options: o, dir: t.TempDir(), port: 1, writeBack: true}
		if v, err := start(context.Background(), name, s); err == nil {
			v.stop()
			t.Errorf("%s: no error", name)
		}
	}
}

func TestGotgtIsNotTakenForWriteThrough(t *testing.T) {
	o, err := parse([]string{"-gotgt", "/bin/false"})
	if err != nil {
		t.Fatal(err)
	}
	_, err = start(context.Background(), "gotgt", &setting{options: o, dir: t.TempDir(), port: 1})
	if err == nil || !strings.Contains(err.Error(), "write cache") {
		t.Errorf("error is %v", err)
	}
}
