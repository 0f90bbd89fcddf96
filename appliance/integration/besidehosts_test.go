package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"syscall"
	"testing"
	"time"

	"petal/target/initiator/load"
)

// The benchmarks in this file log the rate of a job on an idle cluster and beside a light load, without checking them.
// PETAL_BACKUP_SIZE changes the size of their disk.

// idleAndBusy measures a job twice, the second time beside a `petal debug bench` with the given options. The function measure returns the
// job's rate in bytes per second. It calls begin just before the job starts.
func (d *demo) idleAndBusy(what string, measure func(begin func()) float64, options ...string) {
	idle := measure(func() {})
	var out bytes.Buffer
	cmd := command(d.t, binary, append([]string{"bench", d.url, "--depth", "8", "--time", "1s", "--rounds", "1000", "--progress", "--json",
		"--overwrite"}, options...)...)
	progress, ended := newProgress(), make(chan struct{})
	cmd.Stdout, cmd.Stderr = &out, progress
	busy := measure(func() {
		if err := cmd.Start(); err != nil {
			d.t.Fatal(err)
		}
		d.t.Cleanup(func() { cmd.Process.Kill() })
		go func() { cmd.Wait(); close(ended) }()
		progress.await(d.t, 8, ended) // the result covers only complete rounds
	})
	cmd.Process.Signal(syscall.SIGTERM)
	<-ended
	var r load.Result
	if err := json.Unmarshal(out.Bytes(), &r); err != nil || len(r.Jobs) == 0 || len(r.Jobs[0].Disks) == 0 {
		d.t.Fatalf("petal debug bench: %v\n%s", err, &out)
	}
	hosts := r.Jobs[0].Disks[0]
	d.t.Logf("%s: %.0f MiB/s idle, and %.0f MiB/s (%.0f %%) beside %.0f commands a second, whose reads have a p99 of %.1f ms",
		what, idle/(1<<20), busy/(1<<20), 100*busy/idle, hosts.IOPS, hosts.Read.P99/1000)
}

// BenchmarkBackupBesideHosts makes full backups of one node to a directory.
func BenchmarkBackupBesideHosts(b *testing.B) {
	useShippedCollector(b)
	size := backupSize(b, "1GiB")
	d := startDemo(b, b.TempDir(), "--size", fmt.Sprint(size, "B"), "--set", `cache.size="64MiB"`)
	fillPatterned(b, d.disk(1), size)
	d.well(append(newVault(b, nil).add("near"), "--verify=false")...) // the checks would slow down what is measured next
	d.well("backup", "set", "demo", "--to", "near", "--every", "366d")
	d.awaitFirstBackup("near") // it competes with the destaging of the data
	d.idleAndBusy("backup", func(begin func()) float64 {
		syscall.Sync()
		begin()
		x := d.backUp("demo", "--full")
		return float64(size) / x.Sent.Sub(*x.Made).Seconds()
	}, "--rate", "200", "--read", "70")
}

// BenchmarkRebuildBesideHosts lets one of three nodes return that has missed all of a mirror. Relays give the nodes a round trip of 20 ms.
func BenchmarkRebuildBesideHosts(b *testing.B) {
	useShippedCollector(b)
	size := backupSize(b, "1GiB")
	d := startDemo(b, b.TempDir(), "--nodes", "3", "--scheme", "mirror", "--size", fmt.Sprint(size, "B"), "--set", `cache.size="64MiB"`)
	d.awaitVoters(3)
	var relays []*faultyRelay
	for node := 1; node <= 3; node++ {
		relays = append(relays, startFaultyRelay(b, fmt.Sprintf("127.0.1.%d:%d", node, d.port)))
		d.reloadWith(node, "[cluster]", fmt.Sprintf("advertise = %q", relays[node-1].address))
		d.play("kill", node)
		d.play("start", node)
		d.awaitHealthyAt(node)
	}
	delay := func(by time.Duration) {
		for _, r := range relays {
			r.delay.Store(int64(by))
		}
	}
	disk := d.disk(1)
	d.idleAndBusy("rebuild", func(begin func()) float64 {
		delay(0)
		d.play("kill", 3)
		fillPatterned(b, disk, size)
		syscall.Sync()
		delay(10 * time.Millisecond)
		begin()
		d.play("start", 3)
		return d.resyncRate(3)
	}, "--rate", "100", "--read", "100")
}

// resyncRate waits until a node has caught up. It returns the bytes per second from the moment at which the most was left to copy, until
// a tenth of that was left.
func (d *demo) resyncRate(node int) float64 {
	var most, left uint64
	var from time.Time
	for began := time.Now(); most == 0 || left > most/10; time.Sleep(50 * time.Millisecond) {
		st, err := d.clientOf(node).Status(d.t.Context())
		if err != nil || time.Since(began) > healLimit {
			d.t.Fatalf("%d bytes are left to copy: %v", left, err)
		}
		left = 0
		for _, r := range st.Resync {
			left += r.Left
		}
		if left >= most {
			most, from = left, time.Now()
		}
	}
	defer d.awaitHealthy()
	return float64(most-left) / time.Since(from).Seconds()
}
