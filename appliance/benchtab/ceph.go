package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	cephOSDs   = 4
	cephGroups = 128     // placement groups: with two copies, 64 on each OSD
	cephSpare  = 2 << 30 // extra bytes that an OSD has beyond the size of the measured region, for RocksDB and its log

	// cephStartLimit leaves time for writing the OSDs' files.
	cephStartLimit = 10 * time.Minute

	cephPackages = "ceph-mon ceph-osd ceph-common tgt tgt-rbd"
)

var cephPrograms = []string{"ceph-mon", "ceph-osd", "monmaptool", "ceph", "rbd", "tgtd", "tgtadm"}

// tgtRBDModule lets tgtd serve an image.
const tgtRBDModule = "/usr/lib/tgt/backing-store/bs_rbd.so"

// errNotInstalled marks an optional peer that is not installed.
var errNotInstalled = errors.New("not installed")

// cephInstalled returns an error that lists the missing parts of Ceph, if any.
func cephInstalled() error {
	var lacking []string
	for _, program := range cephPrograms {
		if _, err := exec.LookPath(program); err != nil {
			lacking = append(lacking, program)
		}
	}
	if _, err := os.Stat(tgtRBDModule); err != nil {
		lacking = append(lacking, tgtRBDModule)
	}
	if len(lacking) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s; Debian's packages are %s", errNotInstalled, strings.Join(lacking, ", "), cephPackages)
}

// cephConf is the template for ceph.conf. Its arguments are the cluster ID, the monitor's address, the
// directory and the size of an OSD. All other settings keep Ceph's defaults, including the OSD memory target
// of 4 GiB.
const cephConf = `[global]
fsid = %[1]s
mon host = %[2]s
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind msgr1 = false
auth cluster required = none
auth service required = none
auth client required = none

mon data = %[3]s/mon
osd data = %[3]s/osd$id
run dir = %[3]s
crash dir = %[3]s/crash
keyring = %[3]s/keyring
# An OSD answers "ceph tell" only if it has this socket. The path is relative to keep it short.
admin socket = $name.$pid.asok
log file = ""
mon cluster log file = ""
mon cluster log to file = false
log to stderr = false

osd objectstore = bluestore
bluestore block size = %[4]d
# What was written stays in the cache, so that reads come from memory.
bluestore default buffered write = true
# The two copies are on two OSDs of the one host.
osd crush chooseleaf type = 0
osd pool default size = 2
osd pool default pg autoscale mode = off
rbd cache = false
`

// cephQuiet lists the Ceph subsystems on the I/O path, whose debug logs are switched off. By default Ceph
// collects these logs in memory even if it never writes them, which costs CPU time.
const cephQuiet = `asok auth bdev bluefs bluestore buffer context crush finisher heartbeatmap
	lockdep mon monc ms objclass objecter optracker osd paxos perfcounter rados rbd rocksdb throttle timer tp`

// parentScript is a shell script that starts each line of its input as a child process. The daemons need this
// common parent because CPU time is measured for one process and its descendants.
//
// If one child exits, all are killed, so that a degraded cluster is never measured. They are also killed on
// SIGTERM and at the end of the input. The script runs in its own process group, so "kill 0" reaches only the
// script and its children.
const parentScript = `trap 'kill -KILL 0' TERM
while read -r line; do
	{ $line </dev/null; echo "$line: ended with status $?"; kill -KILL 0; } &
done
kill -KILL 0`

// ceph is a Ceph cluster that is being set up.
type ceph struct {
	*setting
	parent *server
	input  *os.File // the standard input of parentScript
	osds   []string // the UUIDs of the OSDs
}

// startCeph starts a monitor, the OSDs, and a tgtd that serves an RBD image with two copies. The monitor
// listens on s.port+1.
func startCeph(ctx context.Context, s *setting) (*server, error) {
	if s.writeBack {
		return nil, errors.New("it is set up for write-through only")
	}
	began := time.Now()
	s.env = []string{"CEPH_CONF=" + filepath.Join(s.dir, "ceph.conf"), "CEPH_ARGS=", "TGT_IPC_SOCKET=tgtd.sock"}
	c := &ceph{setting: s}
	if err := c.format(ctx); err != nil {
		return nil, err
	}
	if err := c.startParent(); err != nil {
		return nil, err
	}
	// Ceph's tools would wait a long time for a daemon that has died.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		<-c.parent.done
		cancel()
	}()
	for _, step := range []func(context.Context) error{c.startDaemons, c.makeImage, c.export} {
		if err := step(ctx); err != nil {
			c.parent.stop()
			if log := s.logTail(); !strings.Contains(err.Error(), log) {
				err = fmt.Errorf("%w\n%s", err, log)
			}
			return nil, err
		}
	}
	c.parent.notes = append(c.parent.notes, fmt.Sprintf(
		"ceph: RBD behind tgtd, %d BlueStore OSDs, 2 copies, %d placement groups, no RBD cache, neither cephx nor encryption; set up in %.0f s",
		cephOSDs, cephGroups, time.Since(began).Seconds()))
	return c.parent, nil
}

