package lun

import (
	"testing"
	"testing/synctest"
	"time"

	"petal/target/scsi"
	"petal/tools/testenv"
)

func TestTokenAtAnotherNode(t *testing.T) {
	rigs := newCopyRigs(t, 512, 512)
	from, to := rigs[0], rigs[1]
	from.put(0, fill(mib, 1))
	w := to.onto(from.token(from.blocksAt(0, mib)), 0, mib)

	stranger := NewCopier(CopierConfig{})
	from.at(stranger)
	to.at(stranger).writeToken(1, w).fails(t, scsi.KeyIllegalRequest, scsi.CodeTokenUnknown)
	to.untouched()

	member := NewCopier(from.unit.cfg.Copier.cfg)
	from.at(member)
	to.at(member).writeToken(1, w).good(t)
	to.has(0, fill(mib, 1))
}

func TestEveryByteOfATokenCounts(t *testing.T) {
	r := newCopyRigs(t, 512)[0]
	r.put(0, fill(4096, 1))
	token := r.token(r.blocksAt(0, 4096))
	for i := range token {
		w := r.onto(token, mib, 4096)
		w.Token[i] ^= 1
		if res := r.writeToken(1, w); res.sense.Code.ASC() != 0x23 {
			t.Errorf("byte %d: %v, %v", i, res.status, res.sense)
		}
	}
	r.untouched()
}

func TestTokenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCopyRigs(t, 512)[0]
		for timeout, life := range map[uint32]time.Duration{0: time.Minute, 5: 5 * time.Second} {
			r.populate(1, scsi.PopulateToken{Timeout: timeout, Ranges: []scsi.BlockRange{{Blocks: 8}}}).good(t)
			w := r.onto(*r.info(1).Token, mib, 4096)
			elapse(life)
			r.writeToken(2, w).good(t)
			elapse(time.Millisecond)
			r.writeToken(2, w).fails(t, scsi.KeyIllegalRequest, scsi.CodeTokenExpired)
		}
	})
}

// TestTokenNeverGivesChangedData checks that a token is revoked when its source is changed behind the device
// server, as by another node.
func TestTokenNeverGivesChangedData(t *testing.T) {
	unmap := func(r *copyRig) { r.disk.Zero(mib, 4096, true, func(error) {}) }
	for name, change := range map[string]func(*copyRig){
		"one byte":      func(r *copyRig) { r.put(mib+100, []byte{0}) },
		"a filled hole": func(r *copyRig) { r.put(0, []byte{1}) },
		"unmapped":      unmap,
		"moved":         func(r *copyRig) { unmap(r); r.put(mib+4096, fill(4096, 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			rigs := newCopyRigs(t, 512, 512)
			from, to := rigs[0], rigs[1]
			from.put(mib, fill(4096, 1))
			token := from.token(from.blocksAt(0, 2*mib))
			from.put(2*mib, fill(4096, 2)) // beside the token's range
			to.writeToken(1, to.onto(token, 0, 2*mib)).good(t)
			to.written.Store(0)
			change(from)
			to.writeToken(1, to.onto(token, 4*mib, 2*mib)).fails(t, scsi.KeyIllegalRequest, scsi.CodeTokenRevoked)
			to.untouched()
		})
	}
}

func TestBackgroundCopyReportsItsFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, token := slowCopy(t)
		from.put(5*copyPiece, []byte{0xFF})
		to.inBackground(1, token)
		info := to.await(1)
		s, _ := scsi.ParseSense(info.Sense)
		if info.State != scsi.CopyFailed || info.Status != scsi.StatusCheckCondition || s.Code != scsi.CodeTokenRevoked || info.Blocks != 5*copyPiece/512 {
			t.Errorf("%+v", info)
		}
	})
}

func TestZeroToken(t *testing.T) {
	r := newCopyRigs(t, 512)[0]
	want := fill(5*mib, 1)
	r.put(0, want)
	r.writeToken(1, r.onto(scsi.Token{0xFF, 0xFF, 0x00, 0x01, 6: 0x01, 0xF8}, 512, 4*mib)).good(t)
	clear(want[512:][:4*mib])
	r.has(0, want)
	if info := r.info(1); info.State != scsi.CopyGood || info.Blocks != 4*mib/512 || r.disk.Mapped() != mib+4096 {
		t.Errorf("%+v, %d bytes mapped", info, r.disk.Mapped())
	}
}

func TestRefusedTokenCommands(t *testing.T) {
	r := newCopyRigs(t, 512)[0]
	r.put(0, fill(mib, 1))
	one := []scsi.BlockRange{{Blocks: 8}}
	token := r.token(one...)
	for name, p := range map[string]scsi.PopulateToken{
		"a persistent copy":     {Type: 0x00800002, Ranges: one},
		"access upon reference": {Type: 0x00010000, Ranges: one},
		"too long a life":       {Timeout: 3601, Ranges: one},
		"too much":              {Ranges: []scsi.BlockRange{r.blocksAt(0, 64*mib+512)}},
		"a block twice":         {Ranges: []scsi.BlockRange{{Blocks: 8}, {LBA: 7, Blocks: 1}}},
	} {
		t.Run(name, func(t *testing.T) { r.populate(1, p).fails(t, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams) })
	}
	if info := r.info(1); info.Token != nil || info.State != scsi.CopyFailed {
		t.Errorf("the earlier token of the list identifier is still there: %+v", info)
	}
	r.writeToken(1, r.onto(token, 3584, 4096)).fails(t, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams)
	r.writeToken(1, r.onto(token, copyDiskSize, 4096)).fails(t, scsi.KeyIllegalRequest, scsi.CodeLBAOutOfRange)
	w := r.onto(token, mib, 512)
	w.Offset = 8
	r.writeToken(1, w).fails(t, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams)
	r.check(r.nexus, tokenInfoCDB(2), nil, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInCDB)
	r.check(r.login("iqn.2026-11.example:other", copyOrigin), tokenInfoCDB(1), nil, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInCDB)
	r.untouched()
}

