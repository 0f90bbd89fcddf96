package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// snapshot is a snapshot that the run has requested. It was taken at some moment between the times in the fields
// "call" and "ret".
type snapshot struct {
	name      string
	call, ret int64 // logical times, as in attempt
	scheduled bool  // taken by the schedule; its name is not a valid name for a clone
}

// snapshotsMost limits the snapshots of a run, because each is read at the end.
const snapshotsMost = 12

// snapshotsFrom is the first seed that may enable Snapshots.
const snapshotsFrom = 8_000_000

// snapshotsAlways repeatedly takes or deletes a snapshot, uses a clone, or copies the disk, through random
// machines.
func (s *Sim) snapshotsAlways(rng *rand.Rand, until time.Duration) {
	if s.e.now >= until || s.failed() || len(s.snapshots) >= snapshotsMost {
		return
	}
	if m := s.reachAny(rng); m != nil {
		switch x := rng.IntN(10); {
		case x == 0 && len(s.snapshots) > 0:
			name := s.snapshots[rng.IntN(len(s.snapshots))].name
			s.command(m, deleteSnapshot(diskName, name))
		case x < 4 && len(s.snapshots) > 0:
			s.useClone(m, rng)
		case x < 7:
			s.switchDisk(m, rng)
		default:
			s.snapshot(m, func(*snapshot, error) {})
		}
	}
	s.e.after(between(rng, 0, s.scaled(4*time.Second)), nil, nil, func() { s.snapshotsAlways(rng, until) })
}

func (s *Sim) snapshot(m *machine, done func(*snapshot, error)) {
	w, ok := m.proc.(*fullNode)
	if !ok {
		return
	}
	snap := &snapshot{name: fmt.Sprint("s", len(s.snapshots)), call: s.history.now(), ret: forever}
	s.snapshots = append(s.snapshots, snap)
	s.tracef("snapshot %s: through %d", snap.name, m.id)
	w.node.Snapshots().TakeAsync([]cluster.CutDisk{{Disk: diskName, Snapshot: snap.name}}, nil, func(_ *meta.State, err error) {
		if w.life.over {
			return
		}
		s.tracef("snapshot %s: through %d: %v", snap.name, m.id, err)
		if err == nil {
			snap.ret = s.history.now()
			s.report.Counts.Snapshots++
		}
		done(snap, err)
	})
	m.kick()
}

// cloneName is the name of the clone. There is at most one at a time.
const cloneName = "clone"

// useClone makes a clone, writes to it, or deletes it.
func (s *Sim) useClone(m *machine, rng *rand.Rand) {
	w, ok := m.proc.(*fullNode)
	if !ok {
		return
	}
	d := w.node.State().Disk(cloneName)
	if d == nil {
		id := [16]byte{4}
		binary.LittleEndian.PutUint64(id[1:], rng.Uint64())
		from := s.snapshots[rng.IntN(len(s.snapshots))].name
		s.command(m, meta.Command(&metapb.CreateDisk{Id: id[:], Name: cloneName, FromDisk: diskName, FromSnapshot: from}))
		return
	}
	if v, err := w.node.Volume(d.ID); err == nil && w.node.Leased() {
		for range 4 {
			off := uint64(rng.IntN(diskChunks*placement.BlocksPerChunk)) * placement.BlockSize
			fullVolume{w, v}.write(off, bytes.Repeat([]byte{0xcc}, placement.BlockSize), func(error) {})
		}
	}
	if rng.IntN(2) == 0 { // while the writes are in flight
		s.command(m, deleteDisk(cloneName))
	}
	m.kick()
}

func deleteDisk(name string) *metapb.Command {
	return meta.Command(&metapb.DeleteDisk{Name: name})
}

func deleteSnapshot(disk, name string) *metapb.Command {
	return meta.Command(&metapb.DeleteSnapshot{Disk: disk, Name: name})
}

