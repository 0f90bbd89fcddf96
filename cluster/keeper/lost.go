package keeper

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/shard"
	"petal/placement"
)

// surveyed records the versions of the cluster state and of the data when the lost blocks were listed.
type surveyed struct{ index, commits uint64 }

// lossItem returns the link's item for LossJob.
func (w *work) lossItem() job.Item {
	if !w.state.Supports(change.ExactLoss) || len(w.state.LostBlocks(w.ID))+len(w.markedFamilies())+len(w.lossyFamilies()) == 0 {
		return job.Item{Idle: true}
	}
	now := surveyed{w.state.Index(), w.head.Commits()}
	w.mu.Lock()
	defer w.mu.Unlock()
	return job.Item{Idle: w.notes.surveyed == now}
}

// markedFamilies returns the families that may have lost seals in the link. The head notes a family in memory when a
// lost seal is written to it. The next run of listLosses records the family in the cluster state.
func (w *work) markedFamilies() []placement.Family {
	marked := w.head.Marked()
	for _, f := range w.state.MarkedFamilies(w.ID) {
		marked = append(marked, placement.Family(f))
	}
	return marked
}

// lossyFamilies returns the families that may have a gap or lost seals, or in which the last scrub of the link found lost blocks.
func (w *work) lossyFamilies() (out []*disks.Family) {
	found, marked := w.state.Scrubbed(w.ID).Findings, w.markedFamilies()
	for _, f := range w.families() {
		if len(f.GapBounds) > 0 || slices.Contains(marked, f.ID) ||
			slices.ContainsFunc(found, func(x layout.Finding) bool { return x.Kind == layout.FoundLost && x.Family == f.ID }) {
			out = append(out, f)
		}
	}
	return out
}

// listLosses finds which blocks each disk and snapshot has lost in the link, and records the result in the cluster state if
// it has changed. It reads only the brick's map.
func (w *work) listLosses() error {
	began, now := w.task.Now(), surveyed{w.state.Index(), w.head.Commits()}
	c := &metapb.LostBlocks{Gmap: w.ID.GMap, Position: w.ID.Position, Ver: w.head.Ver}
	for _, f := range w.lossyFamilies() {
		readers, unused := w.readersOf(f)
		c.Prune = c.Prune || unused
		marked, err := w.survey(f.ID, readers)
		if err != nil {
			return err
		}
		if marked {
			c.Marked = append(c.Marked, uint32(f.ID))
		}
		for _, r := range readers {
			r.report(c)
		}
	}
	slices.SortStableFunc(c.Parts, func(a, b *metapb.LostPart) int { return slices.Compare(a.Cut, b.Cut) }) // disks come first
	c.Parts = c.Parts[:min(len(c.Parts), disks.MaxLostParts)]
	same := slices.EqualFunc(c.Parts, w.state.LostBlocks(w.ID), func(a, b *metapb.LostPart) bool { return proto.Equal(a, b) })
	w.task.Postpone(max(w.c.Times.Current().Lease/2, 10*(w.task.Now()-began)))
	if !same || !slices.Equal(c.Marked, w.state.MarkedFamilies(w.ID)) || c.Prune || len(c.Overwritten) > 0 {
		if err := w.propose(meta.Command(c)); err != nil {
			return err
		}
	}
	w.head.ForgetMarked(now.commits)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notes.surveyed = now
	return nil
}

// reader counts the blocks of one link that a disk or snapshot cannot read.
type reader struct {
	*disks.Disk         // the disk, or the snapshot as a disk
	disk, cut   meta.ID // cut is zero for a disk
	lineage     []placement.Epoch
	gap         *disks.Gap // nil if the link is in no gap
	next        func(placement.Chunk) placement.Chunk

	at      placement.Chunk // the first chunk that has not been counted yet
	whole   uint64          // number of the link's blocks that lie in the gap
	written uint64          // how many of those have been overwritten, and so can be read again
	damaged uint64          // unreadable blocks outside the gap
	runs    []disks.Run
}

// readersOf returns a reader for each disk and snapshot of a family whose lost blocks in the link must be counted. A
// disk or snapshot gets no reader if the cluster state alone shows which of its blocks are lost. readersOf also reports
// whether Family.GapBounds contains a value that no gap uses.
func (w *work) readersOf(f *disks.Family) (readers []*reader, unusedBound bool) {
	g, snapshots := w.state.GMap(w.ID.GMap), 0
	next, bounds := g.Chunks(f.ID, w.ID.Position), slices.Clone(f.GapBounds)
	damaged := slices.Contains(w.markedFamilies(), f.ID) ||
		slices.ContainsFunc(w.state.Scrubbed(w.ID).Findings, func(x layout.Finding) bool { return x.Family == f.ID })
	add := func(as *disks.Disk, disk, cut meta.ID, listed bool) bool {
		bounds = slices.DeleteFunc(bounds, as.Gaps.HasBound)
		r := &reader{Disk: as, disk: disk, cut: cut, gap: as.Gaps.In(w.ID.Position), next: next}
		if !listed || !damaged && (r.gap == nil || cut != meta.ID{} && as.Epoch < r.gap.Below) {
			return false
		}
		if r.lineage = f.Lineage(as.Epoch); r.gap != nil {
			r.whole = disks.BlocksIn(g, f.ID, r.gap.End(as.Size), func(p uint32) bool { return p == w.ID.Position })
		}
		readers = append(readers, r)
		return true
	}
	for _, d := range w.state.AllDisks() {
		if d.Family == f.ID {
			add(d, d.ID, meta.ID{}, true)
		}
		for _, x := range w.state.Snapshots(d.ID) {
			if x.Family == f.ID && add(x.AsDisk(), d.ID, x.Cut, !x.Internal() && snapshots < disks.MaxLostParts) {
				snapshots++
			}
		}
	}
	return readers, len(bounds) > 0
}

