package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"petal/target/initiator"
	"petal/target/scsi"
)

// address returns where a node offers a disk.
func (m *modelRun) address(d *shadowDisk, n *modelNode) (initiator.URL, error) {
	now, err := n.client().Disk(m.t.Context(), d.name)
	if err != nil || len(now.Exports) != 1 {
		return initiator.URL{}, errors.Join(err, fmt.Errorf("disk %s has the exports %v", d, now.Exports))
	}
	return initiator.URL{Host: n.portals[0], Target: now.Exports[0].Target, LUN: uint64(now.Exports[0].LUN)}, nil
}

// session returns the host's session with a disk at a node. Sessions stay open through rollbacks, resizes and changes of
// scheme. The host rescans the disk when it expects another size.
func (m *modelRun) session(d *shadowDisk, n *modelNode) *initiator.Disk {
	ctx, cancel := context.WithTimeout(m.t.Context(), runLimit)
	defer cancel()
	if d.sessions[n.node] == nil {
		m.await("a login to "+d.name, func() error {
			at, err := m.address(d, n)
			if err != nil {
				return err
			}
			count := func(initiator.Event) { m.interruptions.Add(1) }
			s, err := initiator.Dial(ctx, at, initiator.Options{Reconnect: noLimit, OnEvent: count}) // its node may be dead for a whole phase
			if err == nil {
				m.t.Cleanup(s.Close)
				d.sessions[n.node] = &initiator.Disk{Session: s}
			}
			return err
		})
	}
	m.await("the size of "+d.name, func() error {
		disk := d.sessions[n.node]
		size := disk.Capacity.Blocks * uint64(disk.Capacity.BlockLength)
		if size == uint64(len(d.data)) {
			return nil
		}
		disk, err := initiator.OpenDisk(ctx, disk.Session)
		if err == nil {
			d.sessions[n.node] = disk
		}
		return errors.Join(err, fmt.Errorf("it has %d bytes, want %d", size, len(d.data)))
	})
	disk := d.sessions[n.node]
	if int(disk.Capacity.BlockLength) != d.block {
		m.fatalf("disk %s has blocks of %d bytes, want %d", d, disk.Capacity.BlockLength, d.block)
	}
	return disk
}

// logOut ends the host's sessions with a disk.
func (m *modelRun) logOut(d *shadowDisk) {
	ctx, cancel := context.WithTimeout(m.t.Context(), runLimit)
	defer cancel()
	for _, disk := range d.sessions {
		disk.Session.Logout(ctx) // a node may have ended the session first
		disk.Session.Close()
	}
	clear(d.sessions)
}

// dropSessions closes the host's sessions at a node that is going away.
func (m *modelRun) dropSessions(n *modelNode) {
	for _, d := range m.disks {
		if disk := d.sessions[n.node]; disk != nil {
			disk.Session.Close()
			delete(d.sessions, n.node)
		}
	}
}

func senseOf(err error) scsi.Sense {
	if e, ok := errors.AsType[*initiator.StatusError](err); ok {
		return e.Sense
	}
	return scsi.Sense{}
}

// outOfTime reports whether an answer only means that the node was too slow. A slow node may lose its lease several times
// during one command, and each new session then answers with a unit attention.
func outOfTime(err error) bool {
	e, ok := errors.AsType[*initiator.StatusError](err)
	return ok && (e.Status == scsi.StatusBusy || e.Status == scsi.StatusTaskSetFull ||
		e.Sense.Key == scsi.KeyUnitAttention && e.Sense.Code == scsi.CodeNexusLoss ||
		e.Sense.Key == scsi.KeyCopyAborted && (e.Sense.Code == scsi.CodeNone || e.Sense.Code == scsi.CodeCopyUnderrun))
}

// send sends a command again for as long as the node is too slow, as hosts do, and returns the final answer.
func (m *modelRun) send(command func(context.Context) error) (err error) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), runLimit)
	defer cancel()
	m.await("a final answer to a host's command", func() error {
		if err = command(ctx); outOfTime(err) {
			return err
		}
		return nil
	})
	return err
}

func (d *shadowDisk) lba(offset int) uint64    { return uint64(offset / d.block) }
func (d *shadowDisk) blocks(length int) uint32 { return uint32(length / d.block) }

func (d *shadowDisk) blockRange(offset, length int) scsi.BlockRange {
	return scsi.BlockRange{LBA: d.lba(offset), Blocks: d.blocks(length)}
}

