//go:build guest

// These tests attach disks, so they run only in a guest of appliance/integration (TestCSI), against the
// petal-csi that runs there.

package csi

import (
	"bytes"
	"crypto/rand"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"petal/appliance/attach/host"
)

var (
	socket     = flag.String("socket", "/run/csi.sock", "of the driver")
	state      = flag.String("state", "/run/notes", "directory of the driver")
	accessType = flag.String("access", "mount", "of csi-sanity's volumes: mount or block")
	repeats    = flag.Int("repeats", 10, "of each call in csi-sanity's tests of idempotence")
	cycles     = flag.Int("cycles", 3, "of TestGuestCycles")
	paths      = flag.Int("paths", 3, "that each volume has to get")
	turn       = flag.String("turn", "", "named pipe through which TestGuestUpgrade and its caller take turns")
)

func TestGuestSanity(t *testing.T) {
	conf := sanity.NewTestConfig()
	conf.Address, conf.TestVolumeAccessType, conf.IdempotentCount = "unix://"+*socket, *accessType, *repeats
	conf.TestVolumeSize, conf.TestVolumeExpandSize = 32*mib, 64*mib
	conf.TestVolumeMutableParameters = map[string]string{"iops": "100000"}
	sanity.Test(t, conf)
}

// pod is a volume in use.
type pod struct {
	client
	volume, node       string
	staging, target    string
	use                *spec.VolumeCapability
	secrets, published map[string]string
}

// newPod publishes a volume to this machine.
func (c client) newPod(volume string, use *spec.VolumeCapability, secrets map[string]string) *pod {
	c.t.Helper()
	info, err := c.NodeGetInfo(c.t.Context(), &spec.NodeGetInfoRequest{})
	c.ok(nil, err)
	dir := filepath.Join("/run/kubelet", volume) // not a temporary directory, whose cleanup would delete what is mounted in it
	p := &pod{client: c, volume: volume, node: info.NodeId, staging: dir + "/staging", target: dir + "/target", use: use, secrets: secrets}
	c.ok(nil, os.MkdirAll(p.staging, 0o700))
	published, err := c.ControllerPublishVolume(c.t.Context(),
		&spec.ControllerPublishVolumeRequest{VolumeId: volume, NodeId: p.node, VolumeCapability: use, Secrets: secrets})
	c.ok(nil, err)
	p.published = published.PublishContext
	return p
}

func (p *pod) stage() (any, error) {
	return p.NodeStageVolume(p.t.Context(), &spec.NodeStageVolumeRequest{VolumeId: p.volume, PublishContext: p.published,
		StagingTargetPath: p.staging, VolumeCapability: p.use, Secrets: p.secrets})
}

func (p *pod) mount(readOnly bool) (any, error) {
	return p.NodePublishVolume(p.t.Context(), &spec.NodePublishVolumeRequest{VolumeId: p.volume, StagingTargetPath: p.staging,
		TargetPath: p.target, VolumeCapability: p.use, Readonly: readOnly})
}

func (c client) start(volume, fsType string) *pod {
	c.t.Helper()
	p := c.newPod(volume, capability(fsType, oneNode), nil)
	c.ok(p.stage())
	c.ok(p.mount(false))
	return p
}

func (p *pod) stop() {
	p.t.Helper()
	p.ok(p.NodeUnpublishVolume(p.t.Context(), &spec.NodeUnpublishVolumeRequest{VolumeId: p.volume, TargetPath: p.target}))
	p.ok(p.NodeUnstageVolume(p.t.Context(), &spec.NodeUnstageVolumeRequest{VolumeId: p.volume, StagingTargetPath: p.staging}))
	p.unpublish(p.volume, p.node)
	p.ok(nil, os.Remove(p.staging))
	p.ok(nil, os.Remove(filepath.Dir(p.staging)))
}

// rawOffset is where tests write in raw volumes, far from any file system signature.
const rawOffset = 5 * mib

func (p *pod) open(flags int) (f *os.File, offset int64, err error) {
	if p.use.GetBlock() != nil {
		f, err = os.OpenFile(p.target, flags&^os.O_CREATE, 0)
		return f, rawOffset, err
	}
	f, err = os.OpenFile(p.target+"/data", flags, 0o600)
	return f, 0, err
}

// write writes new data. Without sync they are only in the kernel's memory.
func (p *pod) write(sync bool) []byte {
	p.t.Helper()
	data := make([]byte, 128<<10)
	rand.Read(data)
	f, offset, err := p.open(os.O_WRONLY | os.O_CREATE)
	p.ok(nil, err)
	defer f.Close()
	p.ok(f.WriteAt(data, offset))
	if sync {
		p.ok(nil, f.Sync())
	}
	return data
}

