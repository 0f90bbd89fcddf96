package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

const (
	// entriesInFlight is how many chunks are moved out of a child epoch concurrently by moveEntries, which
	// transfers no data. The number is large so that many of these small records share one journal block.
	entriesInFlight = 128
	// movesInFlight is how many runs of blocks are copied out of a child epoch concurrently. A merge needs free
	// space for that many chunks.
	movesInFlight = 16
	// runsInFlight is how many runs of blocks are processed concurrently in the other kinds of merges.
	runsInFlight = 32
	// referencesPerPage is how many referenced chunks are listed at a time. After a failure, the whole page
	// is written again.
	referencesPerPage = 1024
	// checksPerLease limits how many epochs of a family are checked for covered blocks in one lease time.
	checksPerLease = 16
	// brickMergeTime limits the rate of a merge while a brick is filling up. At the limit, the merge would take
	// this long to copy an amount of data equal to the brick's capacity.
	brickMergeTime = 50 * time.Second
	// catchUpPause is the delay before a move is retried, after a head has refused it because its brick has
	// too many moves to destage.
	catchUpPause = 50 * time.Millisecond
	// checkpointPoll is the delay before a merge that hurries asks for its checkpoint again.
	checkpointPoll = 50 * time.Millisecond
)

// mergeItems lists this node's share of the merges that are due (see disks.Merge). They run one at a time. If two nodes run
// the same merge for a moment, they write the same data.
func (m *Manager) mergeItems() (items []job.Item) {
	s, mergers := m.c.State(), m.mergers()
	keepsReferences := s.KeepsReferences()
	for _, f := range s.Families() {
		merges, name := s.Merges(f), "(deleted)"
		if len(merges) == 0 || job.Assign(fmt.Sprint(uint32(f.ID)), mergers) != m.c.Self {
			continue
		}
		if d := s.AnyDisk(f); d != nil {
			name = d.Name
		}
		subject, name := fmt.Sprint(uint32(f.ID)), "the merge of deleted snapshots of disk "+name
		until := ""
		if s.MergesPaused(f) {
			until = "all copies of the disk are up to date again, or a brick is 80% full"
		} else if s.MayHaveStrays(f.ID) {
			until = "the loss of the disk is cleared"
		}
		backlog := 0
		if merges[0].Moves() { // the family's other merges follow this one
			backlog = f.UnnamedCount()
		}
		for _, x := range merges {
			until := until
			if keepsReferences(x) {
				until = "the lost data is repaired, and its older copy is given up"
			}
			items = append(items, job.Item{
				Subject: subject, Name: name, Key: x, Lane: MergeJob, PausedUntil: until, Backlog: backlog,
				Space: func() error {
					if s := m.c.State(); s.MergeDue(x) && s.MergeAwaitsSpace(x) {
						return explainMerge(x, syscall.ENOSPC)
					}
					return nil
				},
				Run: func(t *job.Task) error { return explainMerge(x, m.merge(t, x)) },
			})
		}
	}
	return items
}

func explainMerge(x disks.Merge, err error) error {
	switch {
	case errors.Is(err, volume.ErrClosed): // the merge is no longer due
		return job.ErrInterrupted
	case errors.Is(err, syscall.ENOSPC) && x.Itself():
		return job.NoSpace("offloaded copies still use their data, and a brick is too full to store that data separately")
	case errors.Is(err, syscall.ENOSPC):
		return job.Explain(err, "the file system of a brick is completely full", "free a few MiB in that file system, delete or discard data, or add space")
	case isUnreadable(err):
		return explainUnreadable(err)
	}
	return err
}

// mergePosition records the progress of the most recent merge, so that the merge need not start over after a
// failure.
type mergePosition struct {
	disks.Merge
	at placement.Chunk // all chunks before this one are done

	// skipped is set if an error kept some blocks before the chunk "at" from moving out of the child. The
	// other blocks still move and free their space, but the merge needs another pass.
	skipped error
	// provisional means that disks.Merge.MayComplete was false during this pass, so another pass must follow. Some
	// link then had only one member in sync. If that member has since been lost, the link may have continued with
	// an outdated copy, which lacks the changes of this pass.
	provisional bool
}

