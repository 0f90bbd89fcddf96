package lun

import (
	"context"
	"testing"
	"testing/synctest"

	"petal/target/scsi"
	"petal/tools/testenv"
)

var selectControl = cdb("15 10 00 00 10 00")

// begin begins a command, supplies its data, and returns a function that runs it.
func (r *rig) begin(cdb, out []byte) (run func() result) {
	r.t.Helper()
	ended := make(chan struct{})
	c := &Command{CDB: cdb, Expected: len(out), Done: func(*Command) { close(ended) }}
	if r.nexus.Begin(c) != Wait {
		r.t.Fatalf("% x is decided: %v", cdb, scsi.Status(c.Status))
	}
	c.OutGot = copy(c.Out[0], out)
	return func() result {
		r.nexus.Run(c)
		<-ended
		defer r.nexus.Finish(c)
		sense, _ := scsi.ParseSense(c.Sense)
		return result{status: scsi.Status(c.Status), sense: sense}
	}
}

// TestNoWriteAfterProtection checks that a write that is waiting for its data does not take effect after SWP
// is set.
func TestNoWriteAfterProtection(t *testing.T) {
	testenv.PastLoss(t)
	for op, out := range map[scsi.Opcode][]byte{scsi.OpWrite16: fill(512, 1), scsi.OpWriteVerify16: fill(512, 1), scsi.OpWriteSame16: fill(512, 1),
		scsi.OpOrWrite16: fill(512, 1), scsi.OpCompareAndWrite: append(make([]byte, 512), fill(512, 1)...)} {
		ns := newNodes(t, 2)
		a, b := ns.rigs[0], ns.rigs[1]
		run := b.begin(cdb16(op, 0, 0, 1), out)
		a.good(a.nexus, selectControl, control(false, true))
		if got := run(); got.sense.Code != scsi.CodeWriteProtected || b.disk.Mapped() != 0 || b.disk.Outstanding() != 0 {
			t.Errorf("%v: %v, %v, %d bytes mapped", op, got.status, got.sense.Code, b.disk.Mapped())
		}
	}
}

// pausingDisk calls between before it completes a write.
type pausingDisk struct {
	Disk
	between func()
}

func (d pausingDisk) Write(loan any, fua bool, done func(error)) {
	d.Disk.Write(loan, fua, func(err error) { go func() { d.between(); done(err) }() })
}

// TestProtectionBetweenSteps checks that SWP stops a command before its next write, but not before a read.
func TestProtectionBetweenSteps(t *testing.T) {
	testenv.PastLoss(t)
	for _, c := range []struct {
		cdb    []byte
		want   scsi.Code
		mapped int
	}{
		{cdb16(scsi.OpWriteSame16, 0, 0, 2*pieceMax/512), scsi.CodeWriteProtected, pieceMax},
		{cdb16(scsi.OpWriteVerify16, 0, 0, 1), scsi.CodeNone, physical},
	} {
		ns := newNodes(t, 2)
		a, b := ns.rigs[0], ns.rigs[1]
		b.unit.changes = unclaimed{pausingDisk{b.disk, func() { a.do(a.nexus, selectControl, control(false, true)) }}}
		if got := b.do(b.nexus, c.cdb, fill(512, 1)); got.sense.Code != c.want || int(b.disk.Mapped()) != c.mapped {
			t.Errorf("%v: %v, %d bytes mapped", scsi.Opcode(c.cdb[0]), got.sense.Code, b.disk.Mapped())
		}
	}
}

// racingStore lets something else happen before its first Store.
type racingStore struct {
	Reservations
	first func()
}

func (s *racingStore) Store(ctx context.Context, value []byte, version uint64, revokes bool) error {
	if f := s.first; f != nil {
		s.first = nil
		f()
	}
	return s.Reservations.Store(ctx, value, version, revokes)
}

// TestNoModeSelectAfterFencing checks that a host that has been fenced cannot make the disk read-only
// afterwards.
func TestNoModeSelectAfterFencing(t *testing.T) {
	ns := newNodes(t, 2)
	a, b := ns.rigs[0], ns.rigs[1]
	b.unit.reservations.store = &racingStore{ns.views[1], func() { a.do(a.nexus, reserve6, nil) }}
	b.conflict(b.nexus, selectControl, control(false, true))
	a.good(a.nexus, writeOne, make([]byte, 512))
}

// switchingDisk has a write cache that can be turned on.
type switchingDisk struct {
	Disk
	cache bool
}

func (d *switchingDisk) WriteCache() bool { return d.cache }

// TestModeSelectWhileCacheChanges checks that an accepted parameter list is applied even if WCE changes
// meanwhile.
func TestModeSelectWhileCacheChanges(t *testing.T) {
	ns := newNodes(t, 2)
	a, b := ns.rigs[0], ns.rigs[1]
	disk := &switchingDisk{Disk: b.disk}
	b.unit.disk = disk
	b.unit.reservations.store = &racingStore{ns.views[1], func() { disk.cache = true; a.persistentOut(a.nexus, register(1)) }}
	list, _ := scsi.AppendModePages(control(false, true), scsi.ModeCaching, 0, scsi.PageCurrent, scsi.ModeValues{})
	b.good(b.nexus, []byte{0x15, 0x10, 0, 0, byte(len(list)), 0}, list)
	b.check(b.nexus, writeOne, make([]byte, 512), scsi.KeyDataProtect, scsi.CodeWriteProtected)
}

// TestReserveDuringReset checks that a host that reserves the unit right after a reset's unit attention gets
// another one when the reset removes that reservation.
func TestReserveDuringReset(t *testing.T) {
	for f, code := range map[Function]scsi.Code{LogicalUnitReset: scsi.CodeBusDeviceReset, TargetWarmReset: scsi.CodeBusReset} {
		synctest.Test(t, func(t *testing.T) {
			ns := newNodes(t, 2)
			a, b := ns.rigs[0], ns.rigs[1]
			ns.views[1].late = true
			a.unit.cfg.Reset = func(hard bool, done func(error)) {
				b.unit.ResetElsewhere(hard)
				b.check(b.nexus, testUnitReady, nil, scsi.KeyUnitAttention, code)
				b.good(b.nexus, reserve6, nil)
				done(nil)
			}
			a.manage(a.nexus, f)
			b.check(b.nexus, testUnitReady, nil, scsi.KeyUnitAttention, code)
		})
	}
}
