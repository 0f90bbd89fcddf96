package hosttest

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/target"
	"petal/target/initiator"
	"petal/target/lun"
	"petal/target/scsi"
	"petal/tools/testenv"
)

const (
	mib        = 1 << 20
	diskSize   = 48 * mib
	targetName = "iqn.2026-11.petal:test"
)

// rig is a host that is logged in to a disk in memory.
type rig struct {
	*Host
	t      *testing.T
	disk   *lun.MemoryDisk
	unit   *lun.Unit
	device *lun.Device
	server *target.Server
	pacer  pacer
}

// copyWindow is the time after which the target ends a copy.
const copyWindow = 300 * time.Millisecond

// pacer is a bandwidth limit. It holds all answers until a time, in Unix nanoseconds.
type pacer struct{ until atomic.Int64 }

func (*pacer) Begin(int) {}
func (*pacer) End(int)   {}
func (*pacer) Aborted()  {}

func (p *pacer) Hold(_ int, _ *atomic.Bool, answer func()) {
	time.AfterFunc(time.Until(time.Unix(0, p.until.Load())), answer)
}

// eachHost runs a test for each profile.
func eachHost(t *testing.T, test func(*rig)) {
	for _, p := range Profiles {
		t.Run(p.Name, func(t *testing.T) {
			t.Parallel()
			r := &rig{t: t, disk: lun.NewMemoryDisk(diskSize, 512), device: lun.NewDevice(targetName), server: target.New(target.Config{})}
			t.Cleanup(r.server.Close)
			var err error
			r.unit, err = lun.NewUnit(lun.UnitConfig{Disk: r.disk, Reservations: lun.NewMemoryReservations(), UUID: [16]byte{1},
				Space: r.disk.Space, Pacer: &r.pacer, Copier: lun.NewCopier(lun.CopierConfig{Window: copyWindow})})
			r.must(err)
			r.device.SetUnit(0, r.unit)
			r.must(r.server.SetTarget(targetName, target.Target{Device: r.device}))
			at, err := r.server.Listen(target.Portal{Listen: "127.0.0.1:0", TPGT: 1})
			r.must(err)
			s, err := initiator.Dial(t.Context(), initiator.URL{Host: at.String(), Target: targetName}, initiator.Options{Reconnect: time.Minute})
			r.must(err)
			t.Cleanup(s.Close)
			r.Host, err = Open(t.Context(), p, s)
			r.must(err)
			test(r)
		})
	}
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) fails(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("error %v, want %v", err, want)
	}
}

func random(n int) []byte {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(n >> 12)}).Read(p)
	return p
}

func (r *rig) write(off uint64, p []byte) error {
	_, err := r.WriteAt(r.t.Context(), p, off)
	return err
}

func (r *rig) holds(off uint64, want []byte) {
	r.t.Helper()
	got := make([]byte, len(want))
	_, err := r.ReadAt(r.t.Context(), got, off)
	if r.must(err); !bytes.Equal(got, want) {
		r.t.Fatalf("the %d bytes at %d are not what the host believes", len(want), off)
	}
}

// TestLimits checks the hosts' reactions when the target runs out of time during a copy or while zeroing.
func TestLimits(t *testing.T) {
	eachHost(t, func(r *rig) {
		data := random(12 * mib)
		r.must(r.write(0, data))
		r.disk.SetFail(func(op string, _ uint64, _ int) error {
			if op == "write" || op == "zero" { // the first one uses up the limit
				r.pacer.until.CompareAndSwap(0, time.Now().Add(copyWindow).UnixNano())
			}
			return nil
		})
		r.must(r.Copy(r.t.Context(), 0, 24*mib, 12*mib))
		r.holds(24*mib, data)
		r.pacer.until.Store(0)
		r.must(r.Zero(r.t.Context(), 24*mib, 12*mib))
		r.holds(24*mib, make([]byte, 12*mib))
		if r.profile == Windows && r.Seen[scsi.CodeCopyUnderrun] == 0 {
			r.t.Error("no command has ended early")
		}
	})
}

// stayFull reports a full pool for a minute, so that even a new session is told.
func (r *rig) stayFull() {
	for range 60 {
		r.unit.WatchSpace(99)
	}
}

func TestFullDisk(t *testing.T) {
	eachHost(t, func(r *rig) {
		data := random(4 * mib)
		r.must(r.write(0, data))
		r.disk.SetSpace(6 * mib)
		r.stayFull()
		r.fails(r.write(8*mib, data), ErrNoSpace)
		r.fails(r.Copy(r.t.Context(), 0, 16*mib, 4*mib), ErrNoSpace)
		r.must(r.write(0, data))
		r.must(r.Discard(r.t.Context(), 2*mib, diskSize-2*mib))
		r.must(r.Copy(r.t.Context(), 0, 16*mib, 2*mib))
		r.holds(16*mib, data[:2*mib])
		if r.Seen[scsi.CodeSoftThreshold] != 1 {
			r.t.Errorf("the host was warned %d times", r.Seen[scsi.CodeSoftThreshold])
		}
	})
}

