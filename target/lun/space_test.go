package lun

import (
	"bytes"
	"encoding/binary"
	"testing"

	"petal/target/scsi"
)

var senseThresholds = cdb("1a 08 1c 02 ff 00")

// selectThresholds sets a threshold as an initiator does: it reads the page and writes it back.
func (r *rig) selectThresholds(k scsi.ThresholdKind, enabled bool, count uint32) result {
	page := r.good(r.nexus, senseThresholds, nil)[4:]
	if page[k.Offset()] &^= 0x80; enabled {
		page[k.Offset()] |= 0x80
	}
	binary.BigEndian.PutUint32(page[k.Offset()+4:], count)
	return r.do(r.nexus, cdb("15 10 00 00 34 00"), append(make([]byte, 4), page...))
}

// wantThreshold checks the INFORMATION field of the only unit attention. 0 means that there is none.
func (r *rig) wantThreshold(n *Nexus, offset uint64) {
	r.t.Helper()
	if offset != 0 {
		if s := r.check(n, testUnitReady, nil, scsi.KeyUnitAttention, scsi.CodeSoftThreshold); !s.HasInfo || s.Info != offset {
			r.t.Errorf("INFORMATION is %d (%v), want %d", s.Info, s.HasInfo, offset)
		}
	}
	r.good(n, testUnitReady, nil)
}

// outlastGrace lets enough time pass for the nexuses to be told of thresholds.
func (r *rig) outlastGrace() {
	space := r.unit.cfg.Space
	r.unit.cfg.Space = nil
	for range thresholdGrace {
		r.unit.WatchSpace(0)
	}
	r.unit.cfg.Space = space
}

// TestShortSessionOnFullPool does what libvirt's pool iscsi-direct does at each refresh. It fails at any unit attention but
// 29/00. With many LUNs on a slow network, it reaches the last one long after its login.
func TestShortSessionOnFullPool(t *testing.T) {
	for _, seconds := range []int{0, 1, 100} {
		r := newRig(t, 512)
		n := r.device.Attach(NexusConfig{Initiator: "iqn.libvirt", TargetPort: 1, TPGT: 1})
		for range seconds {
			r.unit.WatchSpace(88)
		}
		r.check(n, testUnitReady, nil, scsi.KeyUnitAttention, scsi.CodePowerOnOrReset)
		for _, command := range [][]byte{testUnitReady, cdb("12 00 00 00 40 00"), cdb("9e 10 0000000000000000 00000020 00 00")} {
			r.unit.WatchSpace(88)
			r.good(n, command, nil)
		}
		for range thresholdGrace { // a host that stays is told
			r.unit.WatchSpace(88)
		}
		r.wantThreshold(n, 32)
	}
}

func TestThresholdPage(t *testing.T) {
	r := newRig(t, 512)
	const header = "5c 02 002c 00 0000000000000000000000"
	defaults := cdb(header + "01 02 0000 00000000  00 01 0000 00000000  88 03 0000 00000014  88 03 0000 00000005")
	for _, c := range []struct {
		cdb  string
		want []byte
	}{
		{"1a 08 1c 02 ff 00", defaults},
		{"1a 08 9c 02 ff 00", defaults},
		{"1a 08 5c 02 ff 00", cdb(header + "80 00 0000 ffffffff  80 00 0000 ffffffff  80 00 0000 00000000  80 00 0000 00000000")},
		{"1a 08 1c ff ff 00", append(cdb("1c 0a 08 000000000000000000"), defaults...)},
		{"1a 08 01 00 ff 00", cdb("01 0a c0 00000000 80 00000000")},
	} {
		if got := r.good(r.nexus, cdb(c.cdb), nil)[4:]; !bytes.Equal(got, c.want) {
			t.Errorf("%s: % x", c.cdb, got)
		}
	}
	r.check(r.nexus, cdb("1a 08 3f 02 ff 00"), nil, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInCDB)
	if res := r.selectThresholds(scsi.ThresholdWarning, true, 30); res.sense.Code != scsi.CodeInvalidFieldInParams || res.sense.Field.Byte != 4+32+7 {
		t.Errorf("a changed percentage: %v, %+v", res.status, res.sense)
	}
}

// TestPoolThresholds checks that each nexus is notified once at 80 % and once at 95 %.
func TestPoolThresholds(t *testing.T) {
	r := newRig(t, 512)
	r.outlastGrace()
	r.unit.cfg.Space = func(func(Space)) { t.Error("the default thresholds ask for the space") }
	for _, c := range []struct {
		full   int
		offset uint64
	}{{0, 0}, {80, 32}, {80, 0}, {95, 40}, {95, 0}, {80, 0}, {95, 40}, {0, 0}, {95, 40}} {
		r.unit.WatchSpace(c.full)
		r.wantThreshold(r.nexus, c.offset)
	}
	late := r.attach("iqn.late", 1)
	for range thresholdGrace {
		r.unit.WatchSpace(95)
	}
	r.wantThreshold(late, 40)
	r.wantThreshold(r.nexus, 0)

	r.unit.WatchSpace(0)
	r.selectThresholds(scsi.ThresholdWarning, false, 20)
	r.unit.WatchSpace(80)
	r.wantThreshold(r.nexus, 0)
	r.good(r.nexus, cdb("15 10 00 00 10 00"), cdb("00000000 01 0a c0 00000000 00 00000000")) // LBPERE 0
	r.unit.WatchSpace(95)
	r.wantThreshold(r.nexus, 0)
}

// TestThresholdsOfAHost checks that thresholds that are set through one node hold at the other,
// until the unit is reset.
func TestThresholdsOfAHost(t *testing.T) {
	ns := newNodes(t, 2)
	a, b := ns.rigs[0], ns.rigs[1]
	ns.views[1].late = true
	b.outlastGrace()
	a.selectThresholds(scsi.ThresholdUsed, true, 100)
	a.selectThresholds(scsi.ThresholdAvailable, true, 64)
	b.check(b.nexus, testUnitReady, nil, scsi.KeyUnitAttention, scsi.CodeModeParametersChanged)
	watch := func(usedMiB, availableMiB, offset uint64) {
		t.Helper()
		b.unit.cfg.Space = func(done func(Space)) { done(Space{Used: usedMiB << 20, Available: availableMiB << 20}) }
		b.unit.WatchSpace(0)
		b.wantThreshold(b.nexus, offset)
	}
	watch(99, 65, 0)
	watch(100, 65, 16)
	watch(97, 65, 0) // too near to be armed again
	watch(100, 64, 24)
	watch(96, 66, 0)
	watch(100, 64, 16)
	watch(100, 67, 0)
	watch(100, 0, 24)
	b.selectThresholds(scsi.ThresholdUsed, true, 50)
	watch(100, 0, 16)
	a.manage(a.nexus, LogicalUnitReset)
	b.quiet(b.nexus)
	watch(0, 100, 0)
	watch(100, 0, 0)
	if value, _ := ns.MemoryReservations.Load(); value[0] != formatFirst {
		t.Errorf("default thresholds are stored in format %d", value[0])
	}
}

// TestThresholdsWaitForTheUpgrade checks that no value is stored that an older node can't read.
func TestThresholdsWaitForTheUpgrade(t *testing.T) {
	ns := newNodes(t, 2)
	ns.older = true
	r := ns.rigs[0]
	if res := r.selectThresholds(scsi.ThresholdUsed, true, 1); res.sense.Code != scsi.CodeInvalidFieldInParams {
		t.Errorf("%v, %v", res.status, res.sense)
	}
	r.good(r.nexus, cdb("15 10 00 00 10 00"), control(true, false))
}