// deleteSnapshots deletes all clones and snapshots. The audit then finds only what the disk needs.
func (s *Sim) deleteSnapshots() {
	m := s.members()[0]
	family := func() *disks.Family {
		st := s.state()
		return st.Family(st.Disk(diskName).Family)
	}
	for _, d := range m.proc.state().Disks() {
		if d.Name != diskName && d.Name != otherName {
			s.propose(m, deleteDisk(d.Name))
		}
	}
	for _, snap := range m.proc.state().Snapshots(m.proc.state().Disk(diskName).ID) {
		s.propose(m, deleteSnapshot(diskName, snap.Name))
	}
	if s.failed() {
		return
	}
	// Only the first epoch and the disk's current epoch may remain.
	if !s.until(endWithin, func() bool {
		return family().EpochCount() <= 2 && slices.Collect(family().DroppedEpochs()) == nil &&
			!slices.ContainsFunc(s.state().Families(), func(f *disks.Family) bool { return f.Dropped })
	}) {
		s.failf("the epochs of deleted snapshots are not merged and freed: %+v", slices.Collect(family().Epochs()))
		return
	}
	if s.cfg.Faults&(Snapshots|Schedules) != 0 {
		s.until(s.scaled(40*time.Second), func() bool { return false }) // wait until covered blocks are erased
		s.readAll()                                                     // merging must not have changed any data
	}
}

// readSnapshots reads every block that was ever touched from each snapshot. It reads half of the snapshots
// directly, and the others through a clone. It checks three things:
//   - Each block has a value that a read could have returned at the time of the snapshot.
//   - All blocks of a snapshot are from the same moment.
//   - All differences from the previous snapshot are reported as changes.
func (s *Sim) readSnapshots() {
	m := s.members()[0]
	disk := m.proc.state().Disk(diskName)
	var before *disks.Snapshot
	var then map[uint64]content
	for i, snap := range s.snapshots {
		x := m.proc.state().Snapshot(disk.ID, snap.name)
		if x == nil {
			continue
		}
		id := [16]byte{3, byte(len(snap.name)), snap.name[1], snap.name[len(snap.name)-1]}
		if i%2 == 0 && !snap.scheduled {
			s.propose(m, meta.Command(&metapb.CreateDisk{Id: id[:], Name: snap.name, FromDisk: diskName, FromSnapshot: snap.name}))
		}
		if s.failed() {
			return
		}
		seen := map[uint64]content{}
		for _, b := range slices.Sorted(maps.Keys(s.history.blocks)) {
			if c, ok := s.readSnapshot(m, x, b); ok {
				seen[b] = c
			}
			if s.failed() {
				return
			}
		}
		if err := s.history.atOneMoment(seen); err != nil {
			s.failf("snapshot %s: %v", snap.name, err)
			return
		}
		for b, c := range seen {
			s.history.add(b, &attempt{kind: opRead, client: len(s.clients), mask: 0xff, seen: c, outcome: done, call: snap.call, ret: snap.ret})
		}
		if before != nil && before.Family == x.Family && before.Epoch < x.Epoch { // otherwise x was requested later but taken earlier
			s.compareSnapshots(m, before, x, then, seen)
		}
		before, then = x, seen
	}
}

// snapshotVolume returns a volume that reads a snapshot, or nil if the node cannot serve it at present.
func (s *Sim) snapshotVolume(m *machine, snap *disks.Snapshot) *volume.Volume {
	w := m.proc.(*fullNode)
	if !w.node.Leased() {
		return nil
	}
	v, err := w.node.SnapshotVolume(snap)
	if clone := w.node.State().Disk(snap.Name); clone != nil {
		v, err = w.node.Volume(clone.ID)
	}
	if err != nil {
		return nil
	}
	return v
}

