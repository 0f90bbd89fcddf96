package lun

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"petal/target/scsi"
)

// memoryMapper simulates references by copying data without updating the counters of its rigs.
type memoryMapper struct {
	rigs     []*copyRig
	images   map[string]*MemoryDisk
	answer   func() (bool, error) // of Refer
	referred uint64               // bytes
}

// withMapper makes rigs from newCopyRigs copy by reference.
func withMapper(rigs []*copyRig) *memoryMapper {
	m := &memoryMapper{rigs: rigs, images: map[string]*MemoryDisk{}, answer: func() (bool, error) { return true, nil }}
	rigs[0].unit.cfg.Copier.cfg.Mapper = m
	return m
}

func (m *memoryMapper) rig(unit [16]byte) *copyRig { return m.rigs[unit[15]-1] }

func (m *memoryMapper) Maps(_, _ [16]byte) bool { return true }

func (m *memoryMapper) Freeze(unit [16]byte, ranges []Range, done func(string)) {
	r, name := m.rig(unit), fmt.Sprint("image ", len(m.images))
	m.images[name] = NewMemoryDisk(copyDiskSize, r.disk.block)
	for _, x := range ranges {
		m.images[name].store(x.Off, r.get(int(x.Off), int(x.N)))
	}
	done(name)
}

func (m *memoryMapper) Image(_ [16]byte, image string) Disk {
	if d := m.images[image]; d != nil {
		return d
	}
	return nil
}

func (m *memoryMapper) Refer(to [16]byte, at Range, _ [16]byte, image string, off uint64, done func(bool, error)) {
	if at.Off%chunk != 0 || at.N%chunk != 0 || at.N < minReferBytes {
		m.rig(to).t.Errorf("a reference of %d bytes at %d", at.N, at.Off)
	}
	ok, err := m.answer()
	if ok = ok && m.images[image] != nil; ok {
		m.referred += at.N
		m.rig(to).put(int(at.Off), (&copyRig{rig: &rig{disk: m.images[image]}, read: m.rig(to).read}).get(int(off), int(at.N)))
	}
	done(ok, err)
}

// TestCopyByMapMovesOnlyEdges checks that data is moved only for partial chunks of the destination.
func TestCopyByMapMovesOnlyEdges(t *testing.T) {
	rigs := newCopyRigs(t, 512, 512)
	from, to, m, data := rigs[0], rigs[1], withMapper(rigs), make([]byte, 4*mib)
	rand.NewChaCha8([32]byte{}).Read(data)
	from.put(512, data)
	from.xcopy(xcopyOf(from, 512, to, 4096, len(data))).good(t)
	to.writeToken(2, to.onto(from.token(from.blocksAt(512, len(data))), 8*mib, len(data))).good(t)
	if read, written := from.read.Load(), to.written.Load(); read != chunk || written != chunk || m.referred != 8*mib-chunk {
		t.Errorf("%d bytes were read, %d written and %d referred to", read, written, m.referred)
	}
	to.has(4096, data)
	to.has(8*mib, data)
}

// TestSegmentsThatGoOnAreOneReference checks that consecutive segments become one reference, unless one reads
// what the previous one writes.
func TestSegmentsThatGoOnAreOneReference(t *testing.T) {
	rigs := newCopyRigs(t, 512)
	r, m, data := rigs[0], withMapper(rigs), make([]byte, 3*mib)
	rand.NewChaCha8([32]byte{}).Read(data)
	r.put(0, data)
	for to, wantImages := range map[int]int{8 * mib: 1, 2 * mib: 2} {
		clear(m.images)
		l, want := xcopyOf(r, 0, r, to, mib), r.get(0, 16*mib)
		l.Segments = nil
		for at := 0; at < len(data); at += mib {
			l.Segments = append(l.Segments, xcopyOf(r, at, r, to+at, mib).Segments...)
			copy(want[to+at:], want[at:][:mib])
		}
		r.xcopy(l).good(t)
		if r.has(0, want); len(m.images) != wantImages {
			t.Errorf("to %d: %d copies by map, want %d", to, len(m.images), wantImages)
		}
	}
}

// TestTokenOfAnImage checks that a token yields its original data, by reference or not, as long as the image
// exists.
func TestTokenOfAnImage(t *testing.T) {
	rigs := newCopyRigs(t, 512, 512)
	from, to, m, data := rigs[0], rigs[1], withMapper(rigs), make([]byte, 2*mib)
	rand.NewChaCha8([32]byte{}).Read(data)
	from.put(0, data)
	token := from.token(from.blocksAt(0, len(data)))
	from.put(0, make([]byte, len(data)))
	for i, byMap := range []bool{true, false} {
		m.answer = func() (bool, error) { return byMap, nil }
		to.writeToken(2, to.onto(token, i*len(data), len(data))).good(t)
		to.has(i*len(data), data)
	}
	clear(m.images)
	to.writeToken(2, to.onto(token, 0, len(data))).fails(t, scsi.KeyIllegalRequest, scsi.CodeTokenRevoked)
}

// TestTokenOutlastsAFailedRead checks that a token is not reported as revoked while its image is merely unreachable.
func TestTokenOutlastsAFailedRead(t *testing.T) {
	rigs := newCopyRigs(t, 512, 512)
	from, to, m, data := rigs[0], rigs[1], withMapper(rigs), make([]byte, 2*mib)
	rand.NewChaCha8([32]byte{}).Read(data)
	from.put(0, data)
	list := to.onto(from.token(from.blocksAt(0, len(data))), 0, len(data))
	m.answer = func() (bool, error) { return false, nil }
	m.images["image 0"].SetFail(func(string, uint64, int) error { return errors.New("the node has lost its lease") })
	to.writeToken(2, list).endsAfter(t, 0)
	m.images["image 0"].SetFail(nil)
	to.writeToken(2, list).good(t)
	to.has(0, data)
}

// TestReferenceWithAnOpenOutcome checks that after a reference with an unknown outcome the host gets no
// status and no data is copied.
func TestReferenceWithAnOpenOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rigs := newCopyRigs(t, 512, 512)
		from, to := rigs[0], rigs[1]
		from.put(0, []byte{511: 1})
		withMapper(rigs).answer = func() (bool, error) { return false, errors.New("no quorum") }
		c, ended := to.begin(xcopyOf(from, 0, to, 0, mib))
		if <-ended; !c.Drop {
			t.Errorf("status %v, and the session is not dropped", c.Status)
		}
		to.untouched()
	})
}
