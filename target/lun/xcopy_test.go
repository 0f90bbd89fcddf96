package lun

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petal/target/scsi"
	"petal/tools/testenv"
)

// sprinkle writes random runs to the first n bytes of a disk, and leaves holes between them.
func (r *copyRig) sprinkle(rng *rand.Rand, n int) {
	source := rand.NewChaCha8([32]byte{byte(rng.Uint32())})
	for off := 0; off < n; {
		run := make([]byte, min(n-off, 4096<<rng.IntN(10)))
		if rng.IntN(2) == 0 {
			source.Read(run)
			r.put(off, run)
		}
		off += len(run)
	}
}

// TestCopiesAgainstAModel copies sparse data between both block lengths, at any alignment, by
// EXTENDED COPY and by tokens of several ranges, with and without references.
func TestCopiesAgainstAModel(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const size = 12 * mib
	for seed := range uint64(24) {
		rng := rand.New(rand.NewPCG(seed, 0))
		rigs := newCopyRigs(t, 512<<(seed&1*3), 512<<(seed>>1&1*3))
		from, to := rigs[0], rigs[1]
		if seed >= 12 {
			withMapper(rigs).answer = func() (bool, error) { return rng.IntN(4) > 0, nil }
		}
		from.sprinkle(rng, size)
		to.sprinkle(rng, size)
		source, want := from.get(0, size), to.get(0, size)
		unit := max(from.disk.block, to.disk.block)
		draw := func(below, step int) int { return rng.IntN(below/step) * step }

		a, b, n := draw(size/2, from.disk.block), draw(size/2, to.disk.block), draw(size/2, unit)
		rigs[seed>>2&1].xcopy(xcopyOf(from, a, to, b, n)).good(t)
		copy(want[b:], source[a:][:n])
		to.has(0, want)

		var ranges []scsi.BlockRange
		var data []byte
		for _, third := range rng.Perm(3) {
			off, n := third*4*mib+draw(mib, from.disk.block), unit+draw(2*mib, from.disk.block)
			ranges, data = append(ranges, from.blocksAt(off, n)), append(data, source[off:][:n]...)
		}
		skip := draw(len(data)/2, to.disk.block)
		w := scsi.WriteUsingToken{Token: from.token(ranges...), Offset: uint64(skip / to.disk.block)}
		data = data[skip : len(data)/to.disk.block*to.disk.block]
		done, state := 0, scsi.CopyGood
		for _, third := range rng.Perm(3) {
			off, n := third*4*mib+draw(mib, to.disk.block), draw(2*mib, to.disk.block)
			w.Ranges = append(w.Ranges, to.blocksAt(off, n))
			k := copy(want[off:][:n], data[done:])
			if done += k; k < n {
				state = scsi.CopyShort
			}
		}
		if res := to.writeToken(2, w); state == scsi.CopyShort {
			res.endsAfter(t, done/to.disk.block)
		} else {
			res.good(t)
		}
		if info := to.info(2); info.State != state || info.Blocks != uint64(done/to.disk.block) {
			t.Errorf("seed %d: %+v, want state %d after %d bytes", seed, info, state, done)
		}
		to.has(0, want)
	}
}

func TestCopyKeepsHoles(t *testing.T) {
	rigs := newCopyRigs(t, 512, 512)
	from, to := rigs[0], rigs[1]
	from.put(3*mib, fill(8192, 1))
	to.put(0, fill(mib, 2))
	to.xcopy(xcopyOf(from, 0, to, 0, 16*mib)).good(t)
	to.has(0, from.get(0, 16*mib))
	if from.read.Load() != 8192 || to.disk.Mapped() != 8192 || to.written.Load() != copyPiece+8192 {
		t.Errorf("%d bytes read, %d written or unmapped, %d mapped", from.read.Load(), to.written.Load(), to.disk.Mapped())
	}
}

func TestSegmentsAreCopiedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCopyRigs(t, 512)[0]
		r.slow.writes = time.Millisecond
		r.put(0, fill(mib, 1))
		list := xcopyOf(r, 0, r, mib, mib)
		list.Segments = append(list.Segments, xcopyOf(r, mib, r, 2*mib, mib).Segments...)
		list.ID, list.Hold = 5, true
		r.xcopy(list).good(t)
		r.has(2*mib, fill(mib, 1))
		if got := r.good(r.nexus, cdb("84 00 05 00 00000000 0000 000000ff 00 00"), nil); !bytes.Equal(got, cdb("00000008 01 0002 00 00200000")) {
			t.Errorf("copy status: % x", got)
		}
	})
}

// TestRefusedCopyWritesNothing checks that a refused list writes nothing, even though its first segment is
// valid.
func TestRefusedCopyWritesNothing(t *testing.T) {
	rigs := newCopyRigs(t, 512, 4096)
	from, to := rigs[0], rigs[1]
	from.put(0, fill(mib, 1))
	for name, c := range map[string]struct {
		segment scsi.CopySegment
		key     scsi.SenseKey
		code    scsi.Code
	}{
		"overlap, upwards":   {scsi.CopySegment{ToLBA: 7, Blocks: 8}, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams},
		"overlap, downwards": {scsi.CopySegment{FromLBA: 7, Blocks: 8}, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams},
		"too long":           {scsi.CopySegment{To: 1, Blocks: 8193, CountsTo: true}, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams},
		"a part of a block":  {scsi.CopySegment{To: 1, Blocks: 9}, scsi.KeyCopyAborted, scsi.CodeInexactSegment},
		"beyond the source":  {scsi.CopySegment{To: 1, FromLBA: 1<<64 - 1, Blocks: 8}, scsi.KeyCopyAborted, scsi.CodeNone},
		"beyond the target":  {scsi.CopySegment{To: 1, ToLBA: copyDiskSize / 4096, Blocks: 8}, scsi.KeyCopyAborted, scsi.CodeNone},
		"no such device":     {scsi.CopySegment{To: 2, Blocks: 8}, scsi.KeyCopyAborted, scsi.CodeUnreachableCopyTarget},
	} {
		t.Run(name, func(t *testing.T) {
			list := xcopyOf(from, 0, to, 0, mib)
			list.Segments = append(list.Segments, c.segment)
			to.xcopy(list).fails(t, c.key, c.code)
		})
	}
	list := xcopyOf(from, 0, to, 0, mib)
	list.Devices[1].BlockLength = 512
	to.xcopy(list).fails(t, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams)
	from.untouched()
	to.untouched()
}

func TestCopyAndWriteProtection(t *testing.T) {
	rigs := newCopyRigs(t, 512, 512)
	from, to := rigs[0], rigs[1]
	from.put(0, fill(mib, 1))
	from.disk.SetReadOnly(true)
	from.xcopy(xcopyOf(from, 0, to, 0, mib)).good(t)
	token := from.token(from.blocksAt(0, mib))
	from.xcopy(xcopyOf(to, mib, from, mib, mib)).fails(t, scsi.KeyDataProtect, scsi.CodeWriteProtected)
	to.xcopy(xcopyOf(to, 0, from, 0, mib)).fails(t, scsi.KeyCopyAborted, scsi.CodeThirdPartyFailure)
	from.writeToken(1, from.onto(token, mib, mib)).fails(t, scsi.KeyDataProtect, scsi.CodeWriteProtected)
	from.untouched()
	to.disk.SetSpace(mib)
	to.xcopy(xcopyOf(from, 0, to, mib, mib)).fails(t, scsi.KeyDataProtect, scsi.CodeSpaceAllocFailed)
}