// compareSnapshots checks that every block that differs between two snapshots is reported as changed.
func (s *Sim) compareSnapshots(m *machine, a, b *disks.Snapshot, then, now map[uint64]content) {
	changed := map[uint64]bool{}
	var ended bool
	var ask func(from placement.Chunk)
	ask = func(from placement.Chunk) {
		v := s.snapshotVolume(m, b)
		if v == nil {
			s.e.after(busyWait, nil, nil, func() { ask(from) })
			return
		}
		now := m.proc.state().Snapshot(a.Disk, a.Name) // its epoch may have been merged
		v.ChangedAsync(now.Epoch, from, func(found []replica.MappedChunk, next placement.Chunk, err error) {
			for _, c := range found {
				for i := range placement.BlocksPerChunk {
					changed[uint64(c.Chunk)*placement.BlocksPerChunk+uint64(i)] = c.Mask>>i&1 != 0
				}
			}
			switch {
			case err != nil:
				s.e.after(busyWait, nil, nil, func() { ask(from) })
			case next <= from:
				ended = true
			default:
				ask(next)
			}
		})
		m.kick()
	}
	ask(0)
	if !s.until(endWithin, func() bool { return ended }) {
		s.failf("the changes from snapshot %s to %s are not reported\n%s", a.Name, b.Name, s.status())
	}
	for _, block := range slices.Sorted(maps.Keys(now)) {
		if then[block] != now[block] && !changed[block] {
			s.failf("block %d was %v in snapshot %s and is %v in %s, and is not said to have changed", block, then[block], a.Name, now[block], b.Name)
			return
		}
	}
}

func (s *Sim) readSnapshot(m *machine, snap *disks.Snapshot, block uint64) (c content, ok bool) {
	off, ended := block*placement.BlockSize, false
	var read func()
	read = func() {
		v := s.snapshotVolume(m, snap)
		if v == nil {
			s.e.after(busyWait, nil, nil, read)
			return
		}
		fullVolume{m.proc.(*fullNode), v}.read(off, placement.BlockSize, func(p []byte, err error) {
			switch {
			case err != nil:
				s.e.after(busyWait, nil, nil, read)
			default:
				c, ended = s.contentOf(p, off), true
			}
		})
		m.kick()
	}
	read()
	if !s.until(endWithin, func() bool { return ended }) {
		s.failf("a read of block %d of snapshot %s does not end\n%s", block, snap.Name, s.status())
	}
	return c, ended
}

// atOneMoment checks that the blocks in seen are from one moment. It returns an error if they contain a write
// B but lack a write A that was acknowledged before B was sent.
func (h *history) atOneMoment(seen map[uint64]content) error {
	var last, lacks *attempt // the last-sent write that is present, and the first-acknowledged one that is missing
	for _, b := range slices.Sorted(maps.Keys(seen)) {
		all := h.blocks[b]
		for i, v := range seen[b] {
			at := slices.IndexFunc(all, func(a *attempt) bool { return a.writes(i) && a.v == v && v != 0 })
			switch {
			case at >= 0 && (last == nil || all[at].call > last.call):
				last = all[at]
			case at < 0 && v != 0:
				return fmt.Errorf("block %d holds %d, which nobody has written", b, v)
			case v == 0 && slices.ContainsFunc(all, func(a *attempt) bool { return a.kind == opZero && a.writes(i) }):
				continue // zeros cannot be attributed to a write
			}
			since := int64(0)
			if at >= 0 {
				if since = all[at].ret; all[at].outcome != done {
					continue
				}
			}
			for _, a := range all {
				if a.writes(i) && a.outcome == done && a.v != v && a.call >= since && (lacks == nil || a.ret < lacks.ret) {
					lacks = a
				}
			}
		}
	}
	if last != nil && lacks != nil && lacks.ret < last.call {
		return errors.New("it has a write without an earlier one that was acknowledged before\nthere: " +
			describe([]*attempt{last}) + "missing: " + describe([]*attempt{lacks}))
	}
	return nil
}

// writes reports whether an attempt may have changed a sector of its block.
func (a *attempt) writes(sector int) bool {
	return a.kind != opRead && a.outcome != never && a.outcome != miscompare && a.mask>>sector&1 != 0
}
