package integration

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"petal/target/hosttest"
	"petal/target/initiator"
	"petal/target/scsi"
	"petal/tools/testenv"
)

// profiledHost is a test host with its own disk. The first half of the disk has data, which it copies to the second.
type profiledHost struct {
	*hosttest.Host
	t    testing.TB
	disk string
	half uint64
}

// profiledHosts gives each profile a disk, and paths to three nodes, of which it uses node 2 first.
func (d *demo) profiledHosts(half uint64) (hosts []profiledHost) {
	for i, p := range hosttest.Profiles {
		disk := fmt.Sprint("host", i)
		d.well("disk", "create", disk, "--open", "--size", fmt.Sprint(2*half, "B"))
		s, err := initiator.Dial(d.t.Context(), initiator.URL{Host: d.portal(2), Target: "iqn.2026-11.petal:" + disk},
			initiator.Options{Reconnect: healLimit, Portals: []string{d.portal(1), d.portal(3)}, PathDelay: 2 * initiator.DefaultPathDelay})
		if err != nil {
			d.t.Fatal(err)
		}
		d.t.Cleanup(s.Close)
		h, err := hosttest.Open(d.t.Context(), p, s)
		if err != nil {
			d.t.Fatal(err)
		}
		hosts = append(hosts, profiledHost{h, d.t, disk, half})
	}
	return hosts
}

// together runs a step on all hosts concurrently.
func together(t *testing.T, what string, hosts []profiledHost, step func(profiledHost) error) {
	t.Helper()
	began, errs := time.Now(), make([]error, len(hosts))
	var all sync.WaitGroup
	for i, h := range hosts {
		all.Go(func() { errs[i] = step(h) })
	}
	if all.Wait(); errors.Join(errs...) != nil {
		t.Fatalf("%s: %v", what, errors.Join(errs...))
	}
	t.Logf("%s: %v", what, time.Since(began))
}

// copyWith writes new data, copies it between a call of before and one of after, and compares.
func (h profiledHost) copyWith(before, after func()) error {
	ctx, data, got := h.t.Context(), make([]byte, h.half), make([]byte, h.half)
	rand.Read(data)
	_, err := h.WriteAt(ctx, data, 0)
	if before(); err == nil {
		err = h.Copy(ctx, 0, h.half, h.half)
	}
	if after(); err == nil {
		_, err = h.ReadAt(ctx, got, h.half)
	}
	if err == nil && !bytes.Equal(got, data) {
		err = fmt.Errorf("the copy on %s has succeeded, but differs from its source", h.disk)
	}
	return err
}

// TestHostProfiles runs hosts that behave like Windows, Linux and ESXi through a bandwidth limit, a paused
// node, the failure of their node, a resize and full bricks. Package hosttest has similar tests in memory.
func TestHostProfiles(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "1MiB", "--scale", "2",
		"--set", `brick.journal="256MiB"`, "--set", `brick.capacity="512MiB"`)
	d.awaitHealthy()
	hosts := d.profiledHosts(16 << 20)
	set := func(h profiledHost, bandwidth string) func() {
		return func() {
			if o := d.petal("disk", "set", h.disk, "--bandwidth", bandwidth); o.status != 0 {
				t.Errorf("status %d\n%s", o.status, o.stderr)
			}
		}
	}
	together(t, "bandwidth limit", hosts, func(h profiledHost) error { return h.copyWith(set(h, "2MiB"), set(h, "0")) })
	if hosts[0].Seen[scsi.CodeCopyUnderrun] == 0 {
		t.Error("the limit has not cut short any command of Windows")
	}
	for _, fault := range []struct {
		begin, end string
		node       int
	}{{"pause", "resume", 3}, {"kill", "start", 2}} {
		var written sync.WaitGroup
		written.Add(len(hosts))
		begin := sync.OnceFunc(func() { d.play(fault.begin, fault.node) })
		together(t, fault.begin, hosts, func(h profiledHost) error {
			return h.copyWith(func() { written.Done(); written.Wait(); begin() }, func() {})
		})
		d.play(fault.end, fault.node)
		d.awaitHealthy()
	}

	for _, h := range hosts {
		d.well("disk", "resize", h.disk, "1GiB")
	}
	together(t, "full bricks", hosts, func(h profiledHost) error {
		err := h.Rescan(t.Context())
		for to := 2 * h.half; err == nil; to += h.half {
			err = h.Copy(t.Context(), 0, to, h.half)
		}
		if !errors.Is(err, hosttest.ErrNoSpace) {
			return err
		}
		return nil
	})
	together(t, "discard", hosts, func(h profiledHost) error { return h.Discard(t.Context(), 2*h.half, h.Size-2*h.half) })
	for _, h := range hosts {
		t.Logf("%s: %d MiB offloaded; sense codes: %v", h.disk, h.Offloaded>>20, h.Seen)
	}
}

// TestTokenWriteUnderALimit checks that a WRITE USING TOKEN that a limit delays beyond the copy timeout
// reports how many blocks it wrote. Windows would assume that GOOD means all of them.
func TestTokenWriteUnderALimit(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const size, blocks = 32 << 20, 32 << 20 / 512
	d := startDemo(t, t.TempDir(), "--nodes", "1", "--size", "64MiB") // long leases would lengthen the copy timeout
	o, data, got := offloader{d.disk(1), t}, make([]byte, size), make([]byte, size)
	rand.Read(data)
	retryTimeouts(t, func() error { return o.Write(t.Context(), 0, data) })
	var made scsi.TokenInfo
	retryTimeouts(t, func() (err error) {
		made, err = o.populate(1, scsi.BlockRange{Blocks: blocks})
		return err
	})
	d.well("disk", "set", "demo", "--bandwidth", "10MiB")
	_, err := o.writeToken(2, made.Token, scsi.BlockRange{LBA: blocks, Blocks: blocks})
	answer, ok := errors.AsType[*initiator.StatusError](err)
	if !ok || answer.Sense.Key != scsi.KeyCopyAborted || answer.Sense.Code != scsi.CodeCopyUnderrun || answer.Sense.Info >= blocks {
		t.Fatalf("the command has ended with the error %v, want COPY ABORTED 0D/04", err)
	}
	d.well("disk", "set", "demo", "--bandwidth", "0")
	retryTimeouts(t, func() error { return o.Read(t.Context(), blocks, got) })
	if n := answer.Sense.Info * 512; !bytes.Equal(got[:n], data[:n]) {
		t.Errorf("the %d bytes that the command has counted are not all written", n)
	}
}
