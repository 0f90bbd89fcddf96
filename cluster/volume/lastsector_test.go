package volume

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
)

// TestResentReadOfLastSector checks a read that meets a new version of a disk which ends within a block. The read's op
// covers that whole block, but must fail only if the sector itself has been cut off.
func TestResentReadOfLastSector(t *testing.T) {
	const size, vver = 1<<20 + 1024, 6
	for newSize, want := range map[uint64]error{size: nil, size - 512: syscall.EINVAL} {
		b := newBench(t, placement.Mirror, 2, 3)
		changeDisk(b.v, func(d *disks.Disk) { d.Size = size })
		b.node[2] = func(m *wire.Message) *wire.Message {
			r := status(wire.OK)(m)
			r.Zeros = wire.SpanMask(m.From, m.To)
			if m.VVer != vver {
				r.Status, r.VVer = wire.OldVVer, vver
			}
			return r
		}
		b.node[3] = b.node[2]
		ch := volumetest.Read(b.v, size-512, 512)
		b.run(100 * time.Millisecond)
		pending(b, ch)
		changeDisk(b.v, func(d *disks.Disk) { d.VVer, d.Size = vver, newSize })
		b.c.Wake()
		b.run(100 * time.Millisecond)
		if got := result(b, ch); !errors.Is(got.Err, want) {
			t.Errorf("with %d bytes: %v, want %v", newSize, got.Err, want)
		}
	}
}