// TestCopyNeedsASessionOfTheSameHost logs in to the other disk in several ways.
func TestCopyNeedsASessionOfTheSameHost(t *testing.T) {
	chap := func(secret byte) Origin { return Origin{copyOrigin.Address, [32]byte{secret}} }
	for name, c := range map[string]struct {
		own     Origin
		name    string
		its     Origin
		allowed bool
	}{
		"no CHAP":              {copyOrigin, copyHost, copyOrigin, true},
		"the same credentials": {chap(1), copyHost, chap(1), true},
		"CHAP only here":       {chap(1), copyHost, copyOrigin, true},
		"CHAP only there":      {copyOrigin, copyHost, chap(1), false},
		"other credentials":    {chap(2), copyHost, chap(1), false},
		"another name":         {copyOrigin, "iqn.2026-11.example:other", copyOrigin, false},
		"another address":      {copyOrigin, copyHost, Origin{Address: netip.MustParseAddr("192.0.2.2")}, false},
		"unknown addresses":    {Origin{}, copyHost, Origin{}, false},
	} {
		t.Run(name, func(t *testing.T) {
			rigs := newCopyRigs(t, 512, 512)
			own, other := rigs[0], rigs[1]
			token := other.token(other.blocksAt(0, mib))
			own.nexus.Detach(false)
			other.nexus.Detach(false)
			own.nexus, other.nexus = own.login(copyHost, c.own), other.login(c.name, c.its)
			if c.allowed {
				own.xcopy(xcopyOf(other, 0, own, 0, mib)).good(t)
				own.xcopy(xcopyOf(own, 0, other, 0, mib)).good(t)
				own.writeToken(1, own.onto(token, 0, mib)).good(t)
				other.nexus.Detach(false)
			}
			own.xcopy(xcopyOf(other, 0, own, 0, mib)).fails(t, scsi.KeyCopyAborted, scsi.CodeCopyTargetNotReachable)
			own.xcopy(xcopyOf(own, 0, other, 0, mib)).fails(t, scsi.KeyCopyAborted, scsi.CodeCopyTargetNotReachable)
			own.writeToken(1, own.onto(token, 0, mib)).fails(t, scsi.KeyIllegalRequest, scsi.CodeTokenUnusable)
			own.device.SetUnit(1, other.unit)
			own.quiet(own.nexus)
			own.xcopy(xcopyOf(other, 0, own, 0, mib)).good(t)
		})
	}
}

// reserveByAnother has another host reserve the disk.
func (r *copyRig) reserveByAnother(typ scsi.ReservationType) {
	n := r.login("iqn.2026-11.example:other", Origin{})
	r.persistent(n, register(9))
	r.persistent(n, scsi.PersistentOut{Action: scsi.SAReserve, Key: 9, Type: typ})
}

func TestCopyAndReservations(t *testing.T) {
	rigs := newCopyRigs(t, 512, 512, 512)
	free, readable, closed := rigs[0], rigs[1], rigs[2]
	token := closed.token(closed.blocksAt(0, mib))
	readable.reserveByAnother(scsi.WriteExclusive)
	closed.reserveByAnother(scsi.ExclusiveAccess)

	free.xcopy(xcopyOf(readable, 0, free, 0, mib)).good(t)
	free.writeToken(1, free.onto(readable.token(readable.blocksAt(0, mib)), 0, mib)).good(t)
	free.xcopy(xcopyOf(free, 0, readable, 0, mib)).fails(t, scsi.KeyCopyAborted, scsi.CodeThirdPartyFailure)
	free.xcopy(xcopyOf(closed, 0, free, 0, mib)).fails(t, scsi.KeyCopyAborted, scsi.CodeThirdPartyFailure)
	free.writeToken(1, free.onto(token, 0, mib)).fails(t, scsi.KeyCopyAborted, scsi.CodeThirdPartyFailure)
	readable.xcopy(xcopyOf(free, 0, readable, 0, mib)).is(t, scsi.StatusReservationConflict)
	readable.writeToken(1, readable.onto(token, 0, mib)).is(t, scsi.StatusReservationConflict)
	closed.populate(1, scsi.PopulateToken{Ranges: []scsi.BlockRange{{Blocks: 1}}}).is(t, scsi.StatusReservationConflict)
}