func (p *pod) verify(want []byte) {
	p.t.Helper()
	f, offset, err := p.open(os.O_RDONLY)
	p.ok(nil, err)
	defer f.Close()
	got := make([]byte, len(want))
	if p.ok(f.ReadAt(got, offset)); !bytes.Equal(got, want) {
		p.t.Errorf("volume %s does not hold what was written", p.volume)
	}
}

func (p *pod) size() int64 {
	p.t.Helper()
	stats, err := p.NodeGetVolumeStats(p.t.Context(), &spec.NodeGetVolumeStatsRequest{VolumeId: p.volume, VolumePath: p.target})
	p.ok(nil, err)
	return stats.Usage[0].Total
}

// sessions counts the volume's sessions.
func (p *pod) sessions() int { return host.Sessions()[p.published[targetKey]] }

// sizes are close to the minimum for each kind of volume.
var sizes = map[string]int64{"ext4": 16 * mib, "raw": 16 * mib, "xfs": 320 * mib}

// TestGuestCycles takes volumes through their life cycle, ten at a time, without retrying any call.
func TestGuestCycles(t *testing.T) {
	numbers := make(chan int)
	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() {
			for i := range numbers {
				kind := []string{"ext4", "raw", "xfs", "ext4", "raw", "ext4", "raw", "ext4", "raw", "ext4"}[i%10] // XFS writes a log of 64 MiB
				t.Run(fmt.Sprint(i, "-", kind), func(t *testing.T) { cycle(connect(t, *socket), fmt.Sprint("cycle-", i), kind, i%3 == 0) })
			}
		})
	}
	for i := 0; i < *cycles && !t.Failed(); i++ {
		numbers <- i
	}
	close(numbers)
	wg.Wait()
}

// cycle restores a snapshot beside the volume in use, and clones the volume after it has been unstaged
// with data that only the kernel had. The volume is deleted before its snapshot. Attaching takes most
// of the time, so the restored volume is attached only with useRestored.
func cycle(c client, name, kind string, useRestored bool) {
	first := c.start(c.create(name, sizes[kind], "", nil), kind)
	if n := first.sessions(); n != *paths {
		c.t.Errorf("%d sessions, want %d", n, *paths)
	}
	before := first.write(true)
	snapshot := c.snapshot(name, first.volume)
	after := first.write(false)

	restored := c.create(name+"-restored", 2*sizes[kind], snapshot, nil)
	if useRestored {
		p := c.start(restored, kind)
		if p.verify(before); p.size() <= sizes[kind] {
			c.t.Errorf("a snapshot was restored to twice its size, and has %d bytes", p.size())
		}
		p.stop()
	}
	first.stop()

	clone := c.create(name+"-clone", 0, first.volume, nil)
	c.delete(first.volume)
	cloned := c.start(clone, kind)
	cloned.verify(after)
	cloned.stop()
	c.deleteSnapshot(snapshot)
	c.delete(restored, clone)
}

// TestGuestGrow expands volumes in use.
func TestGuestGrow(t *testing.T) {
	for _, kind := range []string{"xfs", "raw"} { // csi-sanity has ext4
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := connect(t, *socket)
			p := c.start(c.create("grow-"+kind, sizes[kind], "", map[string]string{"blockSize": "4096"}), kind)
			data, want := p.write(true), &spec.CapacityRange{RequiredBytes: 2 * sizes[kind]}
			c.ok(c.ControllerExpandVolume(t.Context(), &spec.ControllerExpandVolumeRequest{VolumeId: p.volume, CapacityRange: want}))
			c.ok(c.NodeExpandVolume(t.Context(),
				&spec.NodeExpandVolumeRequest{VolumeId: p.volume, VolumePath: p.target, StagingTargetPath: p.staging, CapacityRange: want}))
			if p.size() <= sizes[kind] {
				t.Errorf("it has %d bytes", p.size())
			}
			p.verify(data)
			p.stop()
			c.delete(p.volume)
		})
	}
}

// TestGuestUpgrade starts a pod with the driver of 0.4, and waits while its caller upgrades the cluster and the driver.
func TestGuestUpgrade(t *testing.T) {
	c := connect(t, *socket)
	p := c.start(c.create("upgraded", 16*mib, "", nil), "ext4")
	data := p.write(true)
	c.ok(nil, os.WriteFile(*turn, nil, 0))
	c.ok(os.ReadFile(*turn))
	p.verify(data)

	// Kubernetes repeats its calls, now with the machine's new ID.
	c = connect(t, *socket)
	again := c.newPod(p.volume, p.use, nil)
	if again.node == p.node || again.published[chapKey] != "false" {
		t.Errorf("the volume in use is published to %s as %v", again.node, again.published)
	}
	c.ok(again.stage())
	c.ok(again.mount(false))
	data = again.write(true)
	again.stop()

	p = c.start(p.volume, "ext4")
	p.verify(data)
	users, _ := exec.Command("bash", "-c", "cat /sys/class/iscsi_session/*/username").Output()
	if want := strings.Repeat(Name+"\n", *paths); string(users) != want {
		t.Errorf("the sessions have the users %q", users)
	}
	p.stop()
	c.delete(p.volume)
}

