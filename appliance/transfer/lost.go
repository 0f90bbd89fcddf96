package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/placement"
)

// A stream marks the blocks that are permanently lost, so that one lost block does not prevent all others
// from being sent. The receiver makes the marked blocks unreadable too.

// loss returns the record of lost data that the selected snapshot or disk has in a state.
func (c *contents) loss(s *meta.State) *disks.Loss {
	if c.snapshot != nil {
		return &cmp.Or(health.SnapshotOfCut(s, c.disk.ID, c.snapshot.Cut), c.snapshot).Loss
	}
	return &cmp.Or(s.DiskByID(c.disk.ID), c.disk).Loss
}

// mayBeUnreadable reports whether the cluster knows of unreadable blocks in a snapshot. It also counts those of the
// snapshot's disk, because the heads list a new snapshot only after a moment, and only a limited number of them.
func mayBeUnreadable(s *meta.State, x *disks.Snapshot) bool {
	listed := func(p *metapb.LostPart) bool {
		return meta.ID(p.Disk) == x.Disk && (meta.ID(p.Cut) == x.Cut || meta.ID(p.Cut) == meta.ID{})
	}
	family := s.Family(x.Family)
	return x.Gaps != nil || family != nil &&
		slices.ContainsFunc(s.LinksIn(family.GMap), func(id placement.LinkID) bool { return slices.ContainsFunc(s.LostBlocks(id), listed) })
}

// followsLoss reports whether the snapshot x is whole, although its disk has lost data since the snapshot base was taken.
// A loss marks all existing snapshots, and clearing it does not change them. In a replica, only the labels show it.
// A recovery marks no snapshots, but a replica may have later ones, which the lost nodes have sent.
func followsLoss(s *meta.State, base, x *disks.Snapshot) bool {
	lacksData := func(x *disks.Snapshot) bool { return !x.LostSince.IsZero() || mayBeUnreadable(s, x) }
	labelled := func(y *disks.Snapshot) bool { return y.Created.After(base.Created) && hasLossLabel(y) }
	return !lacksData(x) && (lacksData(base) || s.RecoveredAfter(base.Created) || slices.ContainsFunc(s.Snapshots(x.Disk), labelled))
}

// confirmLoss returns an error if the snapshot has lost writes since it was opened. Reads have then returned zeros or
// older data without an error, while the header of the stream claims that the snapshot is whole.
func (c *contents) confirmLoss(ctx context.Context) error {
	if err := retry(ctx, listTimeout, func() error { return c.node.Sync(ctx) }); err != nil {
		return err
	}
	if c.loss(c.node.State()).Lost == c.snapshot.Lost {
		return nil
	}
	return &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("disk %q has lost data while it was being sent", c.disk.Name),
		Advice: "`petal status` describes the loss; another attempt sends what remains"}
}

// withCleared adds the chunks of the cleared links to a page of changed chunks, which begins at from and ends before
// next. It returns the new page and its end.
func (c *contents) withCleared(changed chunkMasks, from, next placement.Chunk) (chunkMasks, placement.Chunk) {
	s := c.node.State()
	family := s.Family(c.since.Family)
	if family == nil { // the disk is deleted, which confirmSince reports
		return changed, next
	}
	g, masks := s.GMap(family.GMap), maps.Collect(changed)
	next = min(next, placement.Chunk(chunksOf(0, c.volume.Size())))
	return func(yield func(placement.Chunk, placement.Mask) bool) {
		for chunk := from; chunk < next; chunk++ {
			mask := masks[chunk]
			if c.cleared.Has(g.Position(placement.BucketOf(family.ID, chunk))) {
				mask = placement.Full
			}
			if mask != 0 && !yield(chunk, mask) {
				return
			}
		}
	}, next
}

// lossLabel marks a received snapshot whose source had lost data. Unlike the list of lost blocks, it exists from the
// moment of the arrival. clearedLabel marks the first snapshot after a loss has been cleared; see stream.Loss.
const (
	lossKey      = "loss"
	lossLabel    = lossKey + "=received"
	clearedLabel = lossKey + "=cleared"
)

func hasLossLabel(x *disks.Snapshot) bool {
	return slices.Contains(x.Labels, lossLabel) || slices.Contains(x.Labels, clearedLabel)
}

// keptForLoss takes the received snapshots of a replica, oldest first, and returns those that must stay because of the
// latest one that is labelled with a loss. The last unlabelled one before it may be the last copy of the lost data, and
// stays for as long as the labelled one exists. That one stays for disks.WeakeningDelay, however few snapshots are kept.
func keptForLoss[T any](list []T, labelled func(T) bool, age func(T) time.Duration) []T {
	last := len(list) - 1
	for last >= 0 && !labelled(list[last]) {
		last--
	}
	whole := last
	for whole >= 0 && labelled(list[whole]) {
		whole--
	}
	if whole < 0 {
		return nil
	}
	// A date before that of the whole snapshot is wrong, so the next one that is in order measures the delay.
	dated := slices.IndexFunc(list[last:], func(x T) bool { return age(x) <= age(list[whole]) })
	if dated < 0 || age(list[last+dated]) < disks.WeakeningDelay {
		return []T{list[whole], list[last]}
	}
	return []T{list[whole]}
}

