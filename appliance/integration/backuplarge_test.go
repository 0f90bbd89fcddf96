package integration

import (
	"bytes"
	"cmp"
	"context"
	encoding "encoding/binary"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup/s3test"
	"petal/appliance/config"
	"petal/target/initiator"
	"petal/target/initiator/load"
	"petal/tools/testenv"
)

// backupSize returns the size of the disk in bytes, which PETAL_BACKUP_SIZE can change.
func backupSize(t testing.TB, usual string) int {
	size, err := config.ParseSize(cmp.Or(os.Getenv("PETAL_BACKUP_SIZE"), usual))
	if err != nil || size < 64<<20 || size%(1<<20) != 0 {
		t.Fatalf("PETAL_BACKUP_SIZE must be at least 64MiB, in whole MiB: %v", err)
	}
	return int(size)
}

// patterned writes incompressible data to a disk, and can recreate each block of 4 KiB from one byte of memory.
type patterned struct {
	t        testing.TB
	disk     *initiator.Disk
	noise    []byte
	versions []uint8 // of each block; 0 means zeros
}

const blocksPerMiB = 256

// fillPatterned writes version 1 of every block.
func fillPatterned(t testing.TB, disk *initiator.Disk, size int) *patterned {
	p := &patterned{t, disk, make([]byte, 64<<20), make([]uint8, size/4096)}
	rand.NewChaCha8([32]byte{}).Read(p.noise)
	p.eachMiB(func(block int, buffer []byte) { p.write(block, 1, buffer) })
	return p
}

// eachMiB calls do concurrently with the first block of each MiB, and a buffer of that size.
func (p *patterned) eachMiB(do func(block int, buffer []byte)) {
	const depth = 4
	var all sync.WaitGroup
	for i := range depth {
		all.Go(func() {
			buffer := make([]byte, 1<<20)
			for block := i * blocksPerMiB; block < len(p.versions) && !p.t.Failed(); block += depth * blocksPerMiB {
				do(block, buffer)
			}
		})
	}
	if all.Wait(); p.t.Failed() {
		p.t.FailNow()
	}
}

// contents fills a buffer with the blocks from first on.
func (p *patterned) contents(first int, buffer []byte) {
	for i := range len(buffer) / 4096 {
		b, version := buffer[i*4096:][:4096], p.versions[first+i]
		stamp := uint64(first+i)<<8 | uint64(version)
		if version == 0 {
			clear(b)
			continue
		}
		copy(b, p.noise[(stamp*0x9e3779b97f4a7c15>>32)%uint64(len(p.noise)/4096)*4096:])
		encoding.LittleEndian.PutUint64(b, stamp)
	}
}

// write gives a new version to as many blocks as the buffer holds. Version 0 unmaps them.
func (p *patterned) write(first int, version uint8, buffer []byte) {
	for i := range len(buffer) / 4096 {
		p.versions[first+i] = version
	}
	p.contents(first, buffer)
	retryTimeouts(p.t, func() error {
		if version == 0 {
			return p.disk.Unmap(p.t.Context(), initiator.Extent{LBA: uint64(first * 8), Blocks: uint32(len(buffer) / 512)})
		}
		return p.disk.Write(p.t.Context(), uint64(first*8), buffer)
	})
}

// change writes or unmaps ranges of 4 KiB to 1 MiB at random, until it has written some number of bytes. It returns the
// size of the blocks that now have the version.
func (p *patterned) change(rng *rand.Rand, version uint8, bytes int) (changed int) {
	buffer := make([]byte, 1<<20)
	for i := 1; bytes > 0; i++ {
		blocks := 1 << rng.IntN(9)
		if first := rng.IntN(len(p.versions) - blocks); i%8 == 0 {
			p.write(first, 0, buffer[:blocks*4096])
		} else {
			p.write(first, version, buffer[:blocks*4096])
			bytes -= blocks * 4096
		}
	}
	for _, v := range p.versions {
		if v == version {
			changed += 4096
		}
	}
	return changed
}

// compare checks that another disk has the same contents.
func (p *patterned) compare(other *initiator.Disk) {
	p.eachMiB(func(block int, got []byte) {
		retryTimeouts(p.t, func() error { return other.Read(p.t.Context(), uint64(block*8), got) })
		var want [4096]byte
		for i := range blocksPerMiB {
			if p.contents(block+i, want[:]); !bytes.Equal(got[i*4096:][:4096], want[:]) {
				p.t.Errorf("block %d differs from version %d", block+i, p.versions[block+i])
				return
			}
		}
	})
}