// TestGuestLatePath checks that the node service adds a missing path.
func TestGuestLatePath(t *testing.T) {
	t.Parallel()
	c := connect(t, *socket)
	p := c.newPod(c.create("late", 16*mib, "", nil), capability("raw", oneNode), nil)
	portals := strings.Split(p.published[portalsKey], ",")
	c.ok(p.stage())
	c.ok(exec.Command("iscsiadm", "-m", "node", "-T", p.published[targetKey], "-p", portals[0], "--logout").Output())
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	(&node{notes: notes(*state), log: log}).addPaths(t.Context(), newCalls(log), p.volume, host.Sessions())
	if n := p.sessions(); n != len(portals) {
		t.Errorf("%d sessions, want %d", n, len(portals))
	}
	p.stop()
	c.delete(p.volume)
}

// TestGuestKeepsData checks that a volume with raw data that blkid does not recognize is not formatted.
func TestGuestKeepsData(t *testing.T) {
	t.Parallel()
	c := connect(t, *socket)
	p := c.start(c.create("keeps", 16*mib, "", nil), "raw")
	data := p.write(true)

	p.use = capability("ext4", oneNode)
	c.refuses(codes.FailedPrecondition, "is not staged at")(p.mount(false))
	c.ok(c.NodeUnpublishVolume(t.Context(), &spec.NodeUnpublishVolumeRequest{VolumeId: p.volume, TargetPath: p.target}))
	c.refuses(codes.FailedPrecondition, "holds data, but no known file system")(p.stage())
	if n := p.sessions(); n != 0 {
		t.Errorf("%d sessions after staging has failed", n)
	}

	p = c.newPod(p.volume, capability("raw", oneNode), nil)
	c.ok(p.stage())
	c.ok(p.mount(false))
	p.verify(data)
	p.stop()
	c.delete(p.volume)
}

// TestGuestReadOnly reads a file system through a disk that refuses writes, with CHAP.
func TestGuestReadOnly(t *testing.T) {
	t.Parallel()
	c := connect(t, *socket)
	p := c.start(c.create("read", 16*mib, "", nil), "")
	data := p.write(false)
	c.refuses(codes.AlreadyExists, "has different options")(p.mount(true))
	p.stop()

	account := map[string]string{userKey: "kubernetes", secretKey: rand.Text()}
	p = c.newPod(p.volume, capability("xfs", manyRead), account)
	p.secrets = nil
	c.refuses(codes.Internal, "at any portal")(p.stage())
	p.secrets = account
	c.refuses(codes.FailedPrecondition, "holds ext4, not xfs")(p.stage())
	p.use = capability("", manyRead)
	c.ok(p.stage())
	c.ok(p.mount(false))
	if p.verify(data); unix.Access(p.target, unix.W_OK) != unix.EROFS {
		t.Error("the volume can be written")
	}
	p.stop()
	c.delete(p.volume)
}

// TestGuestShutOut unpublishes a volume in use, as Kubernetes does for a machine that it considers lost. It
// runs alone and may take minutes, because multipathd queues writes again whenever it loses a path.
func TestGuestShutOut(t *testing.T) {
	c := connect(t, *socket)
	p := c.start(c.create("shut-out", 16*mib, "", nil), "raw")
	data := p.write(true)
	files, _ := filepath.Glob("/sys/class/iscsi_session/*/recovery_tmo")
	for _, file := range files {
		if text, _ := os.ReadFile(file); string(text) != "5\n" {
			t.Errorf("%s is %q: multipathd has not taken that path", file, text)
		}
	}
	c.unpublish(p.volume, p.node)
	c.ok(exec.Command("multipathd", "disablequeueing", "map", "3"+p.published[wwidKey]).Output()) // or the write waits for 90 s
	f, offset, err := p.open(os.O_WRONLY | os.O_SYNC)
	c.ok(nil, err)
	if _, err := f.WriteAt(make([]byte, len(data)), offset); err == nil {
		t.Error("a write has succeeded")
	}
	f.Close()
	c.refuses(codes.FailedPrecondition, "trying to resume")(c.publish(p.volume, p.node, p.use))
	p.stop()

	eventually(t, "the old session is forgotten", func() bool {
		_, err := c.publish(p.volume, p.node, p.use)
		return err == nil
	})
	p = c.start(p.volume, "raw")
	p.verify(data)
	p.stop()
	c.delete(p.volume)
}