// format writes the configuration and the stores of the monitor and the OSDs.
func (c *ceph) format(ctx context.Context) error {
	id, mon := newUUID(), fmt.Sprintf("[v2:127.0.0.1:%d]", c.port+1)
	size := c.size + cephSpare
	conf := fmt.Sprintf(cephConf, id, mon, c.dir, size)
	for _, name := range strings.Fields(cephQuiet) {
		conf += "debug " + name + " = 0/0\n"
	}
	if err := os.WriteFile(filepath.Join(c.dir, "ceph.conf"), []byte(conf), 0o600); err != nil {
		return err
	}
	steps := []string{
		"monmaptool --create --fsid " + id + " --addv a " + mon + " monmap",
		"ceph-mon -i a --mkfs --monmap monmap",
	}
	for i := range cephOSDs {
		if err := writeZeros(ctx, filepath.Join(c.dir, "osd"+strconv.Itoa(i), "block"), size); err != nil {
			return err
		}
		c.osds = append(c.osds, newUUID())
		steps = append(steps, fmt.Sprintf("ceph-osd -i %d --mkfs --no-mon-config --osd-uuid %s", i, c.osds[i]))
	}
	return c.runAll(ctx, steps...)
}

// writeZeros creates a fully written file. BlueStore expects a device and writes new data to new places. In a
// sparse file, the file system would therefore have to allocate blocks throughout the measurement.
func writeZeros(ctx context.Context, path string, size int64) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	zeros := make([]byte, 1<<20)
	for left := size; left > 0; left -= int64(len(zeros)) {
		if _, err := f.Write(zeros[:min(left, int64(len(zeros)))]); err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
	}
	return errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
}

func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

func (c *ceph) startParent() error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	c.stdin = r
	v, err := c.launch("/bin/sh", "-c", parentScript)
	if err != nil {
		return errors.Join(err, w.Close())
	}
	c.parent, c.input = v, w
	v.after = append(v.after, func() {
		w.Close()
		// Wait for the children, which keep their ports and files for a moment after the parent has exited.
		for end := time.Now().Add(10 * time.Second); syscall.Kill(-v.pid, 0) == nil && time.Now().Before(end); {
			time.Sleep(50 * time.Millisecond)
		}
	})
	return nil
}

// spawn makes the parent start a daemon. The line is split at spaces.
func (c *ceph) spawn(line string) error {
	_, err := fmt.Fprintln(c.input, line)
	return err
}

func (c *ceph) startDaemons(ctx context.Context) error {
	if err := c.spawn("ceph-mon -f -i a"); err != nil {
		return err
	}
	for i, id := range c.osds {
		if err := c.runAll(ctx, fmt.Sprintf("ceph osd new %s %d", id, i)); err != nil {
			return err
		}
		if err := c.spawn(fmt.Sprintf("ceph-osd -f -i %d", i)); err != nil {
			return err
		}
	}
	return c.awaitCount(ctx, "ceph osd dump -f json", `"up":\s*1,\s*"in":\s*1`, cephOSDs, "OSDs are up")
}

// makeImage makes the pool and, once that is active and clean, the image.
func (c *ceph) makeImage(ctx context.Context) error {
	if err := c.runAll(ctx, fmt.Sprintf("ceph osd pool create rbd %d", cephGroups)); err != nil {
		return err
	}
	// `ceph pg stat` would need a manager, so ask the OSDs directly.
	err := c.awaitCount(ctx, "ceph tell osd.* dump_pgstate_history", `"currently":\s*"Started/Primary/Active/Clean"`,
		cephGroups, "placement groups are active and clean")
	if err != nil {
		return err
	}
	return c.runAll(ctx, "rbd pool init rbd", fmt.Sprintf("rbd create --size %dM rbd/bench", c.size>>20))
}

// export starts tgtd with the image as LUN 1.
func (c *ceph) export(ctx context.Context) error {
	// Each SCSI command occupies a thread of tgtd. With the default of 16 threads, a job with a queue depth
	// of 32 would effectively run at a depth of 16.
	if err := c.spawn("tgtd --nr_iothreads 32 " + strings.Join(c.tgtdArgs(), " ")); err != nil {
		return err
	}
	if err := c.parent.await(ctx, c.setting, c.portOpen); err != nil {
		return err
	}
	return c.parent.configureTGTD(ctx, c.setting, "--bstype rbd -b rbd/bench")
}

// awaitCount repeats a command until the number of matches of pattern in its output equals the argument
// "want".
func (c *ceph) awaitCount(ctx context.Context, line, pattern string, want int, what string) error {
	re := regexp.MustCompile(pattern)
	for {
		out, err := c.run(ctx, line)
		n := len(re.FindAll(out, -1))
		if err == nil && n == want {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("%d of %d %s", n, want, what), err)
		case <-time.After(500 * time.Millisecond):
		}
	}
}