// timeCommand runs a long command against the demo, and returns its duration and its peak memory in bytes.
func (d *demo) timeCommand(args ...string) (time.Duration, int) {
	d.t.Helper()
	cmd := exec.CommandContext(d.t.Context(), binary, args...)
	cmd.Env = append(os.Environ(), "PETAL_ADMIN="+filepath.Join(d.dir, "n1", "admin.sock"))
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	began := time.Now()
	if err := cmd.Start(); err != nil {
		d.t.Fatal(err)
	}
	// The peak in the result of Wait would include the memory of the test, which the child shares until it executes petal.
	ended, peak := make(chan error), 0
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case <-time.After(20 * time.Millisecond):
			peak = max(peak, memoryOf(cmd.Process.Pid, "VmHWM"))
		case err := <-ended:
			if err != nil {
				d.t.Fatalf("petal %v: %v\n%s", args, err, &output)
			}
			return time.Since(began), peak
		}
	}
}

// memoryOf returns a field of /proc/PID/status in bytes, or 0 if the process has ended.
func memoryOf(pid int, field string) (bytes int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), field+":")
	fmt.Sscan(rest, &bytes)
	return bytes << 10
}

// awaitFirstBackup waits without a time limit, but fails as soon as the backup does.
func (d *demo) awaitFirstBackup(store string) api.BackupPlan {
	d.t.Helper()
	for ; ; time.Sleep(time.Second) {
		if x := d.awaitPlan(1, store, "the plan exists", func(api.BackupPlan) bool { return true }); x.Failing != nil {
			d.t.Fatalf("%+v", x)
		} else if backedUp(x) {
			return x
		}
	}
}

// TestBackupLarge backs up a large disk and 30 increments to SeaweedFS, destroys the cluster, restores the newest backup into
// an empty cluster, and compares every block. It needs about 2.2 times the size of the disk as free space.
func TestBackupLarge(t *testing.T) {
	testenv.Long(t)
	useShippedCollector(t)
	usual := "2GiB" // eight times the memory that the restore may use
	if time.Until(testenv.Search(t, 20)) > 10*time.Minute {
		usual = "20GiB"
	}
	size, v := backupSize(t, usual), newVault(t, s3test.StartSeaweed(t, testenv.Need(t, testenv.Weed)))
	d := startDemo(t, t.TempDir(), "--size", fmt.Sprint(size, "B"), "--set", `cache.size="64MiB"`)
	p := fillPatterned(t, d.disk(1), size)
	d.well(v.add("far")...)
	d.well("backup", "set", "demo", "--to", "far", "--every", "30d", "--keep", "30d", "--lock")
	full := d.awaitFirstBackup("far")
	t.Logf("full backup: %d MiB in %v", full.Bytes>>20, full.Sent.Sub(*full.Made))
	rng, changed, stored := rand.New(rand.NewPCG(1, 2)), 0, uint64(0)
	for i := range 30 {
		changed += p.change(rng, uint8(i+2), size/1000)
		x := d.backUp("demo")
		if stored += x.Bytes; x.Full {
			t.Fatalf("backup %d is not incremental", i+1)
		}
	}
	t.Logf("30 increments: %d KiB changed, %d KiB stored", changed>>10, stored>>10)
	d.stop()
	if err := os.RemoveAll(d.dir); err != nil {
		t.Fatal(err)
	}

	empty := startDemo(t, t.TempDir(), "--size", "1MiB", "--set", `cache.size="64MiB"`)
	took, peak := empty.timeCommand(v.restore("demo", "restored")...)
	empty.well("target", "create", "iqn.2026-11.petal:restored")
	empty.well("target", "map", "iqn.2026-11.petal:restored", "restored", "--open")
	t.Logf("restore: %v, with at most %d MiB of memory", took, peak>>20)
	restored := empty.diskNamed(1, "restored")
	if restored.Capacity != p.disk.Capacity || peak > 256<<20 {
		t.Errorf("the restored disk has the capacity %+v, and the command has used %d MiB", restored.Capacity, peak>>20)
	}
	p.compare(restored)
}