// merge is an attempt at a merge. It may stop at any time, because none of its steps changes the data that a
// disk or snapshot reads. In this file, "the epoch" is the epoch of the deleted snapshot (disks.Merge.Into),
// and "the child" is its child (disks.Merge.From).
type merge struct {
	*mergePosition
	blockCopier // from and to are the same volume, which reads the child and writes into the epoch
	task        *job.Task
	sealed      bool // the scheme has parity

	lossReported atomic.Bool
}

func (m *Manager) merge(t *job.Task, fold disks.Merge) error {
	s := m.c.State()
	if !s.MergeDue(fold) {
		return job.ErrInterrupted
	}
	maps.DeleteFunc(m.ending, func(x disks.Merge, _ *checkpoint) bool { return !s.MergeDue(x) })
	if m.ending[fold] != nil {
		return m.endMerge(t, fold)
	}
	if m.merged.Merge != fold {
		m.merged = mergePosition{Merge: fold}
	}
	x, err := m.newMerge(t, s, &m.merged)
	if err != nil {
		return err
	}
	x.provisional = x.provisional || !s.MergeMayComplete(x.Merge, m.c.Wall())
	switch {
	case x.Stays:
		return x.eraseCovered(s)
	case x.Itself():
		err = x.sweep(x.endingReferences, runsInFlight, x.rewrite)
	default:
		err = x.sweep(x.changedSince(x.Into), movesInFlight, x.move)
	}
	if err != nil {
		return err
	}
	if err, x.skipped = x.skipped, nil; err != nil {
		return err
	}
	if x.provisional || !m.c.State().MergeMayComplete(x.Merge, m.c.Wall()) {
		x.provisional = false
		t.Postpone(m.c.Times.Current().Lease)
		return nil
	}
	m.ending[fold] = newCheckpoint(m, x.gmap)
	return m.endMerge(t, fold)
}

// newMerge returns an attempt that continues at a position. The merge must be due in s.
func (m *Manager) newMerge(t *job.Task, s *meta.State, at *mergePosition) (*merge, error) {
	v, err := m.c.Volumes.Merge(s, at.Merge)
	if err != nil {
		return nil, err
	}
	v, gmap := v.ForJob(MergeJob), s.Family(at.Family).GMap
	x := &merge{mergePosition: at, task: t, sealed: s.GMap(gmap).Scheme.Seals()}
	x.blockCopier = blockCopier{m: m, from: v, to: v, into: placement.Key{Family: at.Family, Node: at.Into}, contents: at.Merge,
		gmap: gmap, onLoss: x.reportLoss}
	return x, nil
}

// rewriteMissedMoves copies the blocks whose moves an absent member has missed, because nothing has read them yet. It
// fails while one of them is unreadable. That member may have its only good copy, which it would free with the child.
func (m *Manager) rewriteMissedMoves(t *job.Task, fold disks.Merge) error {
	s := m.c.State()
	if !s.MergeDue(fold) {
		return job.ErrInterrupted
	}
	if !fold.Moves() || !s.Supports(change.MissedMoves) || !s.AwaitsCopies(s.Family(fold.Family).GMap) {
		return nil
	}
	x, err := m.newMerge(t, s, &mergePosition{Merge: fold})
	if err != nil {
		return err
	}
	err = x.sweep(x.changedSince(replica.MissedMoves), movesInFlight, x.rewrite)
	return cmp.Or(err, x.skipped)
}

// endMerge completes a merge that has processed all its blocks, or postpones it until its checkpoint is reached. Other
// merges run meanwhile.
func (m *Manager) endMerge(t *job.Task, x disks.Merge) error {
	reached, err := m.ending[x].reached(t)
	if err != nil {
		return err
	}
	if !reached && m.hurries(x) {
		return nil
	}
	// A member that has left during the last moves needs the child too, because it may have the only good copy of a block.
	if s := m.c.State(); !reached || s.MergesPaused(s.Family(x.Family)) || !s.MergeMayComplete(x, m.c.Wall()) || s.KeepsReferences()(x) {
		t.Postpone(m.c.Times.Current().Renewal)
		return nil
	}
	if err := m.rewriteMissedMoves(t, x); err != nil {
		return err
	}
	delete(m.ending, x)
	end := &metapb.MergeEpoch{Family: uint32(x.Family), Into: uint32(x.Into), From: uint32(x.From), Round: x.Round}
	if _, err := m.propose(t, meta.Command(end)); err != nil {
		return err
	}
	m.c.Jobs.Wake(MergeJob) // the family may have another merge
	return nil
}