// TestStoppedCopyDoesNotWriteLate stops a copy in every possible way while its first writes are in flight.
// Those writes may take effect, before the response if it promises that, but no others follow.
func TestStoppedCopyDoesNotWriteLate(t *testing.T) {
	for name, c := range map[string]struct {
		stop  func(from, to *copyRig)
		waits bool
	}{
		"reset of the destination":       {func(_, to *copyRig) { to.manage(to.nexus, LogicalUnitReset) }, true},
		"reset of the source":            {func(from, _ *copyRig) { from.manage(from.nexus, LogicalUnitReset) }, true},
		"ABORT TASK SET":                 {func(_, to *copyRig) { to.manage(to.nexus, AbortTaskSet) }, true},
		"end of the destination session": {func(_, to *copyRig) { to.nexus.Detach(true) }, true},
		"end of the source session":      {func(from, _ *copyRig) { from.nexus.Detach(true) }, true},
		"reset at another node":          {func(_, to *copyRig) { to.unit.ResetElsewhere(false) }, false},
		"destination reserved":           {func(_, to *copyRig) { to.reserveByAnother(scsi.WriteExclusive) }, false},
		"source reserved":                {func(from, _ *copyRig) { from.reserveByAnother(scsi.ExclusiveAccess) }, false},
		"source taken away":              {func(from, _ *copyRig) { from.device.RemoveUnit(0) }, false},
	} {
		for _, kind := range []string{"EXTENDED COPY to the source", "background"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					from, to, token := slowCopy(t)
					if kind == "background" {
						to.inBackground(1, token)
					} else {
						go func() {
							if res := from.xcopy(xcopyOf(from, 0, to, 0, slowLength)); res.status == scsi.StatusGood {
								t.Error("the copy has succeeded")
							}
						}()
					}
					synctest.Wait()
					c.stop(from, to)
					to.wroteFirstPieces(c.waits)
				})
			})
		}
	}
}

const slowLength = 24 * mib

// slowCopy returns two disks and a token of slowLength bytes of the first. Each piece has one block
// of data, whose write takes 100 ms.
func slowCopy(t *testing.T) (from, to *copyRig, token scsi.Token) {
	rigs := newCopyRigs(t, 512, 512)
	from, to = rigs[0], rigs[1]
	for off := 0; off < slowLength; off += copyPiece {
		from.put(off, fill(4096, byte(off/copyPiece)))
	}
	to.slow.writes = 100 * time.Millisecond
	return from, to, from.token(from.blocksAt(0, slowLength))
}

func (r *copyRig) inBackground(id uint32, token scsi.Token) {
	r.t.Helper()
	w := r.onto(token, 0, slowLength)
	w.Immediate = true
	r.writeToken(id, w).good(r.t)
}

// wroteFirstPieces checks that only the first copyWidth pieces of a slowCopy are ever written and, if already
// is set, that they have been written by now.
func (r *copyRig) wroteFirstPieces(already bool) {
	r.t.Helper()
	before := r.written.Load()
	elapse(time.Minute)
	if after := r.written.Load(); after != copyWidth*4096 || already && before != after {
		r.t.Errorf("%d bytes were written before the answer, and %d in the end", before, after)
	}
}

// begin runs an EXTENDED COPY, and returns the command and a channel that is closed at its end.
func (r *copyRig) begin(l scsi.CopyList) (*Command, chan struct{}) {
	list, ended := l.Append(nil), make(chan struct{})
	c := &Command{CDB: copyOut(scsi.SAExtendedCopy, 0, list), Expected: len(list), Done: func(*Command) { close(ended) }}
	r.nexus.Begin(c)
	c.OutGot = copy(c.Out[0], list)
	r.nexus.Run(c)
	synctest.Wait()
	return c, ended
}

func TestAbortOfACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, _ := slowCopy(t)
		c, ended := to.begin(xcopyOf(from, 0, to, 0, slowLength))
		to.nexus.Abort(c)
		if <-ended; c.Status != uint8(scsi.StatusTaskAborted) {
			t.Errorf("status %#x", c.Status)
		}
		to.wroteFirstPieces(true)
	})
}

