package keeper

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/placement"
)

// A verification is the scrub of one family, the copy that is to replace a disk (see disks.Catalog.Unverified). It is a part
// of the copying, so it obeys the rate of that, and neither the rate nor the hours of scrubs.

const (
	turnLeases  = 30 // lease times after which a brick goes on to another copy, as soon as it has finished a link
	retryLeases = 8  // lease times for which a failed check is repeated
)

// verifyLane is the job lane of the brick with that number. The verifications have their own, because a scrub may pause for hours.
type verifyLane uint32

var errUnrepaired = job.Explain(nil, "a damaged block of the new data cannot be repaired, so the disk keeps its present data",
	"look for a failing or full drive with `petal status`; the conversion continues by itself when the repair succeeds")

// verifyItems returns an item for each copy and each brick whose heads must read it back.
func (k *Keeper) verifyItems() (items []job.Item) {
	s := k.c.Replica.State()
	if s == nil { // the node is starting
		return nil
	}
	for _, d := range s.Copies() {
		var bricks []uint32
		for _, h := range k.headsToVerify(s, d.ID) {
			bricks = append(bricks, h.Brick)
		}
		slices.Sort(bricks)
		for _, number := range slices.Compact(bricks) {
			items = append(items, job.Item{Subject: fmt.Sprint(number), Key: d.ID, Lane: verifyLane(number),
				Name: fmt.Sprintf("reading back the new data of disk %s on %s",
					s.DiskByID(d.Copy.Of).Name, brickName(s, placement.Brick{Server: k.c.Self, Number: number})),
				Run: func(t *job.Task) error { return k.verifyOnBrick(t, d.ID, number) }})
		}
	}
	return items
}

// headsToVerify returns this node's heads that must read a copy back. The copy need not exist.
func (k *Keeper) headsToVerify(s *meta.State, disk meta.ID) []replica.Head {
	var links []placement.LinkID
	if d := s.DiskByID(disk); d != nil && d.Copy != nil {
		links = s.ToVerify(d)
	}
	if len(links) == 0 {
		return nil
	}
	return slices.DeleteFunc(k.c.Replica.Heads(), func(h replica.Head) bool { return !slices.Contains(links, h.Link) })
}

// verifyOnBrick reads a copy back in the links whose heads are on a brick, for one turn.
func (k *Keeper) verifyOnBrick(t *job.Task, disk meta.ID, number uint32) error {
	for end := t.Now() + turnLeases*k.c.Times.Current().Lease; t.Now() < end; {
		s := k.c.Replica.State()
		heads := k.headsToVerify(s, disk)
		i := slices.IndexFunc(heads, func(h replica.Head) bool { return h.Brick == number })
		if i < 0 {
			break
		}
		w := k.workIn(s, heads[i], t)
		if w == nil {
			return job.ErrInterrupted
		}
		if err := w.verify(s.DiskByID(disk)); err != nil {
			return err
		}
		t.Recovered()
	}
	return nil
}

// verify reads and repairs the link's part of a copy. It then records that in the cluster state, unless it has canceled the copy.
func (w *work) verify(d *disks.Disk) error {
	x := scrub{work: w, verifies: true, result: &metapb.Scrubbed{}}
	err := cmp.Or(x.family(d.Family), w.current())
	if w.c.Replica.State().Family(d.Family) != w.state.Family(d.Family) { // the copy is deleted, or a merge may have begun
		return job.ErrInterrupted
	}
	if err == nil {
		err = w.propose(meta.Command(&metapb.CopyVerified{Disk: d.ID[:], Position: w.ID.Position, Ver: w.head.Ver,
			Filling: uint32(w.state.LinkInfo(w.ID).Filling)}))
	}
	if errors.Is(err, change.ErrStale) {
		return job.ErrInterrupted
	}
	return err
}

// lookAgain repeats a check that has failed, so that a brick which is busy for a moment does not make the link start over.
func (x *scrub) lookAgain(look func() (findings, error)) (found findings, _ error) {
	err := x.task.Retry(retryLeases*x.c.Times.Current().Lease, func() (err error) {
		if err = x.current(); err == nil {
			found, err = look()
		}
		return err
	})
	return found, err
}

// paceVerification ends a step in which the bricks have read some bytes. The first finding ends the verification.
func (x *scrub) paceVerification(bytes uint64) error {
	if len(x.result.Findings) > 0 {
		return errUnrepaired
	}
	return x.rest(int((bytes + placement.ChunkSize - 1) / placement.ChunkSize))
}

// cancelReplacement is called when a family has blocks without a good copy, other than lost seals, or with copies that differ.
// If the family is a copy that is to replace a disk, it deletes that copy.
func (w *work) cancelReplacement(f placement.Family) error {
	report := w.c.Replica.State().DamageReport(f)
	if report == nil {
		return nil
	}
	err := w.propose(meta.Command(report))
	if errors.Is(err, change.ErrStale) { // the copy has ended meanwhile
		return nil
	}
	return err
}