// hurries reports whether a merge that waits for its checkpoint holds up others of its family, and if so has the job listed again
// soon. Otherwise a family could complete only one merge in each interval of the job, and thousands of clones with schedules delete
// snapshots faster than that. A drive that needs longer than a lease is not asked so often.
func (m *Manager) hurries(x disks.Merge) bool {
	f, lease := m.c.State().Family(x.Family), m.c.Times.Current().Lease
	if f == nil || f.UnnamedCount() < 2 || m.c.Clock.Now()-m.ending[x].began > lease {
		return false
	}
	m.c.Jobs.WakeAfter(MergeJob, checkpointPoll)
	return true
}

// reportLoss records an event if the merge has given up blocks that were not known to be lost. If they belong to a copy that is to
// replace a disk, it cancels that copy instead, because the verification would take them for losses of the original.
func (x *merge) reportLoss(t *job.Task, bad *volume.MediumError) error {
	s := x.m.c.State()
	if bad.Final || x.lossReported.Load() || s.Family(x.Family) == nil {
		return nil
	}
	if report := s.DamageReport(x.Family); report != nil {
		_, err := x.m.propose(t, meta.Command(report))
		return except(change.ErrStale, err)
	}
	d := s.AnyDisk(s.Family(x.Family))
	if d == nil {
		return nil
	}
	text := fmt.Sprintf("disk %s or its snapshots have unreadable blocks, because they were already damaged when the space of a deleted snapshot "+
		"was freed: `petal cluster scrub now --wait` lists them; overwrite them from a host", d.Name)
	_, err := x.m.propose(t, change.Note("loss.merge", disks.AboutDisk(d), text))
	x.lossReported.Store(err == nil)
	return err
}

// paused reports whether the merge must stop because a member has left one of its links. The runner interrupts such a
// merge too, but only at its next call of mergeItems.
func (x *merge) paused() bool {
	s := x.m.c.State()
	return s.MergesPaused(s.Family(x.Family))
}

// eraseCovered performs a merge in which the children stay. It erases the covered blocks from the epoch,
// which are the blocks that no child reads any more. Hosts keep overwriting blocks, so the merge is repeated
// periodically. The longer a round takes, the longer the interval.
//
// An extent becomes free only when all its blocks are erased. So if only one disk reads the epoch,
// eraseCovered first copies the remaining blocks of partly overwritten chunks into the disk's own epoch. If
// that fails part of the way, the blocks that were copied are still erased.
func (x *merge) eraseCovered(s *meta.State) error {
	began := x.task.Now()
	if disk := x.soleReader(s); disk != nil {
		cover := func(t *job.Task, r blockRun) error { return x.cover(t, disk, r) }
		if err := x.sweep(x.changedSince(0), runsInFlight, cover); err == job.ErrInterrupted {
			return err
		}
		x.at = 0
	}
	err := x.sweep(x.changedSince(x.Into), runsInFlight, func(t *job.Task, r blockRun) error {
		return t.Await(func(done func(error)) { x.to.Zero(r.off, uint64(r.len), true, done) })
	})
	// Each clone can have such a merge, so the interval also grows with their number.
	rounds := max(8, s.Family(x.Family).UnnamedCount()/checksPerLease)
	x.task.Postpone(max(time.Duration(rounds)*x.m.c.Times.Current().Lease, 10*(x.task.Now()-began)))
	return err
}