func (m *modelRun) read(d *shadowDisk, n *modelNode, offset, length int) ([]byte, error) {
	disk, data := m.session(d, n), make([]byte, length)
	return data, m.send(func(ctx context.Context) error { return disk.Read(ctx, d.lba(offset), data) })
}

// verify reads a whole disk through a random node. Exactly the lost blocks must fail.
func (m *modelRun) verify(d *shadowDisk) {
	m.t.Helper()
	n, from := m.pickNode(d.site), 0
	what := fmt.Sprintf("disk %s, read at %s,", d, n.name)
	for _, to := range append(slices.Sorted(slices.Values(d.lost)), len(d.data)) {
		if from < to {
			got, err := m.read(d, n, from, to-from)
			if err != nil {
				m.fatalf("%s fails between the offsets %d and %d: %v", what, from, to, err)
			}
			m.compare(what, from, got, d.data[from:to])
		}
		if from = to + modelBlock; to < len(d.data) {
			if _, err := m.read(d, n, to, modelBlock); senseOf(err).Key != scsi.KeyMediumError {
				m.fatalf("%s has a lost block at offset %d, and the answer is %v", what, to, err)
			}
		}
	}
}

// change sends a command that gives a range new data, and updates the shadow. On full bricks the command may be refused
// for lack of space; each sector must then be old or new.
func (m *modelRun) change(d *shadowDisk, offset int, data []byte, command func(context.Context) error) {
	m.t.Helper()
	err, old := m.send(command), d.data[offset:offset+len(data)]
	switch {
	case err == nil:
		copy(old, data)
		d.lost = slices.DeleteFunc(d.lost, func(at int) bool { return offset <= at && at < offset+len(data) })
	case m.full && d.site == m.home && senseOf(err).Code == scsi.CodeSpaceAllocFailed:
		m.logf("    is refused for lack of space")
		got, err := m.read(d, m.live(d.site)[0], offset, len(data))
		m.must(err)
		for at := 0; at < len(data); at += modelSector {
			if sector := data[at : at+modelSector]; bytes.Equal(got[at:at+modelSector], sector) {
				copy(old[at:], sector)
			}
		}
		m.compare("after a refused write, disk "+d.name, offset, got, old)
	default:
		m.fatalf("disk %s, %d bytes at offset %d: %v", d, len(data), offset, err)
	}
}

// mayWrite reports whether a host may currently try to write the given number of bytes.
func (m *modelRun) mayWrite(d *shadowDisk, length int) bool {
	return m.full || m.afford(d.site, length+2*modelChunk)
}

func (m *modelRun) write(d *shadowDisk, offset, length int) {
	m.t.Helper()
	n, data := m.pickNode(d.site), m.newData(offset, length)
	m.logf("%s: write %s, %d bytes at %d", n.name, d, length, offset)
	disk := m.session(d, n)
	m.change(d, offset, data, func(ctx context.Context) error { return disk.Write(ctx, d.lba(offset), data) })
}

func (m *modelRun) unmap(d *shadowDisk, offset, length int) {
	m.t.Helper()
	n := m.pickNode(d.site)
	m.logf("%s: unmap %s, %d bytes at %d", n.name, d, length, offset)
	disk := m.session(d, n)
	m.change(d, offset, make([]byte, length), func(ctx context.Context) error {
		err := disk.Unmap(ctx, initiator.Extent{LBA: d.lba(offset), Blocks: d.blocks(length)})
		if senseOf(err).Code == scsi.CodeSpaceAllocFailed && (offset|length)%modelBlock == 0 {
			return fmt.Errorf("an unmap of whole blocks must not need space: %v", err)
		}
		return err
	})
}

func opWrite(m *modelRun) bool {
	d := m.pickWritable(anyDisk)
	if d == nil {
		return false
	}
	offset, length := m.pickRange(d, 1<<20)
	if !m.mayWrite(d, length) {
		return false
	}
	m.write(d, offset, length)
	return true
}

func opWriteSame(m *modelRun) bool {
	d := m.pickWritable(anyDisk)
	if d == nil {
		return false
	}
	offset, length := m.pickRange(d, 1<<20)
	if !m.mayWrite(d, length) {
		return false
	}
	n, block := m.pickNode(d.site), m.newData(offset, d.block)
	m.logf("%s: write same %s, %d bytes at %d", n.name, d, length, offset)
	disk := m.session(d, n)
	m.change(d, offset, bytes.Repeat(block, length/d.block), func(ctx context.Context) error {
		_, err := disk.Command(ctx, initiator.WriteSame16(d.lba(offset), d.blocks(length), 0), block, nil)
		return err
	})
	return true
}