func TestLargestToken(t *testing.T) {
	r := newCopyRigs(t, 4096)[0]
	var ranges []scsi.BlockRange
	for i := range tokenRanges {
		ranges = append(ranges, r.blocksAt(i*8*mib, 8*mib))
	}
	r.put(64*mib-4096, fill(4096, 1))
	r.writeToken(2, r.onto(r.token(ranges...), 64*mib, 64*mib)).good(t)
	r.has(128*mib-4096, fill(4096, 1))
}

// TestSlowTokenCommandsEndShort checks that slow token commands end with a partial result. Windows allows
// them 4 s, and continues from where they end.
func TestSlowTokenCommandsEndShort(t *testing.T) {
	testenv.PastLoss(t)
	synctest.Test(t, func(t *testing.T) {
		from, to, token := slowCopy(t)
		const done = 2 * copyWidth * copyPiece
		short := func(r *copyRig, start time.Time) scsi.TokenInfo {
			t.Helper()
			info := r.info(2)
			if info.State != scsi.CopyShort || info.Blocks != done/512 || time.Since(start) > 4*time.Second {
				t.Fatalf("%+v after %v", info, time.Since(start))
			}
			return info
		}
		to.slow.writes = 1600 * time.Millisecond
		start := time.Now()
		to.writeToken(2, to.onto(token, 0, slowLength)).endsAfter(t, done/512)
		short(to, start)
		to.has(0, from.get(0, done))

		from.slow.reads, start = 1600*time.Millisecond, time.Now()
		from.populate(2, scsi.PopulateToken{Ranges: []scsi.BlockRange{from.blocksAt(0, slowLength)}}).good(t)
		token = *short(from, start).Token

		from.slow.reads, to.slow.writes, start = 0, 0, time.Now()
		to.writeToken(2, to.onto(token, 64*mib, slowLength)).endsAfter(t, done/512)
		short(to, start)
	})
}

// TestTokenCommandsAreNeverBusy checks that token commands report a count of 0 instead of BUSY. Windows then
// copies the data itself, whereas persistent BUSY makes it reset the bus.
func TestTokenCommandsAreNeverBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, token := slowCopy(t)
		from.slow.reads = 3500 * time.Millisecond
		to.writeToken(2, to.onto(token, 0, slowLength)).endsAfter(t, 0)
		to.untouched()
		if info := to.info(2); info.State != scsi.CopyFailed || info.Blocks != 0 {
			t.Errorf("%+v", info)
		}
		for range copySlots {
			from.unit.cfg.Copier.slots <- struct{}{}
		}
		from.populate(2, scsi.PopulateToken{Ranges: []scsi.BlockRange{from.blocksAt(0, mib)}}).endsAfter(t, 0)
		if info := from.info(2); info.State != scsi.CopyFailed || info.Token != nil {
			t.Errorf("%+v", info)
		}
	})
}

// TestRefusedTokenCommandHasNoResult checks that a refused WRITE USING TOKEN does not leave the result of an
// earlier command with the same list identifier. Windows asks for the result and trusts its count.
func TestRefusedTokenCommandHasNoResult(t *testing.T) {
	testenv.PastLoss(t)
	r := newCopyRigs(t, 512)[0]
	w := r.onto(r.token(r.blocksAt(0, 4096)), mib, 4096)
	r.writeToken(2, w).good(t)
	r.unit.CapacityChanged()
	r.writeToken(2, w).fails(t, scsi.KeyUnitAttention, scsi.CodeCapacityChanged)
	r.check(r.nexus, tokenInfoCDB(2), nil, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInCDB)
}

// TestBackgroundCopyGoesOnWhileItIsPolled lets a copy take longer than its window.
func TestBackgroundCopyGoesOnWhileItIsPolled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, token := slowCopy(t)
		to.slow.writes = 4 * time.Second
		to.inBackground(1, token)
		to.wroteFirstPieces(false)
		if info := to.info(1); info.State != scsi.CopyShort {
			t.Errorf("without polls: %+v", info)
		}
		to.inBackground(1, token)
		to.writeToken(1, to.onto(token, 0, mib)).fails(t, scsi.KeyIllegalRequest, scsi.CodeOperationInProgress)
		if info := to.await(1); info.State != scsi.CopyGood || info.Blocks != slowLength/512 {
			t.Errorf("with polls: %+v", info)
		}
		to.has(0, from.get(0, slowLength))
	})
}

func TestCopyOperationAbort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, to, token := slowCopy(t)
		to.inBackground(7, token)
		synctest.Wait()
		to.good(to.nexus, cdb16(scsi.OpCopyOut, scsi.SACopyAbort, 7<<32, 0), nil)
		to.wroteFirstPieces(true)
		if info := to.info(7); info.State != scsi.CopyTerminated {
			t.Errorf("%+v", info)
		}
	})
}

func TestListIdentifiersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, to, token := slowCopy(t)
		most := uint32(copyLimits.Concurrent)
		for id := range most {
			to.inBackground(id, token)
		}
		to.writeToken(most, to.onto(token, 0, mib)).fails(t, scsi.KeyIllegalRequest, scsi.CodeInsufficientResources)
		elapse(time.Minute)
		to.writeToken(most, to.onto(token, 0, mib)).good(t)
		to.check(to.nexus, tokenInfoCDB(0), nil, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInCDB)
		to.info(1)
	})
}