// soleReader returns the volume of the only disk that reads the epoch. It returns nil if there is no such disk, or
// if the merge must not copy blocks into that disk.
func (x *merge) soleReader(s *meta.State) *volume.Volume {
	d := s.SoleReader(x.Merge)
	// Copying would turn erasure-coded blocks into full copies, which a nearly full brick has no room for.
	if d == nil || d.ReadOnly || d.Replica || x.sealed && s.FullHolder(x.AsDisk()) != nil {
		return nil
	}
	v, err := x.m.c.Volumes.Volume(s, d.ID)
	if err != nil { // the disk was just deleted
		return nil
	}
	return v.ForJob(MergeJob)
}

// lister returns one page of a list of chunks, beginning at the chunk "from". At the end of the list, the
// page is empty and its field "next" is not beyond "from".
type lister func(from placement.Chunk) (page, error)

// changedSince returns a lister for the merge's volume. With the epoch x.Into, it lists the blocks that the
// child has or, if the children stay, the covered blocks. Epoch 0 is used only if the children stay, and
// lists the blocks to copy into the disk's own epoch.
func (x *merge) changedSince(epoch placement.Epoch) lister {
	return func(from placement.Chunk) (page, error) { return changed(x.task, x.from, epoch, from) }
}

// endingReferences lists the chunks that refer to a snapshot which is being deleted.
func (x *merge) endingReferences(from placement.Chunk) (page, error) {
	s, p := x.m.c.State(), page{next: from}
	if !s.MergeDue(x.Merge) {
		return p, job.ErrInterrupted
	}
	for _, r := range s.Family(x.Family).Epoch(x.Into).References.From(from) {
		for c := max(p.next, r.At); r.Ending && c < r.End && len(p.found) < referencesPerPage; c++ {
			p.found, p.next = append(p.found, replica.MappedChunk{Chunk: c, Mask: placement.Full}), c+1
		}
	}
	return p, nil
}

// sweep calls the function "do" for each run of blocks in the list, in batches of n runs. It starts at the
// current position, and resets the position at the end. If the merge empties the child, sweep first tries
// moveEntries, and calls "do" only for the chunks that were not moved.
func (x *merge) sweep(list lister, n int, do func(*job.Task, blockRun) error) error {
	for {
		p, err := list(x.at)
		if err != nil {
			return err
		}
		if len(p.found) == 0 && p.next <= x.at {
			x.at = 0
			return nil
		}
		if x.Moves() && x.m.c.State().Supports(change.MovingMerges) {
			if p.found, err = x.moveEntries(p.found); err != nil {
				return err
			}
		}
		var runs []blockRun
		for _, c := range p.found {
			runs = append(runs, runsOf(c, x.from.Size())...)
		}
		for batch := range slices.Chunk(runs, n) {
			if err := x.batch(batch, do); err != nil {
				return err
			}
		}
		x.at = p.next
	}
}

// moveEntries moves chunks from the child into the epoch without their data, and returns the chunks that the heads have
// declined to move.
func (x *merge) moveEntries(chunks []replica.MappedChunk) (left []replica.MappedChunk, err error) {
	for batch := range slices.Chunk(chunks, entriesInFlight) {
		moved := make([]bool, len(batch))
		err := x.task.Each(len(batch), len(batch), func(t *job.Task, i int) (err error) {
			moved[i], err = x.moveEntry(t, batch[i].Chunk)
			return err
		})
		if err != nil {
			return nil, err
		}
		for i, c := range batch {
			if moved[i] {
				x.task.Processed(c.Mask.Len() * placement.BlockSize)
			} else {
				left = append(left, c)
			}
		}
		if len(left) == 0 && x.skipped == nil {
			x.task.Recovered()
		}
	}
	return left, nil
}

// moveEntry asks the head to move a chunk, and retries while the head's brick has too many earlier moves to
// destage.
func (x *merge) moveEntry(t *job.Task, c placement.Chunk) (bool, error) {
	for {
		moved, err := job.Call(t, func(done func(bool, error)) { x.to.Move(c, done) })
		if !errors.Is(err, syscall.ENOSPC) {
			return moved, err
		}
		if err := t.Sleep(catchUpPause); err != nil {
			return false, err
		}
	}
}

