package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// This file has the administrative operations that run while clients use the disk. None of them may disturb
// the clients.

// revokeAlways calls revoke frequently, because a revocation tests only the commands that are in flight at
// that moment.
func (s *Sim) revokeAlways(rng *rand.Rand, until time.Duration) {
	if s.e.now >= until || s.failed() {
		return
	}
	s.revoke(rng)
	s.e.after(between(rng, 0, s.scaled(time.Second)), nil, nil, func() { s.revokeAlways(rng, until) })
}

// revoke acts like PERSISTENT RESERVE OUT with PREEMPT, or LOGICAL UNIT RESET. Once it has completed, no
// command that was admitted earlier may newly take effect (docs/internals/protocol.md, Barriers).
func (s *Sim) revoke(rng *rand.Rand) {
	m := s.reachAny(rng)
	if m == nil {
		return
	}
	w, ok := m.proc.(*fullNode)
	d := m.proc.state().Disk(diskName)
	if !ok || d == nil {
		return
	}
	vver := d.VVer // the barrier raises the disk's version above this one
	s.tracef("revoke: through %d, commands of vver %d", m.id, vver)
	done := func(err error) {
		if w.life.over {
			return
		}
		s.tracef("revoke: through %d, commands of vver %d: %v", m.id, vver, err)
		if err == nil {
			s.report.Counts.Barriers++
			s.history.fence(vver)
		}
	}
	if rng.IntN(2) == 0 {
		w.node.ResetAsync(d.ID, false, done)
	} else {
		r := w.node.Reservations(d.ID)
		value, version := r.Load()
		if s.cfg.Faults&Hosts == 0 { // otherwise the simulated hosts own the value
			value = []byte(fmt.Sprint("held through ", m.id))
		}
		r.StoreAsync(value, version, true, done)
	}
	m.kick()
}

// resize doubles the size of the disk, or restores it.
func (s *Sim) resize(rng *rand.Rand) {
	m := s.reachAny(rng)
	if m == nil {
		return
	}
	d := m.proc.state().Disk(diskName)
	size := uint64(diskChunks * placement.ChunkSize)
	if d.Size == size {
		size *= 2
	}
	s.report.Counts.Resizes++
	s.command(m, meta.Command(&metapb.UpdateDisk{Name: diskName, Size: &size, AllowShrink: true}))
}

// otherName is the name of the disk that churn creates and deletes.
const otherName = "other"

func (s *Sim) churn(rng *rand.Rand) {
	m := s.reachAny(rng)
	if m == nil {
		return
	}
	s.report.Counts.Churns++
	if m.proc.state().Disk(otherName) != nil {
		s.command(m, meta.Command(&metapb.DeleteDisk{Name: otherName}))
		return
	}
	id := [16]byte{2}
	for i := range 4 {
		id[4+i] = byte(rng.Uint32())
	}
	s.command(m, meta.Command(&metapb.CreateDisk{
		Id: id[:], Name: otherName, Size: diskChunks * placement.ChunkSize, BlockSize: placement.BlockSize, Scheme: s.scheme.String(), Links: s.links(),
		Home: s.home, Classes: s.classes.forNewDisk(id),
	}))
}

// command proposes a command. A refusal does not fail the run, because the command may race with other
// commands.
func (s *Sim) command(m *machine, cmd *metapb.Command) {
	s.tracef("operator: through %d: %T", m.id, cmd.Kind)
	m.proc.propose(cmd, func(_ *meta.State, err error) { s.tracef("operator: %T: %v", cmd.Kind, err) })
	m.kick()
}
