//go:build guest

package csi

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"petal/appliance/attach/host"
)

var fullOutage = flag.Bool("full-outage", false, "TestGuestOutage cuts the network until multipath gives up, which takes two minutes")

// startWithOnePath is a faster variant of start, because each path takes seconds in a guest.
func (c client) startWithOnePath(volume string, use *spec.VolumeCapability) *pod {
	c.t.Helper()
	p := c.newPod(volume, use, nil)
	p.published[portalsKey], _, _ = strings.Cut(p.published[portalsKey], ",")
	c.ok(p.stage())
	c.ok(p.mount(false))
	return p
}

// another returns a second pod that uses the same staged volume.
func (p *pod) another() *pod {
	next := *p
	next.target += "-next"
	return &next
}

func (p *pod) unmount() {
	p.t.Helper()
	p.ok(p.NodeUnpublishVolume(p.t.Context(), &spec.NodeUnpublishVolumeRequest{VolumeId: p.volume, TargetPath: p.target}))
}

// cut makes all I/O of the volume fail. The function that it returns ends the outage, and waits until
// the device can be read again.
func (p *pod) cut() (restore func()) {
	dev, _ := host.Disk{WWID: p.published[wwidKey]}.Device()
	paths, _ := filepath.Glob("/sys/block/" + filepath.Base(dev.Path()) + "/slaves/*/device/state")
	set := func(state, route string) {
		if *fullOutage {
			p.ok(exec.Command("busybox", "ip", "route", route, "unreachable", "127.0.0.0/9").Output())
			return
		}
		for _, file := range paths {
			p.ok(nil, os.WriteFile(file, []byte(state+"\n"), 0))
		}
	}
	if set("offline", "add"); !*fullOutage {
		p.ok(exec.Command("multipathd", "disablequeueing", "map", "3"+p.published[wwidKey]).Output())
	}
	return func() {
		set("running", "del")
		for range time.Tick(200 * time.Millisecond) {
			if exec.Command("dd", "if="+dev.Path(), "of=/dev/null", "bs=4k", "count=1", "iflag=direct").Run() == nil {
				return
			}
		}
	}
}

// TestGuestOutage replaces a pod after its file system has failed in an outage. The kubelet then only
// publishes the volume again: it does not stage it again.
func TestGuestOutage(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"ext4", "xfs"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := connect(t, *socket)
			old := c.startWithOnePath(c.create("outage-"+kind, sizes[kind], "", nil), capability(kind, oneNode))
			data := old.write(true)
			container, err := os.Open(old.target) // like a mount in a container, it keeps the file system in use
			c.ok(nil, err)
			c.ok(nil, os.Mkdir(old.target+"/cached", 0o700))

			began, restore := time.Now(), old.cut()
			// Which of these calls fails depends on when the journal is written. The refusals below show that it has failed.
			os.Mkdir(old.target+"/lost", 0o700)
			container.Sync()
			t.Logf("I/O has failed after %v", time.Since(began).Round(time.Second))
			restore()

			next := old.another()
			c.refuses(codes.FailedPrecondition, old.target)(next.mount(false))
			c.refuses(codes.FailedPrecondition, old.target)(next.stage())
			c.ok(nil, unix.Unmount(old.target, unix.MNT_DETACH))
			old.unmount()
			c.refuses(codes.FailedPrecondition, "still in use")(next.mount(false))
			container.Close()

			c.ok(next.mount(false))
			next.verify(data)
			next.verify(next.write(true))
			next.stop()
			c.delete(next.volume)
		})
	}
}

// TestGuestReader publishes a raw volume to a pod that writes and to one that may only read.
func TestGuestReader(t *testing.T) {
	t.Parallel()
	c := connect(t, *socket)
	c.ok(exec.Command("modprobe", "loop").Output())
	writer := c.startWithOnePath(c.create("reader", 16*mib, "", nil), capability("raw", manyWrite))
	reader := writer.another()
	c.ok(reader.mount(true))
	c.ok(reader.mount(true))
	c.refuses(codes.AlreadyExists, "has different options")(reader.mount(false))
	c.refuses(codes.AlreadyExists, "has different options")(writer.mount(true))

	data := writer.write(true)
	reader.verify(data)
	if f, offset, err := reader.open(os.O_WRONLY | os.O_SYNC); err == nil {
		if _, err := f.WriteAt(make([]byte, len(data)), offset); err == nil {
			t.Error("the reader has written")
		}
		f.Close()
	}
	writer.verify(data)

	want := &spec.CapacityRange{RequiredBytes: 32 * mib}
	c.ok(c.ControllerExpandVolume(t.Context(), &spec.ControllerExpandVolumeRequest{VolumeId: reader.volume, CapacityRange: want}))
	c.ok(c.NodeExpandVolume(t.Context(), &spec.NodeExpandVolumeRequest{VolumeId: reader.volume, VolumePath: reader.target, CapacityRange: want}))
	if size, err := exec.Command("blockdev", "--getsize64", reader.target).Output(); strings.TrimSpace(string(size)) != "33554432" {
		t.Errorf("after growing, the reader sees %s bytes (%v)", size, err)
	}
	reader.unmount()
	writer.stop()
	c.delete(writer.volume)
}
