package lun

import (
	"bytes"
	"testing"

	"petal/target/scsi"
)

// TestMasks checks that a masked LUN does not exist for other initiators, and that a change is reported only
// to initiators whose LUNs it affects.
func TestMasks(t *testing.T) {
	const one, two = "iqn.2026-11.example:host1", "iqn.2026-11.example:host2"
	r, ready := newRig(t, 512), cdb("00 00 00 00 00 00")
	aborted := 0
	other := r.quiet(r.device.Attach(NexusConfig{Initiator: two, TargetPort: 1, AbortAll: func(lun uint64, _ bool, done func()) {
		if lun == scsi.EncodeLUN(0) {
			aborted++
		}
		done()
	}}))
	want := func(n *Nexus, lun uint16, code scsi.Code) {
		t.Helper()
		if got := r.expect(n, lun, ready, nil, 0); got.sense.Code != code {
			t.Fatalf("%v at LUN %d: %v, want %v", n.ID(), lun, got.sense.Code, code)
		}
	}
	sees := func(n *Nexus, luns ...uint16) {
		t.Helper()
		if got := r.good(n, cdb("a0 00 00 00 00 00 00 00 01 00 00 00"), nil); !bytes.Equal(got, scsi.AppendReportLUNs(nil, luns)) {
			t.Fatalf("%v sees % x, want %v", n.ID(), got, luns)
		}
	}
	r.device.SetMasks(Masks{1: {two}})
	r.device.SetUnit(1, newRig(t, 512).unit)
	want(r.nexus, 0, 0)
	want(r.nexus, 1, scsi.CodeLUNotSupported)
	want(other, 0, scsi.CodeReportedLUNsChanged)
	sees(r.nexus, 0)
	sees(other, 0, 1)

	r.device.SetMasks(Masks{0: {one}, 1: {two}})
	if aborted != 1 {
		t.Errorf("the tasks at the lost LUN were aborted %d times", aborted)
	}
	want(r.nexus, 0, 0)
	want(other, 0, scsi.CodeLUNotSupported)
	want(other, 1, scsi.CodeReportedLUNsChanged)
	sees(other, 1)
	sees(r.attach(two, 9), 1)
	if got := r.good(other, cdb("12 00 00 00 24 00"), nil); got[0] != scsi.PeripheralVacant {
		t.Errorf("INQUIRY of a hidden LUN 0: %#x", got[0])
	}

	if got := r.manage(other, TargetColdReset); got != AuthorizationFailed {
		t.Errorf("a cold reset by a host that does not see all LUNs: %d", got)
	}
	want(other, 1, 0)
	if got := r.manage(other, TargetWarmReset); got != FunctionComplete {
		t.Fatal(got)
	}
	want(other, 1, scsi.CodeBusReset)
	want(r.nexus, 0, 0)

	r.device.SetMasks(Masks{0: nil})
	want(r.nexus, 1, scsi.CodeReportedLUNsChanged)
	sees(r.nexus, 1)
}
