package lun

import (
	"bytes"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"petal/target/scsi"
)

const (
	copyHost     = "iqn.2026-11.example:host"
	copyDiskSize = 128 << 20
	mib          = 1 << 20
)

var copyOrigin = Origin{Address: netip.MustParseAddr("192.0.2.1")}

// elapse lets virtual time pass, in a test under synctest.
func elapse(d time.Duration) { <-time.After(d) }

// slowDisk is a MemoryDisk whose reads and writes take time, which is virtual in these tests. Their
// effect comes at the end.
type slowDisk struct {
	*MemoryDisk
	reads, writes time.Duration
}

func (d *slowDisk) Read(off uint64, n int, done func([][]byte, any, error)) {
	time.AfterFunc(d.reads, func() { d.MemoryDisk.Read(off, n, done) })
}

func (d *slowDisk) Write(loan any, fua bool, done func(error)) {
	time.AfterFunc(d.writes, func() { d.MemoryDisk.Write(loan, fua, done) })
}

// copyRig is a disk with a separate target, to which copyHost is logged in.
type copyRig struct {
	*rig
	slow    *slowDisk
	read    *atomic.Int64 // bytes
	written *atomic.Int64 // bytes, zeroed ones included
}

// newCopyRigs makes a disk for each block length, all at one node.
func newCopyRigs(t testing.TB, blocks ...int) (rigs []*copyRig) {
	copier := NewCopier(CopierConfig{})
	for i, block := range blocks {
		r := &copyRig{rig: &rig{t: t, disk: NewMemoryDisk(copyDiskSize, block), store: NewMemoryReservations()},
			read: new(atomic.Int64), written: new(atomic.Int64)}
		r.slow = &slowDisk{MemoryDisk: r.disk}
		r.disk.SetFail(func(op string, _ uint64, n int) error {
			switch op {
			case "read":
				r.read.Add(int64(n))
			case "write", "zero":
				r.written.Add(int64(n))
			}
			return nil
		})
		t.Cleanup(func() {
			if n := r.disk.Outstanding(); n != 0 {
				t.Errorf("%d loans were not given back", n)
			}
		})
		r.serve(copier, [16]byte{15: byte(i + 1)})
		rigs = append(rigs, r)
	}
	return rigs
}

func (r *copyRig) serve(copier *Copier, uuid [16]byte) {
	var err error
	if r.unit, err = NewUnit(UnitConfig{Disk: r.slow, Reservations: r.store, UUID: uuid, Copier: copier}); err != nil {
		r.t.Fatal(err)
	}
	r.device = NewDevice("iqn.2026-11.example:disk")
	r.device.SetUnit(0, r.unit)
	r.nexus = r.login(copyHost, copyOrigin)
}

// at returns the same disk as another node serves it.
func (r *copyRig) at(node *Copier) *copyRig {
	other := *r
	other.rig = &rig{t: r.t, disk: r.disk, store: NewMemoryReservations()}
	other.serve(node, r.unit.cfg.UUID)
	return &other
}

func (r *copyRig) login(name string, from Origin) *Nexus {
	return r.quiet(r.device.Attach(NexusConfig{Initiator: name, TargetPort: 1, Host: from}))
}

// put and get bypass the device server and the counters.
func (r *copyRig) put(off int, data []byte) {
	r.disk.set(func() { r.disk.store(uint64(off), data) })
}

func (r *copyRig) get(off, n int) (data []byte) {
	r.disk.Read(uint64(off), n, func(vec [][]byte, loan any, _ error) {
		data = bytes.Join(vec, nil)
		r.disk.Release(loan)
	})
	r.read.Add(int64(-n))
	return data
}

func (r *copyRig) has(off int, want []byte) {
	r.t.Helper()
	if !bytes.Equal(r.get(off, len(want)), want) {
		r.t.Fatalf("the %d bytes at %d are wrong", len(want), off)
	}
}

func (r *copyRig) untouched() {
	r.t.Helper()
	if n := r.written.Load(); n != 0 {
		r.t.Fatalf("%d bytes were written", n)
	}
}

