package integration

import (
	"context"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
)

// modelFlushes are the commands after which the earlier writes to a write-back disk must be durable.
var modelFlushes = []struct {
	name string
	cdb  func() initiator.CDB
	in   int // bytes that it reads
}{
	{"SYNCHRONIZE CACHE", func() initiator.CDB { return initiator.SyncCache10(0, 0) }, 0},
	{"SYNCHRONIZE CACHE with IMMED", func() initiator.CDB { c := initiator.SyncCache16(0, 0); c[1] |= 0x02; return c }, 0},
	{"READ with FUA", func() initiator.CDB { c := initiator.Read16(0, cachedSize/modelBlock); c[1] |= 0x08; return c }, cachedSize},
	{"VERIFY", func() initiator.CDB { return initiator.Verify16(0, cachedSize/modelBlock) }, 0},
	{"START STOP UNIT", func() initiator.CDB { return initiator.StartStopUnit(0) }, 0},
}

// cachedSize is the size of the disks of flushElsewhere. Each MiB belongs to another link.
const cachedSize = 12 << 20

// scratchDisk creates a disk that belongs to one trial, which must delete it.
func (m *modelRun) scratchDisk(size int, scheme string, flags ...string) *shadowDisk {
	d := &shadowDisk{site: m.home, name: m.newName("scratch"), block: modelBlock, sessions: map[*node]*initiator.Disk{}}
	d.shadow = shadow{data: make([]byte, size), scheme: scheme}
	d.guarded = slices.Contains(flags, "--to")
	flags = append(flags, d.openFlag()...)
	m.do(m.home, append([]string{"disk", "create", d.name, "--size", fmt.Sprint(size, "B"), "--block-size", fmt.Sprint(d.block),
		"--scheme", scheme}, flags...)...)
	return d
}

// pickTwoNodes returns two different nodes of the first cluster.
func (m *modelRun) pickTwoNodes() (a, b *modelNode) {
	a = m.pickNode(m.home)
	return a, pickFrom(m, m.live(m.home), func(n *modelNode) bool { return n != a })
}

// flushElsewhere writes to write-back disks through one node, flushes them through another, and immediately kills the
// first node or all. One disk is spread over all nodes, and the other lies on the first.
func flushElsewhere(m *modelRun) {
	writer, flusher := m.pickTwoNodes()
	disks := []*shadowDisk{
		m.scratchDisk(cachedSize, "stripe", "--write-back", "--home", api.NoHome),
		m.scratchDisk(cachedSize, "stripe", "--write-back", "--home", writer.name),
	}
	caching := time.After(modelGuardTime)
	if m.soak && m.oneIn(2) { // a flush of the second disk also covers the first
		slices.Reverse(disks)
	}
	for _, d := range disks {
		m.session(d, writer) // first, so that the host is known to have several paths and is not redirected
		m.session(d, flusher)
	}
	killed := []*modelNode{writer}
	if m.oneIn(2) {
		killed = m.home.nodes
	}
	<-caching
	for _, d := range disks {
		flush := modelFlushes[m.rng.IntN(len(modelFlushes))]
		m.logf("%s: write and unmap %s; %s: %s", writer.name, d, flusher.name, flush.name)
		disk := m.session(d, writer)
		for i, offset := range m.rng.Perm(cachedSize >> 20) {
			offset, data := offset<<20, m.newData(offset<<20, 2*modelBlock)
			m.change(d, offset, data, func(ctx context.Context) error { return disk.Write(ctx, d.lba(offset), data) })
			if i%3 == 0 {
				m.change(d, offset, make([]byte, modelBlock), func(ctx context.Context) error {
					return disk.Unmap(ctx, initiator.Extent{LBA: d.lba(offset), Blocks: 1})
				})
			}
		}
		disk = m.session(d, flusher)
		m.must(m.send(func(ctx context.Context) error {
			_, err := disk.Command(ctx, flush.cdb(), nil, make([]byte, flush.in))
			return err
		}))
	}
	m.restart(killed, func(n *modelNode) { n.kill() }, func() {})
	for _, d := range disks {
		m.logOut(d)
		m.verify(d)
		m.deleteDisk(d)
	}
}
