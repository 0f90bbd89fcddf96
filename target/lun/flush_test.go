package lun

import (
	"errors"
	"slices"
	"testing"

	"petal/target/scsi"
	"petal/tools/testenv"
)

type busyFlush struct{ error }

func (busyFlush) Busy() bool { return true }

// TestImpliedFlushes checks which commands flush the write cache, that they do so after their reads, that they fail
// with the flush, and that they do not flush a write-through disk.
func TestImpliedFlushes(t *testing.T) {
	testenv.PastLoss(t)
	const fua, bytchk = 0x08, 0x02
	other := fill(4096, 1)
	for _, x := range []struct {
		name    string
		cdb     []byte
		out     []byte
		flushes bool
	}{
		{"READ", cdb16(scsi.OpRead16, 0, 0, 1), nil, false},
		{"READ(16) with FUA", cdb16(scsi.OpRead16, fua, 0, 1), nil, true},
		{"READ(10) with FUA", cdb("28 08 00000000 00 0001 00"), nil, true},
		{"READ(6) of an LBA with the bit of FUA", cdb("08 00 00 08 01 00"), nil, false},
		{"VERIFY", cdb16(scsi.OpVerify16, 0, 0, 1), nil, true},
		{"VERIFY that finds a difference", cdb16(scsi.OpVerify16, bytchk, 0, 1), other, true},
		{"COMPARE AND WRITE that finds a difference", cdb16(scsi.OpCompareAndWrite, 0, 0, 1), slices.Concat(other, other), false},
		{"the same with FUA", cdb16(scsi.OpCompareAndWrite, fua, 0, 1), slices.Concat(other, other), true},
		{"stop", cdb("1b 00 00 00 00 00"), nil, true},
		{"stop with IMMED", cdb("1b 01 00 00 00 00"), nil, true},
		{"stop with NO_FLUSH", cdb("1b 00 00 00 04 00"), nil, false},
		{"start", cdb("1b 00 00 00 01 00"), nil, false},
	} {
		t.Run(x.name, func(t *testing.T) {
			r := newRig(t, 4096)
			want := r.do(r.nexus, x.cdb, x.out)
			if r.disk.Flushes() != 0 {
				t.Error("it flushed a write-through disk")
			}
			r.disk.SetWriteCache(true)
			var ops []string
			var fail error
			r.disk.SetFail(func(op string, _ uint64, _ int) error {
				if ops = append(ops, op); op == "flush" {
					return fail
				}
				return nil
			})
			if got := r.do(r.nexus, x.cdb, x.out); got.status != want.status || got.sense != want.sense || !slices.Equal(got.data, want.data) {
				t.Errorf("with the cache: %v %v, without: %v %v", got.status, got.sense, want.status, want.sense)
			}
			if at := slices.Index(ops, "flush"); (at >= 0) != x.flushes || x.flushes && at != len(ops)-1 {
				t.Errorf("the disk received %q", ops)
			}
			fail = busyFlush{errors.New("no answer")}
			if got := r.do(r.nexus, x.cdb, x.out); x.flushes && (got.status != scsi.StatusBusy || len(got.data) > 0) {
				t.Errorf("after a failed flush: %v with %d bytes", got.status, len(got.data))
			}
		})
	}
}

// TestHostCannotClearWCE checks that MODE SELECT refuses to turn the cache off. A host that succeeded would stop flushing.
func TestHostCannotClearWCE(t *testing.T) {
	r := newRig(t, 4096)
	r.disk.SetWriteCache(true)
	list := r.good(r.nexus, cdb("1a 08 08 00 ff 00"), nil)
	list[0], list[2] = 0, 0
	selectIt := []byte{0x15, 0x10, 0, 0, byte(len(list)), 0}
	r.good(r.nexus, selectIt, list)
	list[4+2] &^= 0x04
	r.check(r.nexus, selectIt, list, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams)
}