// batch calls the function "do" for some runs concurrently.
func (x *merge) batch(runs []blockRun, do func(*job.Task, blockRun) error) error {
	if x.paused() {
		return job.ErrInterrupted
	}
	bytes, skipped := 0, make([]error, len(runs))
	for _, r := range runs {
		bytes += r.len
	}
	err := x.task.Each(len(runs), len(runs), func(t *job.Task, i int) error {
		err := do(t, runs[i])
		if x.Moves() && (errors.Is(err, syscall.ENOSPC) || isUnreadable(err)) {
			skipped[i], err = err, nil
		}
		return err
	})
	if err != nil {
		return err
	}
	x.task.Processed(bytes)
	if x.skipped = cmp.Or(append(skipped, x.skipped)...); x.skipped == nil && !x.Stays {
		x.task.Recovered()
	}
	return x.task.Sleep(x.leastRest(bytes))
}

// leastRest returns the minimum pause after a merge has copied the given number of bytes. A pause is needed
// only if bricks are filling up, for two reasons:
//   - A head learns of the other members' free space with a delay. Without a pause it could send a record to
//     a member that has no room for it, and that member would have to leave the link.
//   - Erased blocks become free only when they are destaged, about a second later. Until then, a copied block
//     occupies space twice. The rate is therefore limited to a fraction of each such brick's capacity per
//     second, which slows down only very small bricks.
func (x *merge) leastRest(bytes int) (rest time.Duration) {
	s := x.m.c.State()
	if !x.Moves() || s.Family(x.Family) == nil || len(s.DataNodes()) == 1 {
		return 0
	}
	if s.FullHolder(x.AsDisk()) != nil {
		rest = x.m.c.Times.Current().Renewal / 4
	}
	classes := s.PlacementOf(x.Family).Classes
	for _, v := range s.DataNodes() {
		for _, b := range v.AllBricks() {
			if classes.Uses(b.Class) && b.Full > 0 && b.Capacity > 0 {
				rest = max(rest, time.Duration(bytes)*brickMergeTime/time.Duration(b.Capacity))
			}
		}
	}
	return rest
}

// rewrite reads blocks through the child or through references, and writes them into the epoch.
func (x *merge) rewrite(t *job.Task, r blockRun) error { return x.copy(t, &r) }

// move copies blocks from the child into the epoch, and erases them in the child. For sealed blocks it copies
// only the seals, and the shards stay where they are.
func (x *merge) move(t *job.Task, r blockRun) (err error) {
	if !x.m.c.State().Supports(change.MovingMerges) {
		return x.rewrite(t, r)
	}
	if !x.sealed {
		err = x.rewrite(t, r)
	}
	if x.sealed || isUnreadable(err) { // a block that is already marked as lost has a lost seal, which can move although the block is unreadable
		err = x.moveWithSeals(t, r)
	}
	if err != nil {
		return err
	}
	if x.paused() { // the member that has left may have missed the write, so its copy in the child must stay valid
		return job.ErrInterrupted
	}
	return t.Await(func(done func(error)) { x.to.Erase(r.off, r.len, done) })
}

// moveWithSeals moves the seals of a run to the epoch, and copies the blocks that have no seal.
func (x *merge) moveWithSeals(t *job.Task, r blockRun) error {
	moved, err := job.Call(t, func(done func(placement.Mask, error)) { x.to.MoveSeals(r.off, r.len, done) })
	if err != nil {
		return err
	}
	rest := r.chunk()
	rest.Mask &^= moved
	for _, r := range runsOf(rest, x.from.Size()) {
		if err := x.rewrite(t, r); err != nil {
			return err
		}
	}
	return nil
}

// cover copies blocks of the epoch into the current epoch of a disk, by writing the same data to the disk. It
// uses compare-and-write, so it never overwrites a concurrent write by a host. A run with an unreadable block
// is not copied.
func (x *merge) cover(t *job.Task, disk *volume.Volume, r blockRun) error {
	data := make([]byte, r.len)
	err := t.Await(func(done func(error)) { read(x.from, r.off, data, done) })
	if isUnreadable(err) {
		return nil
	}
	for at := 0; at < r.len && err == nil; at += placement.BlockSize {
		b := data[at : at+placement.BlockSize]
		_, err = job.Call(t, func(done func(int, error)) { disk.CompareAndWrite(r.off+uint64(at), b, b, done) })
	}
	return err
}
