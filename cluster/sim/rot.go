package sim

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"syscall"

	"petal/journal/vfs"
)

// sector is a block of a file of the victim's brick.
type sector struct {
	name  string
	block int64
}

// rots reports whether corruption is injected into a machine's first brick.
func (n *nemesis) rots(m *machine) bool {
	return m.id == n.victim && (n.has(Rot) || n.has(RotJournal))
}

// rot makes the victim's drive unreliable in the data files and the journal. Directories and the map are left
// alone, because the file system and Pebble protect them. An unreadable block stays unreadable until it is
// written again.
func (n *nemesis) rot() {
	chance, rare := []float64{0.003, 0.02, 0.1}[n.rng.IntN(3)], []float64{0, 0.001, 0.01}[n.decay.IntN(3)]
	if n.s.scheme.Seals() {
		chance *= 4 // a drive gets fewer requests for shards than for copies, so each needs a higher chance of a fault
	}
	n.latent = map[sector]bool{}
	m := n.s.machine(n.victim)
	m.brick.trouble = func(op vfs.Op) (v verdict) {
		if n.over || op.Kind != vfs.OpWrite && op.Kind != vfs.OpRead {
			return v
		}
		data, journal := n.has(Rot) && strings.HasPrefix(op.Name, "data"), n.has(RotJournal) && isSegment(op.Name)
		switch {
		case !data && !journal:
			return v
		case n.unreadable(op):
			v.err = syscall.EIO
			return v
		case data && n.rng.Float64() < chance:
			return n.spoil(op, n.rng, m.brick.disk)
		case journal && op.Kind == vfs.OpWrite && n.decay.Float64() < rare:
			m.rotten = true
			return n.spoil(op, n.decay, m.brick.disk)
		}
		return v
	}
}

// spoil picks a fault for a read or write.
func (n *nemesis) spoil(op vfs.Op, rng *rand.Rand, d *disk) (v verdict) {
	n.s.report.Counts.Rots++
	n.s.tracef("faults: rot in %v of %s at %d, %d bytes", op.Kind, op.Name, op.Off, op.Len)
	if op.Kind == vfs.OpRead {
		v.err = syscall.EIO
		return v
	}
	switch rng.IntN(4) {
	case 0:
		v.lose = true
	case 1:
		v.flip, v.flipBit = true, rng.Int64N(op.Len*8)
	case 2:
		v.shift = vfs.BlockSize * int64(1+rng.IntN(8))
		if i, err := d.mem.Stat(op.Name); isSegment(op.Name) && (err != nil || op.Off+op.Len+v.shift > i.Size()) {
			v.shift, v.lose = 0, true // it would land beyond the end of the segment
		}
	case 3:
		n.latent[sector{op.Name, op.Off / vfs.BlockSize}] = true
	}
	return v
}

func isSegment(name string) bool {
	return strings.HasPrefix(name, "journal/") && strings.HasSuffix(name, ".seg")
}

// unreadable reports whether an operation reads an unreadable block. A write makes its blocks readable again.
func (n *nemesis) unreadable(op vfs.Op) (bad bool) {
	for b := op.Off / vfs.BlockSize; b*vfs.BlockSize < op.Off+op.Len; b++ {
		at := sector{op.Name, b}
		if op.Kind == vfs.OpWrite {
			delete(n.latent, at)
		}
		bad = bad || n.latent[at]
	}
	return bad
}

// beforeStart runs before a machine restarts. If the machine is the victim and all its data exists elsewhere,
// beforeStart may corrupt its journal and superblock. On other machines it sometimes checks the bricks.
func (n *nemesis) beforeStart(m *machine) {
	if !n.rots(m) {
		if m.doubted || n.looks.IntN(8) == 0 {
			n.s.checkBricks(m)
		}
		m.doubted = false
		return
	}
	if n.over || !n.has(RotJournal) || m.brick.blank || n.decay.IntN(2) == 0 || !n.spare() {
		return
	}
	var segments []string
	for _, name := range m.brick.mem.Files() {
		if isSegment(name) {
			segments = append(segments, name)
		}
	}
	if len(segments) == 0 {
		return
	}
	m.rotten = true
	n.s.report.Counts.JournalRots++
	if n.decay.IntN(4) == 0 {
		n.damage(m, "super") // at most one of its four copies
	}
	for range 1 + n.decay.IntN(3) {
		n.damage(m, segments[n.decay.IntN(len(segments))])
	}
}

// damage corrupts a part of one block of a file, preferably a block that is in use.
func (n *nemesis) damage(m *machine, name string) {
	i, err := m.brick.mem.Stat(name)
	if err != nil || i.Size() < vfs.BlockSize {
		return
	}
	var at int64
	for range 20 {
		used := false
		at = n.decay.Int64N(i.Size()/vfs.BlockSize) * vfs.BlockSize
		_ = m.brick.mem.Damage(name, at, func(p []byte) {
			for _, x := range p {
				used = used || x != 0
			}
		}, vfs.BlockSize)
		if used {
			break
		}
	}
	how := n.decay.IntN(3)
	n.s.tracef("faults: %s of %d rots at %d, in way %d", name, m.id, at, how)
	err = m.brick.mem.Damage(name, at, func(p []byte) {
		switch how {
		case 0:
			bit := n.decay.IntN(8 * len(p))
			p[bit/8] ^= 1 << (bit % 8)
		case 1:
			first := n.decay.IntN(len(p)/vfs.SectorSize) * vfs.SectorSize
			clear(p[first : first+vfs.SectorSize])
		case 2:
			for i := range p {
				p[i] = byte(n.decay.Uint32())
			}
		}
	}, vfs.BlockSize)
	if err != nil {
		n.s.failf("machine %d: %s can't rot: %v", m.id, name, err)
	}
}

// flipBits flips a bit in each block in use at the beginning of a machine's data files, and returns how many.
func (s *Sim) flipBits(m *machine) (flipped int) {
	disk, unused := m.brick.mem, make([]byte, vfs.BlockSize)
	for _, name := range disk.Files() {
		info, err := disk.Stat(name)
		for off := int64(0); err == nil && strings.HasPrefix(name, "data/") && off < min(info.Size(), 8<<20); off += vfs.BlockSize {
			err = disk.Damage(name, off, func(p []byte) {
				if !bytes.Equal(p, unused) {
					p[17] ^= 4
					flipped++
				}
			}, vfs.BlockSize)
		}
		if err != nil {
			s.failf("machine %d: %s can't rot: %v", m.id, name, err)
		}
	}
	return flipped
}

// replaceBrick follows the advice of a node that refuses to start because of a corrupt journal: it installs
// an empty brick.
func (n *nemesis) replaceBrick(m *machine, why error) {
	n.s.report.Counts.Replaced++
	m.kill(why.Error())
	m.waits = true
	n.s.e.after(n.long(), nil, nil, n.newDisk)
}
