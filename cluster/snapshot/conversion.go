package snapshot

import (
	"cmp"
	"slices"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// convert performs a pass of a conversion (see disks.Conversion). Each pass has its own snapshot of the disk.
// convert first copies the snapshots that are older than the pass's snapshot, and then the pass's snapshot itself.
func (c *copier) convert(t *job.Task, pass uint32) error {
	for advanced := false; ; advanced = true {
		d, _, err := c.disks()
		switch {
		case err != nil:
			return err
		case d.Copy.Conversion.Next != "":
			if err = c.clearBeyondNext(t, pass); err == nil {
				err = c.copyChanges(t, pass, d.Copy.At)
			}
		case advanced:
			return nil
		}
		if err != nil {
			return err
		}
		s, err := c.m.propose(t, meta.Command(&metapb.AdvanceConversion{Disk: c.id[:], Run: c.run, Pass: pass}))
		if err != nil {
			return err
		}
		c.run++
		if c.to, err = c.m.c.Volumes.Volume(s, c.id); err != nil {
			return job.ErrInterrupted
		}
	}
}

// clearBeyondNext prepares the copy for a snapshot that is smaller than the base, which is the snapshot whose
// contents the copy currently has. It erases the part of the copy that lies beyond the end of the smaller snapshot.
// If that data stayed, it would reappear in a later, larger snapshot.
func (c *copier) clearBeyondNext(t *job.Task, pass uint32) error {
	return c.retry(t, func() error {
		_, base, next, err := c.reading(pass)
		if err != nil || base == nil || base.Size <= next.Size {
			return err
		}
		return t.Await(func(done func(error)) { c.to.Zero(next.Size, base.Size-next.Size, true, done) })
	})
}

// differences lists the blocks in which the snapshot "next" may differ from the snapshot "base". v is the
// volume of "next". If "base" is nil, differences lists the blocks that hold data.
//
// Usually "next" descends from "base". If it does not, the list includes the changes of both since their
// branches diverged, or all data of both if they are unrelated.
func (c *copier) differences(t *job.Task, s *meta.State, base, next *disks.Snapshot, v *volume.Volume, from placement.Chunk) (page, error) {
	if base == nil {
		return changed(t, v, 0, from)
	}
	common := s.CommonEpoch(next, base)
	switch {
	case (base.Gaps == nil) != (next.Gaps == nil), next.ClearedSince(&base.Loss) != placement.Positions{}:
		common = 0 // a gap hides common data from one of the two snapshots
	case common == base.Epoch:
		return changed(t, v, common, from)
	case base.Size < next.Size: // the copy lacks the common data beyond the end of base
		common = 0
	}
	p, err := changed(t, v, common, from)
	if err != nil || uint64(from)*placement.ChunkSize >= base.Size {
		return p, err
	}
	if v, err = c.m.c.Volumes.Snapshot(s, base); err != nil {
		return p, err
	}
	other, err := changed(t, v, common, from)
	return p.union(other), err
}

// union combines two pages that begin at the same chunk. The result ends where the shorter one does.
func (p page) union(other page) page {
	out, all := page{next: min(p.next, other.next)}, slices.Concat(p.found, other.found)
	slices.SortFunc(all, func(a, b replica.MappedChunk) int { return cmp.Compare(a.Chunk, b.Chunk) })
	for _, x := range all {
		if n := len(out.found); n > 0 && out.found[n-1].Chunk == x.Chunk {
			out.found[n-1].Mask |= x.Mask
		} else if x.Chunk < out.next {
			out.found = append(out.found, x)
		}
	}
	return out
}
