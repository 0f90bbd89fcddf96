package integration

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/target/initiator"
	"petal/target/scsi"
	"petal/tools/testenv"
)

// TestOffload checks offloaded copies between disks that have separate targets.
func TestOffload(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB", "--scale", "3") // libiscsi would not survive an expired lease
	d.well("disk", "create", "copy", "--open", "--size", "64MiB")
	d.awaitHealthy()
	t.Run("qemu-img", func(t *testing.T) { offloadQEMU(t, d) })
	t.Run("nodes", func(t *testing.T) { offloadAcrossNodes(t, d) })
	t.Run("kernel", func(t *testing.T) { offloadKernel(t, d) })
	t.Run("map", func(t *testing.T) { offloadByMap(t, d) })
	t.Run("CHAP", func(t *testing.T) { offloadCHAP(t, d) })
}

// offloadQEMU reads QEMU's trace, because QEMU silently copies by itself if EXTENDED COPY fails.
func offloadQEMU(t *testing.T, d *demo) {
	testenv.Need(t, testenv.QEMU)
	image, from, to := filepath.Join(t.TempDir(), "image"), d.urlAt(1), "iscsi://"+d.portal(1)+"/iqn.2026-11.petal:copy/0"
	makeImage(t, image, 64<<20)
	awaitLogin(t, to)
	must(t, runLimit, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", image, from)
	o := run(t, runLimit, "qemu-img", "--trace", "iscsi_xcopy", "convert", "-C", "-n", "-f", "raw", "-O", "raw", from, to)
	copied := 0
	for line := range strings.Lines(o.stderr) {
		var n int
		if _, rest, ok := strings.Cut(line, " bytes "); ok {
			if _, err := fmt.Sscanf(rest, "%d ret 0", &n); err == nil {
				copied += n
			}
		}
	}
	if o.status != 0 || copied != 32<<20 {
		t.Errorf("status %d, and %d bytes went by EXTENDED COPY, not all 32 MiB of data:\n%s", o.status, copied, o.stderr)
	}
	must(t, runLimit, "qemu-img", "compare", "-f", "raw", "-F", "raw", image, to)
}

// offloader sends copy commands to a disk.
type offloader struct {
	*initiator.Disk
	t testing.TB
}

func (o offloader) send(action uint8, id uint32, list []byte) error {
	_, err := o.Command(o.t.Context(), initiator.CopyOut(action, id, len(list)), list, nil)
	return err
}

// byToken sends a token command and asks for its result.
func (o offloader) byToken(action uint8, id uint32, list []byte) (scsi.TokenInfo, error) {
	data := make([]byte, 1024)
	err := o.send(action, id, list)
	if err == nil {
		_, err = o.Command(o.t.Context(), initiator.TokenInfo(id, len(data)), nil, data)
	}
	info, _ := scsi.ParseTokenInfo(data)
	return info, err
}

func (o offloader) populate(id uint32, r scsi.BlockRange) (scsi.TokenInfo, error) {
	return o.byToken(scsi.SAPopulateToken, id, scsi.PopulateToken{Timeout: 3600, Ranges: []scsi.BlockRange{r}}.Append(nil))
}

func (o offloader) writeToken(id uint32, token *scsi.Token, r scsi.BlockRange) (scsi.TokenInfo, error) {
	return o.byToken(scsi.SAWriteUsingToken, id, scsi.WriteUsingToken{Token: *token, Ranges: []scsi.BlockRange{r}}.Append(nil))
}

// device returns the name by which EXTENDED COPY knows the disk: the first one of VPD page 83h.
func (o offloader) device() scsi.CopyDevice {
	page := make([]byte, 255)
	retryTimeouts(o.t, func() error {
		_, err := o.Command(o.t.Context(), initiator.InquiryVPD(scsi.VPDIdentification, 255), nil, page)
		return err
	})
	return scsi.CopyDevice{NAA: [16]byte(page[8:])}
}

func (o offloader) xcopy(from, to scsi.CopyDevice, fromLBA, toLBA uint64, blocks uint16) error {
	return o.send(scsi.SAExtendedCopy, 0, scsi.CopyList{Devices: []scsi.CopyDevice{from, to},
		Segments: []scsi.CopySegment{{To: 1, FromLBA: fromLBA, ToLBA: toLBA, Blocks: blocks}}}.Append(nil))
}

func wantCode(t *testing.T, what string, err error, code scsi.Code) {
	t.Helper()
	if e, ok := errors.AsType[*initiator.StatusError](err); !ok || e.Sense.Code != code {
		t.Errorf("%s: %v, want %v", what, err, code)
	}
}

// offloadAcrossNodes creates a token on one node, uses it on a second, and changes its data through a third.
func offloadAcrossNodes(t *testing.T, d *demo) {
	const lba = 7
	from, to, data := offloader{d.disk(2), t}, offloader{d.diskNamed(3, "copy"), t}, make([]byte, 1<<20)
	rand.Read(data)
	retryTimeouts(t, func() error { return from.Write(t.Context(), lba, data) })
	var made scsi.TokenInfo
	retryTimeouts(t, func() (err error) {
		made, err = from.populate(1, scsi.BlockRange{LBA: lba, Blocks: 2048})
		return err
	})
	write := func() error {
		_, err := to.writeToken(1, made.Token, scsi.BlockRange{LBA: 1, Blocks: 2048})
		return err
	}
	wantCode(t, "without a session to the source at that node", write(), scsi.CodeTokenUnusable)
	d.disk(3)
	retryTimeouts(t, write)
	holds := func() {
		t.Helper()
		got := make([]byte, len(data))
		if retryTimeouts(t, func() error { return to.Read(t.Context(), 1, got) }); !bytes.Equal(got, data) {
			t.Error("the destination does not have the token's data")
		}
	}
	holds()
	third := d.disk(4)
	retryTimeouts(t, func() error { return third.Write(t.Context(), 1024, blockOf("changed")) })
	wantCode(t, "after a change of the source", write(), scsi.CodeTokenRevoked)
	holds()
}

// offloadByMap makes QEMU copy to another disk, and makes a token copy within that disk, without moving data.
// It then deletes the first disk by following the hint in the refusal.
func offloadByMap(t *testing.T, d *demo) {
	testenv.Need(t, testenv.QEMU)
	image := filepath.Join(t.TempDir(), "image")
	urlOf := func(node int, disk string) string {
		return "iscsi://" + d.portal(node) + "/iqn.2026-11.petal:" + disk + "/0"
	}
	data := make([]byte, 16<<20)
	rand.Read(data[:8<<20])
	if err := os.WriteFile(image, data[:8<<20], 0o600); err != nil {
		t.Fatal(err)
	}
	for _, disk := range []string{"template", "machine"} {
		d.well("disk", "create", disk, "--open", "--size", map[string]string{"template": "8MiB", "machine": "16MiB"}[disk])
		d.well("disk", "set", disk, "--offload", "map")
		awaitLogin(t, urlOf(1, disk))
	}
	must(t, runLimit, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", image, urlOf(1, "template"))
	source := d.awaitReferenced("template", 8<<20, func() { // on a busy machine a part may have been copied as data
		must(t, runLimit, "qemu-img", "convert", "-C", "-n", "-f", "raw", "-O", "raw", urlOf(1, "template"), urlOf(1, "machine"))
	})
	there := offloader{d.diskNamed(2, "machine"), t}
	d.awaitReferenced("machine", 8<<20, func() {
		retryTimeouts(t, func() error { return gaugedCopy{there, 16384}.byODX(1, 0, 16384) })
	})
	copy(data[8<<20:], data)
	holds := func() {
		t.Helper()
		got, third := make([]byte, len(data)), d.diskNamed(3, "machine")
		if retryTimeouts(t, func() error { return third.Read(t.Context(), 0, got) }); !bytes.Equal(got, data) {
			t.Error("the copies do not have the template's data")
		}
	}
	holds()
	d.refuses(1, 5, []string{"petal snapshot delete " + source}, "disk", "delete", "template", "--force", "--permanently")
	d.well("snapshot", "delete", source)
	eventually(t, healLimit, "the snapshot is gone", func() bool { return !strings.Contains(d.well("snapshot", "list"), source) })
	d.well("disk", "delete", "template", "--force", "--permanently")
	holds()
}

// awaitReferenced repeats a copy until the given number of bytes refer to one snapshot of a disk, and returns
// that snapshot.
func (d *demo) awaitReferenced(disk string, bytes uint64, again func()) (snapshot string) {
	d.t.Helper()
	eventually(d.t, healLimit, "copies refer to "+disk, func() bool {
		all, _ := d.client().Snapshots(d.t.Context(), disk)
		for _, x := range all {
			if snapshot = x.String(); x.Referenced >= bytes {
				return true
			}
		}
		again()
		return false
	})
	return snapshot
}

// tokenCommands are ODX commands for the first 8 MiB of a disk. sg_raw sends them, because ddpt 0.97
// puts its range descriptors one byte too early. ddptctl waits for their results and reads them.
const tokenCommands = `
bytes() { local i; for ((i = 0; i < ${#1}; i += 2)); do printf "\x${1:i:2}"; done; }
ended() { timeout 120 ddptctl --poll --list_id=7 /dev/$1 >/tmp/result 2>&1; cat /tmp/result; grep -q 'completed without errors' /tmp/result; }
# populate FLAGS: makes /tmp/token of the disk demo
populate() {
	bytes 001e${1}0000000e10000000000000001000000000000000000000400000000000 >/tmp/list &&
	sg_raw -s 32 -i /tmp/list /dev/demo 83 10 00 00 00 00 00 00 00 07 00 00 00 20 00 00 && ended demo &&
	sg_raw -r 550 -o /tmp/info /dev/demo 84 07 00 00 00 07 00 00 00 00 00 00 02 26 00 00 && tail -c 512 /tmp/info >/tmp/token
}
# write_token DISK FLAGS BLOCKS
write_token() {
	{ bytes 0226${2}; head -c 13 /dev/zero; cat /tmp/token; bytes 00000000000000100000000000000000${3}00000000; } >/tmp/list &&
	sg_raw -s 552 -i /tmp/list /dev/$1 83 11 00 00 00 00 00 00 00 07 00 00 02 28 00 00 && ended $1
}`

// offloadKernel copies with programs that never fall back to reads and writes.
func offloadKernel(t *testing.T, d *demo) {
	g := startGuest(t, needGuests(t), 1)
	d.well("disk", "create", "wide", "--open", "--size", "64MiB", "--block-size", "4096")
	g.must(t, tokenCommands)
	g.must(t, "portal="+d.portal(2)+`
		iscsiadm -m discovery -t sendtargets -p $portal && login demo $portal && login copy $portal && login wide $portal &&
		blkdiscard -f /dev/demo && head -c 3M /dev/urandom >/tmp/data && dd if=/tmp/data of=/dev/demo bs=1M seek=2 oflag=direct &&
		dd if=/dev/demo of=/tmp/data bs=1M count=8 iflag=direct && head -c 8M /dev/urandom >/tmp/old && head -c 8M /dev/zero >/tmp/zeros
		# gives FILE DISK COMMAND: the command replaces the first 8 MiB of the disk by the file's
		gives() {
			dd if=/tmp/old of=/dev/$2 bs=1M oflag=direct && "${@:3}" && dd if=/dev/$2 bs=1M count=8 iflag=direct | cmp - /tmp/$1
		}`)
	for _, script := range []string{
		"gives data copy sg_xcopy if=/dev/demo of=/dev/copy bs=512 count=16384 --on_dst",
		"gives data copy sg_xcopy if=/dev/demo of=/dev/copy bs=512 count=16384 --on_src id_usage=hold list_id=1",
		"sg_copy_results --params /dev/copy && sg_copy_results --status --list_id=1 /dev/demo | grep 'without errors'",
		"populate 00 && ddptctl --info --rtf=/tmp/token 2>&1 | grep -i 'change vulnerable'",
		"gives data copy write_token copy 00 00004000",
		`sg_get_lba_status --maxlen=56 --brief /dev/copy >/tmp/map && cat /tmp/map && grep -E '^0x0+ +0x1000 +1' /tmp/map && ` +
			`grep -E '^0x0+1000 +0x1800 +0' /tmp/map`, // holes stay
		"populate 01 && gives data wide write_token wide 01 00000800",
		"{ bytes ffff0001000001f8; head -c 504 /dev/zero; } >/tmp/token && gives zeros copy write_token copy 00 00004000",
		"sg_vpd --page=tpc /dev/demo | grep -i 'maximum token transfer size: 131072'",
	} {
		if status, out := g.run(t, script); status != 0 {
			t.Errorf("%s: status %d\n%s", script, status, out)
		}
	}
	g.must(t, "logout")
}

// offloadCHAP checks that a session to a target without CHAP gains no access to a target with CHAP, even if a
// host with the same name and address is logged in there.
func offloadCHAP(t *testing.T, d *demo) {
	login := func(disk, secret string) offloader {
		target, o := "iqn.2026-11.petal:"+disk, initiator.Options{Reconnect: healLimit}
		d.well("disk", "create", disk, "--open", "--size", "1MiB")
		if secret != "" {
			file := filepath.Join(t.TempDir(), "secret")
			if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
				t.Fatal(err)
			}
			d.well("target", "chap", target, "--user", "host", "--secret-file", file)
			o.User, o.Secret = "host", secret
		}
		var s *initiator.Session
		eventually(t, healLimit, "a login to "+target, func() bool {
			var err error
			s, err = initiator.Dial(t.Context(), initiator.URL{Host: d.portal(1), Target: target}, o)
			return err == nil
		})
		t.Cleanup(func() { s.Close() })
		return offloader{&initiator.Disk{Session: s, LUN: s.LUN()}, t}
	}
	guarded := login("guarded", "the-first-secret").device()
	for disk, secret := range map[string]string{"open": "", "other": "the-second-secret"} {
		o := login(disk, secret)
		wantCode(t, "from "+disk, o.xcopy(guarded, o.device(), 0, 0, 8), scsi.CodeCopyTargetNotReachable)
	}
	o := login("alike", "the-first-secret")
	retryTimeouts(t, func() error { return o.xcopy(guarded, o.device(), 0, 0, 8) })
}

var offloadMiB = flag.Int("offload-mib", 256, "how much TestOffloadFigures copies, a multiple of 64; the nodes need four times that")

// TestOffloadFigures logs how long each method takes to copy within a mirrored disk, with a full and with an
// empty source. It checks only that the copies are correct.
func TestOffloadFigures(t *testing.T) {
	testenv.Long(t)
	useShippedCollector(t)
	g, size := startGauged(t), uint64(*offloadMiB)<<20
	g.well("disk", "create", "large", "--open", "--size", fmt.Sprint(2*size, "B"))
	c := gaugedCopy{offloader{g.diskNamed(1, "large"), t}, size / 512}
	c.compareWays("holes", nil)
	c.each(2048, 16, func(_ uint32, lba uint64, buffer []byte) error {
		rand.Read(buffer)
		return c.Write(t.Context(), lba, buffer)
	})
	c.compareWays("data", func() { g.well("disk", "set", "large", "--offload", "map") })
}

// gaugedCopy copies the first half of a disk to the second.
type gaugedCopy struct {
	offloader
	half uint64 // blocks
}

// each calls do for every step of blocks in the first half, from several workers, and retries on timeouts.
// Each worker has a number and a 1 MiB buffer.
func (c gaugedCopy) each(step uint64, workers uint32, do func(worker uint32, lba uint64, buffer []byte) error) {
	var next atomic.Uint64
	var all sync.WaitGroup
	for worker := range workers {
		all.Go(func() {
			buffer := make([]byte, 1<<20)
			for lba := next.Add(step) - step; lba < c.half && !c.t.Failed(); {
				err := do(worker, lba, buffer)
				e, answered := errors.AsType[*initiator.StatusError](err)
				switch {
				case err == nil:
					lba = next.Add(step) - step
				case !answered || e.Status != scsi.StatusBusy && e.Sense != scsi.Sense{Key: scsi.KeyCopyAborted} && e.Sense.Code != scsi.CodeCopyUnderrun:
					c.t.Error(err)
				}
			}
		})
	}
	all.Wait()
}

// way is a copy method and its step size in blocks.
type way struct {
	name    string
	step    uint64
	workers uint32
	do      func(worker uint32, lba uint64, buffer []byte) error
}

// compareWays copies through the host and by data. If allowMap is not nil, it calls that and copies by map, too.
func (c gaugedCopy) compareWays(source string, allowMap func()) {
	ctx, self := c.t.Context(), c.device()
	byXCOPY := func(name string, blocks uint16) way {
		return way{name, uint64(blocks), 8, func(_ uint32, lba uint64, _ []byte) error { return c.xcopy(self, self, lba, c.half+lba, blocks) }}
	}
	byODX := func(name string) way {
		return way{name, 131072, 2, func(worker uint32, lba uint64, _ []byte) error { return c.byODX(worker, lba, lba+131072) }}
	}
	host := c.measure(source, 0, way{"through the host", 2048, 16, func(_ uint32, lba uint64, buffer []byte) error {
		if err := c.Read(ctx, lba, buffer); err != nil {
			return err
		}
		return c.Write(ctx, c.half+lba, buffer)
	}})
	c.measure(source, host, byXCOPY("by EXTENDED COPY", 8192))
	c.measure(source, host, byODX("by ODX"))
	if allowMap == nil {
		return
	}
	allowMap()
	c.measure(source, host, byXCOPY("by map, in EXTENDED COPYs of 4 MiB", 8192))
	c.measure(source, host, byXCOPY("by map, in EXTENDED COPYs of 16 MiB", 32768))
	c.measure(source, host, way{"by map, in EXTENDED COPYs of 4 segments of 16 MiB", 131072, 2, func(_ uint32, lba uint64, _ []byte) error {
		list := scsi.CopyList{Devices: []scsi.CopyDevice{self}}
		for at := lba; at < lba+131072; at += 32768 {
			list.Segments = append(list.Segments, scsi.CopySegment{FromLBA: at, ToLBA: c.half + at, Blocks: 32768})
		}
		return c.send(scsi.SAExtendedCopy, 0, list.Append(nil))
	}})
	c.measure(source, host, byODX("by map with ODX"))
}

// measure unmaps the second half, copies to it, and compares. host is how long that took through the host, if known.
func (c gaugedCopy) measure(source string, host time.Duration, w way) time.Duration {
	ctx := c.t.Context()
	c.each(131072, 4, func(_ uint32, lba uint64, _ []byte) error {
		return c.Unmap(ctx, initiator.Extent{LBA: c.half + lba, Blocks: 131072})
	})
	start := time.Now()
	c.each(w.step, w.workers, w.do)
	took := time.Since(start)
	c.each(1024, 4, func(_ uint32, lba uint64, buffer []byte) error {
		a, b := buffer[:512<<10], buffer[512<<10:]
		err := errors.Join(c.Read(ctx, lba, a), c.Read(ctx, c.half+lba, b))
		if err == nil && !bytes.Equal(a, b) {
			return fmt.Errorf("the copy %s differs near block %d", w.name, lba)
		}
		return err
	})
	c.t.Logf("%d MiB of %s %s: %v, %.0f MiB/s, %.1f times the speed through the host; reading both halves: %v", c.half>>11, source, w.name,
		took.Round(time.Millisecond), float64(c.half>>11)/took.Seconds(), cmp.Or(host, took).Seconds()/took.Seconds(),
		(time.Since(start) - took).Round(time.Millisecond))
	return took
}

// byODX copies blocks as Windows does: it continues from where a short command ended.
func (c gaugedCopy) byODX(id uint32, lba, end uint64) error {
	for lba < end {
		info, err := c.populate(id, scsi.BlockRange{LBA: lba, Blocks: uint32(end - lba)})
		if err == nil {
			info, err = c.writeToken(id, info.Token, scsi.BlockRange{LBA: c.half + lba, Blocks: uint32(info.Blocks)})
		}
		if e, ok := errors.AsType[*initiator.StatusError](err); ok && e.Sense.Code == scsi.CodeCopyUnderrun {
			info.Blocks, err = e.Sense.Info, nil
		}
		if err != nil {
			return err
		}
		lba += info.Blocks
	}
	return nil
}