// survey reads a family's chunks from the map of the head's brick, and passes each to the readers. It reports whether it has
// seen a lost seal.
func (w *work) survey(f placement.Family, readers []*reader) (marked bool, _ error) {
	if len(readers) == 0 {
		return false, nil
	}
	found := map[placement.Key]placement.Mask{}
	for _, x := range w.state.Scrubbed(w.ID).Findings {
		if x.Kind == layout.FoundLost {
			found[x.Key] |= x.Mask
		}
	}
	missingIsLost := w.head.MissesForGood()
	var chunk []layer
	flush := func() {
		damaged := slices.ContainsFunc(chunk, func(v layer) bool { return v.lost != 0 })
		for _, r := range readers {
			if len(chunk) > 0 && (damaged || r.gap != nil) {
				r.visit(chunk)
			}
		}
		chunk = chunk[:0]
	}
	for after, more := (placement.Key{}), true; more; {
		page, err := w.store.List(f, readers[0].next, after, shard.ListMax)
		if err = cmp.Or(err, w.task.Sleep(0), w.current()); err != nil {
			return false, err
		}
		for i := range page {
			x := &page[i]
			if x.Key.Chunk != after.Chunk {
				flush()
			}
			v := layer{x.Key, x.Valid | x.Zero | x.Missing | x.Seals.Mask, x.Seals.Lost() | found[x.Key]}
			if marked = marked || x.Seals.Lost() != 0; missingIsLost {
				v.lost |= x.Missing
			}
			chunk, after = append(chunk, v), x.Key
		}
		more = len(page) == shard.ListMax
	}
	flush()
	return marked, nil
}

// layer is a chunk in one epoch.
type layer struct {
	placement.Key
	held, lost placement.Mask
}

// visit counts a chunk. Its layers are ordered from the newest epoch to the oldest.
func (r *reader) visit(layers []layer) {
	c := layers[0].Chunk
	r.skipTo(c)
	inGap := r.gap.Covers(c)
	var seen, lost placement.Mask
	for _, v := range layers {
		if (!inGap || v.Node >= r.gap.Below) && slices.Contains(r.lineage, v.Node) {
			lost, seen = lost|v.lost&v.held&^seen, seen|v.held
		}
	}
	if inGap {
		lost |= ^seen
		r.written += uint64((r.blocksOf(c) &^ lost).Len())
	} else {
		r.damaged += uint64((r.blocksOf(c) & lost).Len())
	}
	r.list(c, lost)
	r.at = c + 1
}

// skipTo handles the chunks from r.at up to end, for which the brick holds no data. Those that lie in the gap
// are listed as lost.
func (r *reader) skipTo(end placement.Chunk) {
	const most = 1 << 16 // chunks; bounds the loop if the link has all buckets, because the gap is then one long run
	for c, n := r.next(r.at), 0; c < end && r.gap.Covers(c) && len(r.runs) <= disks.MaxLostRuns && n < most; c, n = r.next(c+1), n+1 {
		r.list(c, placement.Full)
	}
}

// blocksOf returns the blocks of a chunk that lie before the end of the disk.
func (r *reader) blocksOf(c placement.Chunk) placement.Mask {
	all := disks.BlocksOf(r.Size)
	return placement.Mask(1<<min(all-min(all, uint64(c)*placement.BlocksPerChunk), placement.BlocksPerChunk) - 1)
}

// list adds lost blocks to the runs. It keeps one run more than is reported, so that the last reported run is complete.
func (r *reader) list(c placement.Chunk, lost placement.Mask) {
	for i := range (lost & r.blocksOf(c)).All() {
		r.runs = disks.AppendRun(r.runs, disks.Run{First: uint64(c)*placement.BlocksPerChunk + uint64(i), Count: 1}, disks.MaxLostRuns+1)
	}
}

// report adds the reader's result to the command.
func (r *reader) report(c *metapb.LostBlocks) {
	r.skipTo(brick.NoChunk)
	if r.gap != nil && r.written == r.whole && r.cut == (meta.ID{}) {
		c.Overwritten = append(c.Overwritten, &metapb.OverwrittenGap{Disk: r.disk[:], Family: uint32(r.Family), Epoch: uint32(r.Epoch)})
	}
	if r.written+r.damaged == 0 {
		return
	}
	p := &metapb.LostPart{Disk: r.disk[:], Cut: r.cut[:], Blocks: r.whole - r.written + r.damaged}
	for _, run := range r.runs[:min(len(r.runs), disks.MaxLostRuns)] {
		p.Runs = append(p.Runs, run.First, run.Count)
	}
	c.Parts = append(c.Parts, p)
}