// TestManyChangesAtOnce checks that with five unit attentions pending, no command fails and the host receives
// all five.
func TestManyChangesAtOnce(t *testing.T) {
	eachHost(t, func(r *rig) {
		r.disk.SetSize(2 * diskSize)
		r.unit.CapacityChanged()
		r.unit.ModeChanged()
		r.stayFull()
		r.device.RemoveUnit(1)
		r.device.SetPorts(&lun.Ports{Local: 1, Groups: []lun.Group{{ID: 1, Ports: []uint16{1}}, {ID: 2, Down: true}}})
		for range 5 {
			r.must(r.write(0, random(4096)))
		}
		for _, code := range []scsi.Code{scsi.CodeCapacityChanged, scsi.CodeModeParametersChanged, scsi.CodeSoftThreshold,
			scsi.CodeReportedLUNsChanged, scsi.CodeALUAStateChanged} {
			if r.Seen[code] != 1 {
				r.t.Errorf("the host got %v %d times", code, r.Seen[code])
			}
		}
		if r.profile != Windows {
			r.must(r.Rescan(r.t.Context()))
		}
		r.must(r.write(r.Size-4096, random(4096)))
		r.holds(2*diskSize-4096, random(4096))
	})
}

// badBlock is the error of a block that no node can read.
type badBlock uint64

func (badBlock) Error() string               { return "bad block" }
func (b badBlock) BadRange() (off, n uint64) { return uint64(b), 512 }

// TestBadBlock checks that a write to part of a lost 4 KiB block fails entirely, like a read of it.
func TestBadBlock(t *testing.T) {
	testenv.PastLoss(t)
	eachHost(t, func(r *rig) {
		r.disk.SetFail(func(op string, _ uint64, _ int) error {
			if op == "reserve" {
				return nil
			}
			return badBlock(8192)
		})
		written, err := r.WriteAt(r.t.Context(), random(8192+512), 0)
		r.fails(err, ErrIO)
		read, err := r.ReadAt(r.t.Context(), make([]byte, 8192+512), 0)
		r.fails(err, ErrIO)
		if written != 0 || read != 0 {
			r.t.Errorf("the host believes that %d bytes were written and %d read", written, read)
		}
	})
}

// TestSlabs checks that a slab with data is never reported as empty, wherever in it the data is.
func TestSlabs(t *testing.T) {
	testenv.PastLoss(t)
	eachHost(t, func(r *rig) {
		const slab = 64 << 10
		for _, off := range []uint64{slab - 4096, 2 * slab, 5*slab + 8192} {
			r.must(r.write(off, random(4096)))
		}
		length, mapped, err := r.Slabs(r.t.Context(), 7*slab)
		if r.must(err); length != slab || !slices.Equal(mapped, []bool{true, false, true, false, false, true, false}) {
			r.t.Errorf("slabs of %d bytes: %v", length, mapped)
		}
	})
}

// TestConnectionEndsDuringACopy checks that the host can repeat the command in a new session that has no
// record of the copy.
func TestConnectionEndsDuringACopy(t *testing.T) {
	eachHost(t, func(r *rig) {
		data := random(4 * mib)
		r.must(r.write(0, data))
		var cut atomic.Bool
		r.disk.SetFail(func(op string, _ uint64, _ int) error {
			if op == "write" && !cut.Swap(true) {
				return errors.New("this node cannot reach the data")
			}
			return nil
		})
		r.must(r.Copy(r.t.Context(), 0, 8*mib, 4*mib))
		r.holds(8*mib, data)
		if r.Seen[scsi.CodeNexusLoss] == 0 {
			r.t.Error("the connection has not ended")
		}
	})
}

func TestReadOnlyAndDeletedDisk(t *testing.T) {
	eachHost(t, func(r *rig) {
		r.disk.SetReadOnly(true)
		r.fails(r.write(0, random(4096)), ErrIO)
		r.fails(r.Copy(r.t.Context(), 0, mib, mib), ErrIO)
		r.fails(r.Zero(r.t.Context(), 0, mib), ErrIO)
		r.must(r.Flush(r.t.Context()))
		r.device.RemoveUnit(0)
		r.fails(r.Flush(r.t.Context()), map[*Profile]error{Windows: ErrLost, Linux: ErrIO, ESXi: ErrLost}[r.profile])
	})
}

// TestWindowsSetsTheCachePage checks that the target accepts the caching page with a zero-capacity block
// descriptor, as the Windows disk driver sends it.
func TestWindowsSetsTheCachePage(t *testing.T) {
	eachHost(t, func(r *rig) {
		sensed, err := r.send(r.t.Context(), modeSense(0x08, 0))
		r.must(err)
		list := append([]byte{0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 2, 0}, sensed.In[12:sensed.InLen]...)
		_, err = r.send(r.t.Context(), request{cdb: initiator.ModeSelect6(uint8(len(list))), out: list})
		r.must(err)
	})
}