// TestCopiesAreThrottled starts more copies than the node has room for, on a disk that hangs.
func TestCopiesAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, _ := slowCopy(t)
		to.slow.writes = 10 * time.Second
		list := xcopyOf(from, 0, to, 0, slowLength)
		var all sync.WaitGroup
		for range copySlots / copyWidth {
			// The window closes after the first pieces, and a retry would take just as long.
			all.Go(func() {
				if res := to.xcopy(list); res.sense.Key != scsi.KeyCopyAborted {
					t.Errorf("%v, %v", res.status, res.sense)
				}
			})
		}
		synctest.Wait()
		start := time.Now()
		c, ended := to.begin(list)
		to.nexus.Abort(c)
		if <-ended; time.Since(start) != 0 {
			t.Errorf("the abort of a copy that waits took %v", time.Since(start))
		}
		to.xcopy(list).is(t, scsi.StatusBusy)
		if n := to.disk.Outstanding(); n != copySlots || time.Since(start) != 3*time.Second {
			t.Errorf("%d writes are in flight, and the copy has waited for %v", n, time.Since(start))
		}
		all.Wait()
	})
}

// secondPacer holds each answer for a second, and counts the bytes.
type secondPacer struct {
	unpaced
	bytes atomic.Int64
}

func (p *secondPacer) Hold(bytes int, _ *atomic.Bool, answer func()) {
	p.bytes.Add(int64(bytes))
	time.AfterFunc(time.Second, answer)
}

func TestCopyIsPacedAtBothDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, _ := slowCopy(t)
		reads, writes, start := new(secondPacer), new(secondPacer), time.Now()
		from.unit.cfg.Pacer, to.unit.cfg.Pacer = reads, writes
		to.xcopy(xcopyOf(from, 0, to, 0, copyPiece)).good(t)
		if reads.bytes.Load() != 4096 || writes.bytes.Load() != 4096 || time.Since(start) < 2*time.Second {
			t.Errorf("%d bytes read and %d written in %v", reads.bytes.Load(), writes.bytes.Load(), time.Since(start))
		}
	})
}

func TestCopyBeginsNoWriteAfterItsWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, _ := slowCopy(t)
		from.slow.reads = 3500 * time.Millisecond
		to.xcopy(xcopyOf(from, 0, to, 0, slowLength)).is(t, scsi.StatusBusy)
		to.untouched()
	})
}

// TestCopyWithAnOpenOutcome checks that no status is sent while a write may still take effect, even if an
// earlier piece has failed permanently.
func TestCopyWithAnOpenOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, token := slowCopy(t)
		to.disk.SetFail(func(op string, off uint64, _ int) error {
			switch {
			case op != "write":
				return nil
			case off == 0:
				return syscall.ENOSPC
			}
			return errors.New("unreachable")
		})
		if res := to.xcopy(xcopyOf(from, 0, to, 0, slowLength)); !res.drop {
			t.Errorf("%v, %v", res.status, res.sense)
		}
		to.inBackground(1, token)
		elapse(time.Second)
		if res := to.do(to.nexus, tokenInfoCDB(1), nil); !res.drop {
			t.Errorf("in the background: %v, % x", res.status, res.data)
		}
	})
}

// TestCopyDoesNotOverwriteAnEarlierSource checks that a list is refused if, on a retry, its first segment
// would copy what the second has written.
func TestCopyDoesNotOverwriteAnEarlierSource(t *testing.T) {
	testenv.PastLoss(t)
	r := newCopyRigs(t, 512)[0]
	r.put(0, fill(2*mib, 1))
	list := xcopyOf(r, mib, r, 2*mib, mib)
	list.Segments = append(list.Segments, xcopyOf(r, 0, r, mib, mib).Segments...)
	r.xcopy(list).fails(t, scsi.KeyIllegalRequest, scsi.CodeInvalidFieldInParams)
	r.untouched()
}
