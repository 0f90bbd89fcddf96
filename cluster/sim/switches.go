package sim

import (
	"math/rand/v2"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/placement"
)

// copyName is the name of the one copy of the disk that there is at a time.
const copyName = "copy"

// copier is a process that copies the disk and then has it go on as the copy.
type copier struct {
	s     *Sim
	m     *machine
	w     *fullNode
	ended bool
}

// switchDisk has a machine copy the disk, while it is used, and switch to the copy. What another
// process has left of one is deleted.
func (s *Sim) switchDisk(m *machine, rng *rand.Rand) {
	w, ok := m.proc.(*fullNode)
	if !ok || s.copier != nil && !s.copier.ended && !s.copier.w.life.over {
		return
	}
	st := w.node.State()
	if st.Disk(copyName) != nil {
		s.command(m, deleteDisk(copyName))
		return
	}
	links, scheme := s.links(), s.scheme
	if s.cfg.Faults&harmful == 0 { // else the other copies of what the victim holds are spared
		links = []uint32{0, 16, 32}[rng.IntN(3)]
		if scheme = s.upkeep.nextScheme(); scheme.Seals() {
			links = max(links, 16)
		}
	}
	x := &copier{s: s, m: m, w: w}
	s.copier = x
	id := [16]byte{5}
	for i := range 4 {
		id[4+i] = byte(rng.Uint32())
	}
	disk := st.Disk(diskName)
	s.tracef("copy: through %d, %v, %d links", m.id, scheme, links)
	m.proc.propose(meta.Command(&metapb.CreateDisk{
		Id: id[:], Name: copyName, Size: disk.Size, BlockSize: uint32(disk.BlockSize), Scheme: scheme.String(), Links: links,
	}), func(_ *meta.State, err error) {
		if x.failed(err) {
			return
		}
		s.snapshot(m, func(first *snapshot, err error) {
			if !x.failed(err) {
				x.copy(first.name, "", func(err error) { x.switchTo(first, err) })
			}
		})
	})
	m.kick()
}

// failed reports whether the copier is to give up.
func (x *copier) failed(err error) bool {
	if x.w.life.over {
		return true
	}
	if err != nil {
		x.s.tracef("copy: through %d: %v", x.m.id, err)
		x.ended = true
	}
	return err != nil
}

// switchTo has the disk go on as the copy, which has what the first snapshot has.
func (x *copier) switchTo(first *snapshot, err error) {
	if x.failed(err) {
		return
	}
	last := x.s.newSnapshot()
	x.loseAnswers()
	x.w.node.SwitchDiskAsync(diskName, copyName, last.name, func(copied func(error)) {
		x.copy(last.name, first.name, func(err error) {
			x.s.faults.deafen()
			copied(err)
		})
	}, func(_ *meta.State, err error) {
		if x.failed(err) {
			return
		}
		last.ret, x.ended = x.s.history.now(), true
		x.s.report.Counts.Switches++
		x.s.tracef("copy: through %d: the disk goes on as the copy", x.m.id)
	})
	x.m.kick()
}

// loseAnswers has a machine get all answers late until hosts' commands wait for the switch, and then
// resets all connections. So it has to ask in the old family which writes were done.
func (x *copier) loseAnswers() {
	n := x.s.faults
	if !n.has(Reset) || n.over {
		return
	}
	late := x.s.machine(x.s.clients[n.looks.IntN(len(x.s.clients))].node)
	for _, m := range x.s.machines {
		if m != late {
			x.s.net.edge(m.id, late.id).slow = x.s.scaled(40 * time.Millisecond)
		}
	}
	var look func()
	look = func() {
		over := n.over || x.ended || x.w.life.over
		if !over && !x.s.state().Disk(diskName).ReadsHeld {
			x.s.e.after(100*time.Microsecond, nil, nil, look)
			return
		}
		for i, a := range x.s.machines {
			if a != late {
				x.s.net.heal(a.id, late.id)
			}
			for _, b := range x.s.machines[:i] {
				x.s.net.reset(a.id, b.id)
			}
		}
	}
	look()
}

// deafen may have a machine not hear that the disk has switched, while it serves on until its lease ends.
func (n *nemesis) deafen() {
	if n.has(LossyRaft) && !n.over && n.looks.IntN(2) == 0 {
		n.later(n.s.times.Lease, n.each(n.target(), func(way *edge) { way.lossy = 1 }))
	}
}

// copy writes to the copy what a snapshot has, or what has changed since an earlier one.
func (x *copier) copy(snapshot, since string, done func(error)) {
	st := x.w.node.State()
	disk := st.Disk(diskName)
	snap, into := st.Snapshot(disk.ID, snapshot), st.Disk(copyName)
	var after placement.Epoch
	if since != "" {
		earlier := st.Snapshot(disk.ID, since)
		if earlier == nil {
			done(meta.NoDisk(since))
			return
		}
		after = earlier.Epoch
	}
	if snap == nil || into == nil { // somebody has deleted it
		done(meta.NoDisk(copyName))
		return
	}
	from, err := x.w.node.SnapshotVolume(snap)
	if err != nil {
		done(err)
		return
	}
	to, err := x.w.node.Volume(into.ID)
	if err != nil {
		done(err)
		return
	}
	left, first := 1, error(nil)
	part := func(err error) {
		if err != nil && first == nil {
			first = err
		}
		if left--; left == 0 && !x.w.life.over {
			done(first)
		}
	}
	var list func(at placement.Chunk)
	list = func(at placement.Chunk) {
		from.ChangedAsync(after, at, func(found []replica.MappedChunk, next placement.Chunk, err error) {
			for _, c := range found {
				for i := range placement.BlocksPerChunk {
					if c.Mask>>i&1 == 0 {
						continue
					}
					left++
					off := uint64(c.Chunk)*placement.ChunkSize + uint64(i)*placement.BlockSize
					fullVolume{x.w, from}.read(off, placement.BlockSize, func(p []byte, err error) {
						if err != nil {
							part(err)
							return
						}
						fullVolume{x.w, to}.write(off, p, part)
					})
				}
			}
			if err == nil && next > at {
				list(next)
				return
			}
			part(err)
		})
		x.m.kick()
	}
	list(0)
}