// extentsAround reads ranges that contain unreadable blocks, and marks those blocks as lost in the result. It fails
// if sendsAsLost does not allow one of those blocks to be marked. It waits until read errors have ended or lasted.
func (c *contents) extentsAround(ctx context.Context, ranges ...api.Range) (list []stream.Extent, _ error) {
	for _, r := range ranges {
		for first := time.Now(); r.Length > 0; {
			began := c.node.State()
			data, err := c.read(nil, r)
			if err == nil {
				list = slices.AppendSeq(list, stream.Split(r.Offset, data))
				c.wasRead(r)
				break
			}
			bad, ok := errors.AsType[*volume.MediumError](err)
			if !ok || !c.sendsAsLost(ctx, began, bad) {
				return nil, err
			}
			if bad.Drive && !c.lasts(bad) {
				c.wasRead(api.Range{Offset: r.Offset, Length: bad.Off - r.Offset})
				if err := c.awaitSector(ctx, bad, time.Since(first)); err != nil {
					return nil, err
				}
				continue
			}
			before, err := c.extentsAround(ctx, api.Range{Offset: r.Offset, Length: bad.Off - r.Offset})
			if err != nil {
				return nil, err
			}
			end := min(bad.Off+bad.N, r.Offset+r.Length)
			list = append(append(list, before...), stream.Extent{Offset: bad.Off, Length: end - bad.Off, Lost: true})
			r = api.Range{Offset: end, Length: r.Offset + r.Length - end}
		}
	}
	return list, nil
}

// sendsAsLost reports whether a stream should mark an unreadable range as lost and continue. The range would then
// stay lost at the receiver, even if it was unreadable here only for a moment. The loss must therefore be certain:
// either it is recorded as final, or a scrub has confirmed it. The blocks may have been rewritten and damaged again since
// that scrub, so every copy must also have been in service during the read, which has started in the state began. A read error of a
// drive must last in addition; the caller checks that.
//
// An incremental stream never marks a gap as lost, because the receiver may have the only good copy of that
// data.
func (c *contents) sendsAsLost(ctx context.Context, began *meta.State, bad *volume.MediumError) bool {
	s := c.node.State()
	x := s.Snapshot(c.disk.ID, c.snapshot.Name)
	if bad.Offline || x == nil {
		return false
	}
	chunk, _ := bad.Blocks()
	link := s.PlacementOf(x.Family).LinkOf(placement.BucketOf(x.Family, chunk))
	if bad.Final {
		return c.since == nil || !x.Gaps.In(link.Position).Covers(chunk)
	}
	return scrubConfirms(s.Scrubbed(link), x.Family, bad) &&
		!began.AwaitsCopies(link.GMap) && c.node.Sync(ctx) == nil && c.node.State().Versions(link.GMap) == began.Versions(link.GMap)
}

// scrubConfirms reports whether the last scrub of a link has found an unreadable range of a family lost, or has had more findings
// than it can list.
func scrubConfirms(last layout.LinkScrub, family placement.Family, bad *volume.MediumError) bool {
	chunk, blocks := bad.Blocks()
	return last.Awaited == 0 && (blocks&^last.LostIn(family, chunk) == 0 || last.Lost > 0 && len(last.Findings) == layout.MaxFindings)
}

// errCannotLose refuses a stream with lost blocks if some node of this cluster is too old to mark blocks as
// lost.
var errCannotLose = &api.Error{Kind: api.Invalid, Message: "the snapshot has lost blocks, which only petal 0.3 can receive",
	Advice: "upgrade all nodes of the receiving cluster"}

// errCannotMark refuses the snapshot of a disk that has lost writes if the receiver would present it as healthy.
var errCannotMark = &api.Error{Kind: api.Invalid, Message: "the snapshot has lost data, which only petal 0.4 can record in the receiving cluster",
	Advice: "upgrade all nodes of the receiving cluster, or restore the data of the original disk and run `petal disk set DISK --clear-loss`"}

// loseExtent makes a range of a part unreadable.
func loseExtent(v *volume.Volume, x stream.Extent) error {
	done := make(chan error, 1)
	for off, end := x.Offset, x.Offset+x.Length; off < end; {
		n := min(end-off, placement.ChunkSize-off%placement.ChunkSize)
		v.Lose(off, int(n), func(err error) { done <- err })
		if err := <-done; err != nil {
			return err
		}
		off += n
	}
	return nil
}

// IsLost reads the logical block of a disk at an offset in bytes, and reports whether that fails with a medium error.
func IsLost(ctx context.Context, node *cluster.Node, d *disks.Disk, offset uint64) (bool, error) {
	v, err := node.Volume(d.ID)
	if err != nil {
		return false, err
	}
	return job.Wait(ctx, func(done func(bool, error)) {
		v.Read(offset, d.BlockSize, func(_ [][]byte, loan any, err error) {
			if err == nil {
				v.Release(loan)
			}
			if _, lost := errors.AsType[*volume.MediumError](err); lost {
				done(true, nil)
				return
			}
			done(false, err)
		})
	})
}