// BenchmarkBackup logs the backup figures for docs/performance.md, without checking them. It needs about six times
// the size of the disk as free space.
func BenchmarkBackup(b *testing.B) {
	useShippedCollector(b)
	size := backupSize(b, "256MiB")
	d := startDemo(b, b.TempDir(), "--size", fmt.Sprint(size, "B"), "--set", `cache.size="64MiB"`)
	p, file := fillPatterned(b, d.disk(1), size), filepath.Join(b.TempDir(), "file")
	remove := func(path string) {
		if err := os.RemoveAll(path); err != nil {
			b.Fatal(err)
		}
		syscall.Sync()
	}
	d.well("snapshot", "create", "demo", "--name", "s")
	var send time.Duration
	for range 2 { // the first run competes with the destaging of the data
		remove(file)
		send, _ = d.timeCommand("snapshot", "send", "demo@s", "-o", file)
	}
	report := func(what string, took time.Duration, memory string, bytes int) {
		b.Logf("%-34s %5.0f MiB/s, %3.0f %% of send; %s %d MiB", what, float64(size>>20)/took.Seconds(), 100*send.Seconds()/took.Seconds(), memory, bytes>>20)
	}
	report("snapshot send to a file", send, "size", size)
	took, peak := d.timeCommand("snapshot", "receive", file, "received")
	report("snapshot receive from that file", took, "peak of the command", peak)
	d.well("disk", "delete", "received", "--snapshots", "--permanently")
	remove(file)

	near, far := newVault(b, nil), newVault(b, s3test.StartSeaweed(b, testenv.Need(b, testenv.Weed)))
	for i, v := range []*vault{near, far} {
		name := []string{"directory", "seaweedfs"}[i]
		d.well(append(v.add(name), "--verify=false")...)                                                  // the checks would slow down what is measured next
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", d.pid()), []byte("5"), 0); err != nil { // resets VmHWM
			b.Fatal(err)
		}
		before := memoryOf(d.pid(), "VmRSS")
		d.well("backup", "set", "demo", "--to", name, "--every", "366d")
		x := d.awaitFirstBackup(name)
		report("backup to "+name, x.Sent.Sub(*x.Made), "growth of the node", memoryOf(d.pid(), "VmHWM")-before)
		syscall.Sync()
		took, peak = d.timeCommand(v.restore("demo", "--image", file)...)
		report("restore from "+name+" to a file", took, "peak of the command", peak)
		remove(file)
		took, peak = d.timeCommand(v.restore("demo", "restored")...)
		report("restore from "+name+" to a disk", took, "peak of the command", peak)
		d.well("disk", "delete", "restored", "--snapshots", "--permanently")
	}
	changed := p.change(rand.New(rand.NewPCG(1, 2)), 2, size/100)
	b.Logf("increment: %d KiB changed, %d KiB stored", changed>>10, d.backUp("demo", "--to", "seaweedfs").Bytes>>10)
}

// BenchmarkHostsBesideBackup compares the rate and latency of hosts with and without a backup. The backup goes to a directory in
// memory, because a store on this machine's drive, or an S3 server, would also compete with the hosts.
// PETAL_BACKUP_TIME changes the length of each measurement.
func BenchmarkHostsBesideBackup(t *testing.B) {
	useShippedCollector(t)
	size, v := backupSize(t, "256MiB"), newVault(t, nil)
	dir, err := os.MkdirTemp("/dev/shm", "petal-store-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	v.store[0] = dir
	d := startDemo(t, t.TempDir(), "--size", fmt.Sprint(size, "B"), "--set", `cache.size="64MiB"`)
	fillPatterned(t, d.disk(1), size)
	d.well(append(v.add("directory"), "--verify=false")...)
	d.well("backup", "set", "demo", "--to", "directory", "--every", "366d")
	d.awaitFirstBackup("directory") // it competes with the destaging of the data
	alone := d.backUp("demo", "--full")
	t.Logf("a backup without hosts: %.0f MiB/s", float64(size>>20)/alone.Sent.Sub(*alone.Made).Seconds())
	bench := func(reads string) (load.JobOnDisk, float64) {
		var r load.Result
		began, before := time.Now(), sizeOfTree(dir)
		out := d.well("bench", d.url, "--time", cmp.Or(os.Getenv("PETAL_BACKUP_TIME"), "3s"), "--depth", "4", "--read", reads, "--json")
		if err := json.Unmarshal([]byte(out), &r); err != nil {
			t.Fatal(err)
		}
		return r.Jobs[0].Disks[0], float64((sizeOfTree(dir)-before)>>20) / time.Since(began).Seconds()
	}
	for _, reads := range []string{"100", "70"} {
		usual, _ := bench(reads)
		ctx, cancel := context.WithCancel(t.Context())
		var requesting sync.WaitGroup
		requesting.Go(func() { // requests the next full backup as soon as the previous one has begun
			for requested := ""; ctx.Err() == nil; time.Sleep(time.Second) {
				list, _ := d.client().BackupPlans(ctx)
				if len(list) > 0 && (requested == "" || requested == list[0].Sending || requested == list[0].Snapshot) {
					made, _ := d.client().BackUpNow(ctx, "demo", api.BackupNow{Store: "directory", Full: true})
					requested = made.Name
				}
			}
		})
		during, rate := bench(reads)
		cancel()
		requesting.Wait()
		t.Logf("%s %% reads, without and with a backup at %.0f MiB/s: %.0f and %.0f IOPS; p99 of reads %.0f and %.0f us, of writes %.0f and %.0f us",
			reads, rate, usual.IOPS, during.IOPS, usual.Read.P99, during.Read.P99, usual.Write.P99, during.Write.P99)
		if reads == "100" { // the backups must be complete before the next measurement without one
			d.backUp("demo", "--to", "directory")
		}
	}
}

func sizeOfTree(dir string) (bytes int64) {
	filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}