func opUnmap(m *modelRun) bool {
	d := m.pickWritable(anyDisk)
	if d == nil || !m.mayWrite(d, 0) { // the blocks at the edges may be written
		return false
	}
	offset, length := m.pickRange(d, 1<<20)
	m.unmap(d, offset, length)
	return true
}

func opRead(m *modelRun) bool {
	d := m.pickDisk(anyDisk)
	if d != nil {
		m.logf("read %s", d)
		m.verify(d)
	}
	return d != nil
}

func opRefuseWrite(m *modelRun) bool {
	d := m.pickDisk(func(d *shadowDisk) bool { return d.readOnly })
	if d == nil && opExportSnapshot(m) {
		d = m.disks[len(m.disks)-1]
	}
	if d == nil {
		return false
	}
	disk, data := m.session(d, m.pickNode(d.site)), m.newData(0, modelBlock)
	m.logf("write the read-only disk %s", d)
	if err := m.send(func(ctx context.Context) error { return disk.Write(ctx, 0, data) }); senseOf(err).Key != scsi.KeyDataProtect {
		m.fatalf("a write to the read-only disk %s: %v", d, err)
	}
	return true
}

// modelCopy is a copy that a host offloads. Offsets and the length are in bytes.
type modelCopy struct {
	from, to             *shadowDisk
	fromOffset, toOffset int
	length               int
	source, destination  offloader // the sessions, both opened at one node
}

// pickCopy returns a copy of least to most bytes between suitable disks, or within one. It is nil if there is none.
func (m *modelRun) pickCopy(least, most int, suitable func(from, to *shadowDisk) bool) *modelCopy {
	to := m.pickWritable(func(d *shadowDisk) bool { return d.intact() })
	if to == nil {
		return nil
	}
	from := m.pickDisk(func(d *shadowDisk) bool { return d.site == to.site && d.intact() && suitable(d, to) })
	if from == nil {
		return nil
	}
	unit := []int{max(from.block, to.block), modelChunk}[m.rng.IntN(2)]
	c := &modelCopy{from: from, to: to, length: m.between(least, most, unit)}
	if from == to { // the ranges must not overlap
		c.fromOffset = m.between(0, len(to.data)-2*c.length, unit)
		c.toOffset = m.between(c.fromOffset+c.length, len(to.data)-c.length, unit)
		if m.oneIn(2) {
			c.fromOffset, c.toOffset = c.toOffset, c.fromOffset
		}
	} else {
		c.fromOffset, c.toOffset = m.between(0, len(from.data)-c.length, unit), m.between(0, len(to.data)-c.length, unit)
	}
	if !m.mayWrite(to, c.length) {
		return nil
	}
	n := m.pickNode(to.site)
	c.source, c.destination = offloader{m.session(from, n), m.t}, offloader{m.session(to, n), m.t}
	m.logf("%s: copy %d bytes from %s at %d to %s at %d", n.name, c.length, from, c.fromOffset, to, c.toOffset)
	return c
}

func anyDisks(_, _ *shadowDisk) bool { return true }

// offload performs a copy. The sessions of two disks with different homes may be at different nodes, and the copy is
// then refused. It is also refused if the node has lost its lease, and the source's session has not reconnected yet. Like a host,
// offload writes the data itself in these cases.
func (m *modelRun) offload(c *modelCopy, command func(*modelCopy) error) {
	m.t.Helper()
	data := bytes.Clone(c.from.data[c.fromOffset : c.fromOffset+c.length])
	m.change(c.to, c.toOffset, data, func(ctx context.Context) error {
		before, err := m.interruptions.Load(), command(c)
		if code := senseOf(err).Code; c.from == c.to || code != scsi.CodeTokenUnusable && code != scsi.CodeCopyTargetNotReachable {
			return err
		}
		c.source.Command(ctx, initiator.TestUnitReady(), nil, nil) // any answer comes after the event of a reconnection
		if !c.from.homed && !c.to.homed && m.interruptions.Load() == before {
			return err
		}
		m.logf("    is refused, and the host writes the data")
		return c.destination.Write(ctx, c.to.lba(c.toOffset), data)
	})
}