// blocksAt returns the range of n bytes at off.
func (r *copyRig) blocksAt(off, n int) scsi.BlockRange {
	return scsi.BlockRange{LBA: uint64(off / r.disk.block), Blocks: uint32(n / r.disk.block)}
}

// xcopyOf returns the list that copies n bytes.
func xcopyOf(from *copyRig, fromOff int, to *copyRig, toOff, n int) scsi.CopyList {
	source := from.blocksAt(fromOff, n)
	return scsi.CopyList{
		Devices:  []scsi.CopyDevice{{NAA: from.unit.naa, BlockLength: uint32(from.disk.block)}, {NAA: to.unit.naa, BlockLength: uint32(to.disk.block)}},
		Segments: []scsi.CopySegment{{From: 0, To: 1, FromLBA: source.LBA, ToLBA: to.blocksAt(toOff, n).LBA, Blocks: uint16(source.Blocks)}},
	}
}

func copyOut(action uint8, id uint32, list []byte) []byte {
	return cdb16(scsi.OpCopyOut, action, uint64(id), uint32(len(list)))
}

func (r *copyRig) xcopy(l scsi.CopyList) result {
	list := l.Append(nil)
	return r.do(r.nexus, copyOut(scsi.SAExtendedCopy, 0, list), list)
}

func (r *copyRig) populate(id uint32, p scsi.PopulateToken) result {
	list := p.Append(nil)
	return r.do(r.nexus, copyOut(scsi.SAPopulateToken, id, list), list)
}

func (r *copyRig) writeToken(id uint32, w scsi.WriteUsingToken) result {
	list := w.Append(nil)
	return r.do(r.nexus, copyOut(scsi.SAWriteUsingToken, id, list), list)
}

func tokenInfoCDB(id uint32) []byte {
	return cdb16(scsi.OpCopyIn, scsi.SATokenInfo, uint64(id)<<32, 1024)
}

func (r *copyRig) info(id uint32) scsi.TokenInfo {
	r.t.Helper()
	info, ok := scsi.ParseTokenInfo(r.good(r.nexus, tokenInfoCDB(id), nil))
	if !ok {
		r.t.Fatal("bad token information")
	}
	return info
}

// await polls until a copy has ended.
func (r *copyRig) await(id uint32) scsi.TokenInfo {
	for {
		info := r.info(id)
		if !info.State.Running() {
			return info
		}
		elapse(time.Duration(info.PollMillis) * time.Millisecond)
	}
}

func (r *copyRig) token(ranges ...scsi.BlockRange) scsi.Token {
	r.t.Helper()
	r.populate(1, scsi.PopulateToken{Ranges: ranges}).good(r.t)
	return *r.info(1).Token
}

// onto returns the list that writes a token to n bytes at off.
func (r *copyRig) onto(t scsi.Token, off, n int) scsi.WriteUsingToken {
	return scsi.WriteUsingToken{Token: t, Ranges: []scsi.BlockRange{r.blocksAt(off, n)}}
}

func (res result) good(t testing.TB) {
	t.Helper()
	res.is(t, scsi.StatusGood)
}

func (res result) is(t testing.TB, status scsi.Status) {
	t.Helper()
	if res.status != status || res.drop {
		t.Fatalf("%v, %v, drop %v; want %v", res.status, res.sense, res.drop, status)
	}
}

func (res result) fails(t testing.TB, key scsi.SenseKey, code scsi.Code) {
	t.Helper()
	if res.status != scsi.StatusCheckCondition || res.sense.Key != key || res.sense.Code != code {
		t.Fatalf("%v, %v; want CHECK CONDITION %v %v", res.status, res.sense, key, code)
	}
}

// endsAfter checks that a token command has ended early, after the given number of blocks.
func (res result) endsAfter(t testing.TB, blocks int) {
	t.Helper()
	res.fails(t, scsi.KeyCopyAborted, scsi.CodeCopyUnderrun)
	if !res.sense.HasInfo || res.sense.Info != uint64(blocks) {
		t.Fatalf("INFORMATION is %d (valid: %v), want %d", res.sense.Info, res.sense.HasInfo, blocks)
	}
}