func (c *modelCopy) extended() error {
	from, to := c.from.lba(c.fromOffset), c.to.lba(c.toOffset)
	return c.destination.xcopy(c.source.device(), c.destination.device(), from, to, uint16(c.from.blocks(c.length)))
}

// byToken copies as Windows does: it believes that GOOD means all blocks, and does not ask how many were written.
func (c *modelCopy) byToken() error {
	for done := 0; done < c.length; {
		made, err := c.source.populate(1, c.from.blockRange(c.fromOffset+done, c.length-done))
		if err != nil {
			return err
		}
		length := int(made.Blocks) * c.from.block
		if err := c.writeToken(made.Token, done, length); err != nil {
			return err
		}
		done += length
	}
	return nil
}

func (c *modelCopy) writeToken(token *scsi.Token, at, length int) error {
	list := scsi.WriteUsingToken{Token: *token, Ranges: []scsi.BlockRange{c.to.blockRange(c.toOffset+at, length)}}
	return c.destination.send(scsi.SAWriteUsingToken, 2, list.Append(nil))
}

func opExtendedCopy(m *modelRun) bool {
	c := m.pickCopy(modelChunk, 1<<20, anyDisks)
	if c != nil {
		m.logf("    by EXTENDED COPY")
		m.offload(c, (*modelCopy).extended)
	}
	return c != nil
}

func opCopyByToken(m *modelRun) bool {
	c := m.pickCopy(modelChunk, 1<<20, anyDisks)
	if c != nil {
		m.logf("    by token")
		m.offload(c, (*modelCopy).byToken)
	}
	return c != nil
}

// opCopyByMap makes a copy that may be done by map. That depends on timing, so the first copy of a run is
// repeated until it is. The first copy stays within one disk, because two disks with the same scheme may be
// placed differently.
func opCopyByMap(m *modelRun) bool {
	if !m.referenced && m.disturbed() {
		return false
	}
	c := m.pickCopy(1<<20+modelChunk, 1<<20+2*modelChunk, func(from, to *shadowDisk) bool {
		return from == to && !to.copied || m.referenced && from.scheme == to.scheme
	})
	if c == nil {
		return false
	}
	for _, d := range []*shadowDisk{c.from, c.to} {
		if !d.byMap {
			m.do(d.site, "disk", "set", d.name, "--offload", "map", "--no-wait")
			d.byMap, d.lent = true, true
		}
	}
	command := (*modelCopy).extended
	if m.oneIn(2) {
		m.logf("    by token")
		command = (*modelCopy).byToken
	}
	m.await("a copy goes by map", func() error {
		m.offload(c, command)
		for _, x := range m.sources(c.from) {
			m.referenced = m.referenced || x.Referenced > 0
		}
		if !m.referenced {
			return errors.New("nothing refers to a snapshot of " + c.from.name)
		}
		return nil
	})
	return true
}

func opRefuseOverlap(m *modelRun) bool {
	c := m.pickCopy(modelChunk, 1<<20, func(from, to *shadowDisk) bool { return from == to })
	if c == nil {
		return false
	}
	c.fromOffset = min(c.fromOffset, c.toOffset)
	c.toOffset = c.fromOffset + modelBlock
	m.logf("    but from %d to %d, so that the ranges overlap", c.fromOffset, c.toOffset)
	if err := m.send(func(context.Context) error { return c.extended() }); senseOf(err).Key != scsi.KeyIllegalRequest {
		m.fatalf("a copy whose ranges overlap: %v", err)
	}
	return true
}

// opRefuseShortToken writes a token to a longer range, which must not succeed. Then it makes the copy properly.
func opRefuseShortToken(m *modelRun) bool {
	if m.full {
		return false
	}
	c := m.pickCopy(modelChunk, 1<<20, anyDisks)
	if c == nil {
		return false
	}
	m.logf("    first with a token for one block of 4 KiB")
	var made scsi.TokenInfo
	m.must(m.send(func(context.Context) (err error) {
		made, err = c.source.populate(1, c.from.blockRange(c.fromOffset, modelBlock))
		return err
	}))
	if c.writeToken(made.Token, 0, c.length) == nil {
		m.fatalf("a token for %d bytes was written to %d bytes of disk %s, and the answer is GOOD", modelBlock, c.length, c.to)
	}
	m.offload(c, (*modelCopy).byToken)
	return true
}
