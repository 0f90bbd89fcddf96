package keeper

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// findingsMax is how many findings of a link are reported individually. All findings are counted.
const findingsMax = 16

// scrub is the scrub of one link.
type scrub struct {
	*work
	result *metapb.Scrubbed
	began  time.Duration // the end of the last pause
	unpaid uint64        // bytes that the bricks have read since then

	round   shard.Round // see scrubpass.go
	regular bool        // the round is shared with other links

	verifies bool // the scrub covers only the copy of a disk; see verify.go

	only map[placement.Chunk]bool // the chunks to check; nil means all

	driveFailed bool // a drive has returned an error during the current check of a run
	badSectors  bool // such errors have not passed, so this scrub does not wait for further ones
	damaged     bool // the lost blocks of the current check, if any, include one without a lost seal
	unjudged    bool // an unreadable block is not in the result, because a member was about to rejoin
}

// scrubItem returns the link's item for ScrubJob.
func (w *work) scrubItem() job.Item {
	now, outdated := w.c.Wall(), lossesOutdated(w.state, w.head)
	w.mu.Lock()
	defer w.mu.Unlock()
	due := w.notes.scrubRequests > 0 || outdated || w.state.ScrubDue(w.ID, now) || w.keptToCheck() != nil
	x := job.Item{Idle: !due || w.state.ScrubPaused(w.ID, now)}
	if every := w.state.Scrub().Every; every > 0 {
		x.Due = w.state.Scrubbed(w.ID).Began.Add(2 * every) // the link then counts as overdue
	}
	return x
}

// lossesOutdated reports whether the lost blocks of a link have changed since its last scrub: some were
// overwritten or deleted, or others were marked as lost. Another scrub then brings the cluster's status up to
// date.
func lossesOutdated(s *meta.State, h replica.Head) bool {
	for _, f := range s.Scrubbed(h.Link).Findings {
		if f.Kind != layout.FoundLost {
			continue
		}
		if !isRead(s, f.Key) {
			return true
		}
		h.WatchLoss(f.Key, f.Mask)
	}
	return h.LossChanged()
}

// wantScrub requests an extra scrub of the link, because damage was seen.
func (w *work) wantScrub() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notes.scrubRequests++
}

// scrub scrubs the available copies and places of the link, and records the result in the cluster state.
func (w *work) scrub() error {
	if w.scrubItem().Idle {
		return nil
	}
	x := scrub{work: w, began: w.task.Now(),
		result: &metapb.Scrubbed{Gmap: w.ID.GMap, Position: w.ID.Position, Asked: w.state.Scrub().Asked, BeganMs: w.c.Wall().UnixMilli()}}
	if w.head.ResetLosses() {
		w.wantScrub() // ResetLosses has cleared the flag that made this scrub due; the request ensures a retry if the scrub fails
	}
	w.mu.Lock()
	requests := w.notes.scrubRequests
	w.mu.Unlock()
	x.result.Kept = w.keptToCheck()
	x.chooseRound(requests > 0 || x.result.Kept != nil)
	x.result.Partial = w.state.ScrubLeavesOut(w.ID)
	families, began := w.families(), w.task.Now()
	for i, f := range families {
		w.task.Progress(uint64(i), uint64(len(families)))
		if err := x.familyDespiteMerges(f.ID); err != nil && !w.c.Replica.State().FamilyGone(f.ID) {
			return err
		}
	}
	if x.hidesLoss() || x.forgetsAwaited() {
		w.wantScrub()
		w.task.Postpone(max(8*w.c.Times.Current().Lease, 10*(w.task.Now()-began)))
		return nil
	}
	if err := w.propose(meta.Command(x.result)); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if requests == 0 {
		w.notes.tallied = situation{} // request a tally, because the scrub may have repaired shards of a stripe that was being deleted
	}
	if w.notes.scrubRequests == requests {
		w.notes.scrubRequests = 0
	}
	return nil
}

// family scrubs a family's shards, and its copies on the members in sync.
func (x *scrub) family(f placement.Family) error {
	var copies []placement.Brick
	for m, at := range x.state.LinkBricks(x.ID) {
		if x.state.Link(x.ID).InSync.Has(placement.Member(m)) {
			copies = append(copies, at)
		}
	}
	if err := x.copies(f, copies); err != nil || x.Shards == nil {
		return err
	}
	return x.shards(f)
}

// pace ends a step. It sleeps to keep the scrub within its configured rate and hours.
func (x *scrub) pace() error {
	bytes, began := x.unpaid, x.began
	x.unpaid = 0
	x.scrubbed.Add(bytes)
	if x.verifies {
		return x.paceVerification(bytes)
	}
	x.task.Processed(int(bytes))
	err := x.current()
	for ; err == nil; err = cmp.Or(err, x.current()) {
		s := x.c.Replica.State()
		wait := began + time.Duration(bytes)*time.Second/time.Duration(max(1, s.Scrub().Rate)) - x.task.Now()
		if s.ScrubPaused(x.ID, x.c.Wall()) {
			wait = x.c.Times.Current().Lease
		}
		if wait <= 0 {
			break
		}
		err = x.task.Sleep(min(wait, x.c.Times.Current().Lease))
	}
	x.began = x.task.Now()
	return err
}

// check returns the state of each brick's chunks. A brick reads them, unless its pass has found them intact.
func (x *scrub) check(at []placement.Brick, marks func(i int) []wire.Mark) ([][]shard.Checked, error) {
	found, read := make([][]shard.Checked, len(at)), make([]bool, len(at))
	var tooLong atomic.Bool
	err := x.all(len(at), func(i int, done func(wire.Status)) {
		answer := func(got []shard.Checked, st wire.Status) { found[i] = got; done(st) }
		check := func() { read[i] = true; x.Check(at[i], marks(i), answer) }
		switch {
		case len(marks(i)) == 0:
			done(wire.OK)
		case !x.hasPasses():
			check()
		default:
			x.Recall(at[i], marks(i), func(got []shard.Checked, st wire.Status) {
				switch {
				case st != wire.Medium:
					answer(got, st)
				case len(marks(i)) <= brick.RunChunks:
					check()
				default:
					tooLong.Store(true)
					done(wire.OK)
				}
			})
		}
	})
	if err != nil || tooLong.Load() {
		return nil, cmp.Or(err, errNeedsShortRuns)
	}
	for i := range found {
		for _, c := range found[i] {
			x.driveFailed = x.driveFailed || c.DriveFailed
			bytes := uint64(c.Read.Len()) * placement.BlockSize
			if x.result.Bytes += bytes; read[i] {
				x.unpaid += bytes
			}
		}
	}
	return found, nil
}

// findings are the damage that remains after a run of chunks has been checked and repaired.
type findings []*metapb.ScrubFinding

func (all *findings) add(kind metapb.ScrubFindingKind, k placement.Key, m placement.Mask, at ...placement.Brick) {
	if m == 0 {
		return
	}
	f := &metapb.ScrubFinding{Kind: kind, Family: uint32(k.Family), Epoch: uint32(k.Node), Chunk: uint64(k.Chunk), Mask: uint32(m)}
	for _, b := range at {
		f.Nodes = append(f.Nodes, uint32(b.Server))
	}
	*all = append(*all, f)
}

func (all findings) hasLoss() bool {
	return slices.ContainsFunc(all, func(f *metapb.ScrubFinding) bool { return f.Kind == layout.FoundLost })
}

// addAwaited adds unreadable blocks that may have a good copy on a brick that is out of service.
func (all *findings) addAwaited(k placement.Key, m placement.Mask, at ...placement.Brick) {
	if all.add(layout.FoundLost, k, m, at...); m != 0 {
		(*all)[len(*all)-1].Awaited = true
	}
}

// errNeedsShortRuns means that a part of a long run must be read or repaired.
var errNeedsShortRuns = errors.New("the run is too long to be read or repaired")

// compare checks a run in one step if the maps suffice for that, and otherwise in short steps.
func compare[T any](x *scrub, f placement.Family, run []T, look func([]T) (findings, error)) error {
	before := x.result.Bytes
	if err := x.step(f, func() (findings, error) { return look(run) }); err != errNeedsShortRuns {
		return err
	}
	x.result.Bytes = before
	for short := range slices.Chunk(run, brick.RunChunks) {
		if err := x.step(f, func() (findings, error) { return look(short) }); err != nil {
			return err
		}
	}
	return nil
}

// step checks a run of chunks. It records a finding only if a second check, one lease time later, confirms
// it. The first check can be wrong because a drive has failed briefly, or because another node has dropped an
// epoch before this node learned of the drop. Blocks that were written meanwhile are ignored. If blocks seem lost
// because of read errors, the check is repeated until these end or have lasted too long.
func (x *scrub) step(f placement.Family, look func() (findings, error)) error {
	found, err := x.watched(f, look)
	if err == nil && len(found) > 0 && (len(x.result.Findings) < findingsMax || x.condemns(found) && x.state.DamageReport(f) != nil) {
		if err = x.task.Sleep(x.c.Times.Current().Lease); err == nil {
			found, err = x.watched(f, look)
		}
	}
	for outage := (times.Outage{}); err == nil && x.driveFailed && !x.badSectors && found.hasLoss(); {
		t := x.c.Times.Current()
		if x.badSectors = !outage.Passing(true, x.task.Now(), t); !x.badSectors {
			if err = x.task.Sleep(4 * t.Lease); err == nil {
				found, err = x.watched(f, look)
			}
		}
	}
	if err != nil {
		return err
	}
	for _, one := range found {
		switch blocks := uint64(placement.Mask(one.Mask).Len()); one.Kind {
		case metapb.ScrubFindingKind_LOST:
			if x.result.Lost += blocks; one.Awaited {
				x.result.Awaited += blocks
			}
		case metapb.ScrubFindingKind_DIFFERS:
			x.result.Differing += blocks
		default:
			x.result.Unrepaired += blocks
		}
	}
	if x.condemns(found) {
		if err := x.cancelReplacement(f); err != nil {
			return err
		}
	}
	x.result.Findings = append(x.result.Findings, found[:min(len(found), findingsMax-len(x.result.Findings))]...)
	return x.pace()
}

// condemns reports whether the findings of the current check make a family unfit to replace a disk.
func (x *scrub) condemns(found findings) bool {
	return slices.ContainsFunc(found, func(one *metapb.ScrubFinding) bool {
		return one.Kind == layout.FoundLost && x.damaged && !one.Awaited || one.Kind == layout.FoundDiffering
	})
}

// watched calls look and returns its findings. It leaves out blocks that were written during the call, and
// blocks whose epoch is dropped.
func (x *scrub) watched(f placement.Family, look func() (findings, error)) (findings, error) {
	watch := x.head.Watch(f)
	defer watch.Stop()
	x.driveFailed, x.damaged = false, false
	found, err := look()
	if err != nil && x.verifies {
		found, err = x.lookAgain(look)
	}
	return slices.DeleteFunc(found, func(one *metapb.ScrubFinding) bool {
		k := placement.Key{Family: f, Node: placement.Epoch(one.Epoch), Chunk: placement.Chunk(one.Chunk)}
		if one.Kind == layout.FoundLost && len(x.result.Findings) < findingsMax {
			x.head.WatchLoss(k, placement.Mask(one.Mask))
		}
		one.Mask &^= uint32(watch.Written(k))
		return one.Mask == 0 || !isRead(x.c.Replica.State(), k)
	}), cmp.Or(err, x.current())
}

// copies scrubs every chunk of a family that any of the copies has.
func (x *scrub) copies(f placement.Family, at []placement.Brick) error {
	for after := (placement.Key{Family: f}); after.Chunk != brick.NoChunk; {
		var marks []wire.Mark
		end := placement.Key{Family: f, Chunk: brick.NoChunk} // all lists are complete up to this key
		for _, b := range at {
			list, err := x.list(b, after)
			if err != nil {
				return err
			}
			if marks = append(marks, list...); len(list) == shard.ListMax && placement.CompareKeys(list[len(list)-1].Key, end) < 0 {
				end = list[len(list)-1].Key
			}
		}
		if after.Node == 0 && len(marks) > 0 {
			if err := x.awaitPasses(at, func(int) placement.Key { return after }); err != nil {
				return err
			}
		}
		marks = slices.DeleteFunc(marks, func(m wire.Mark) bool { return placement.CompareKeys(m.Key, end) > 0 || !x.includes(m.Key) })
		slices.SortFunc(marks, func(a, b wire.Mark) int { return placement.CompareKeys(a.Key, b.Key) })
		for run := range slices.Chunk(slices.CompactFunc(marks, func(a, b wire.Mark) bool { return a.Key == b.Key }), x.longestRun()) {
			if err := compare(x, f, run, func(run []wire.Mark) (findings, error) { return x.lookAtCopies(at, run) }); err != nil {
				return err
			}
		}
		after = end
	}
	return nil
}

// lookAtCopies checks all copies of some chunks, and repairs the bad ones.
func (x *scrub) lookAtCopies(at []placement.Brick, run []wire.Mark) (left findings, err error) {
	same := func(int) []wire.Mark { return run }
	before, err := x.check(at, same)
	found, repaired := before, false
	for i := range before {
		for n, c := range before[i] {
			if c.Bad != 0 && len(at) > 1 && err == nil {
				repaired = true
				err = x.one(func(done func(wire.Status)) { x.Repair(at[i], wire.Mark{Key: run[n].Key, Mask: c.Bad}, done) })
			}
		}
	}
	if repaired && err == nil {
		found, err = x.check(at, same)
	}
	if err != nil {
		return nil, err
	}
	for n, m := range run {
		var good, differ, marked placement.Mask
		for i := range at {
			c := &found[i][n]
			good |= ^(c.Bad | c.Missing) | c.InDoubt
			marked |= c.Missing & c.Held // these blocks have lost seals
			x.result.Repaired += uint64((before[i][n].Bad &^ c.Bad).Len())
			for _, other := range found[:i] {
				differ |= difference(c, &other[n])
			}
		}
		switch absent, returning := x.outOfSync(); {
		case x.verifies: // lost seals come from the original disk
			left.add(layout.FoundLost, m.Key, ^good&^marked, at...)
			x.damaged = true
		case !absent && !returning:
			left.add(layout.FoundLost, m.Key, ^good, at...)
			x.damaged = x.damaged || ^good&^marked != 0
		case !returning && x.state.Supports(change.ExactLoss):
			left.add(layout.FoundLost, m.Key, ^good&marked, at...)
			left.addAwaited(m.Key, ^good&^marked, at...)
		case returning:
			x.unjudged = x.unjudged || ^good != 0
		}
		left.add(metapb.ScrubFindingKind_DIFFERS, m.Key, differ, at...)
		for i := range at {
			left.add(metapb.ScrubFindingKind_UNREPAIRED, m.Key, found[i][n].Bad&good, at[i])
		}
	}
	return left, nil
}

// outOfSync examines the members that are out of sync but not Blank, and so may have good copies. It reports
// whether any of them is out of service (absent), and whether any is in service and therefore about to rejoin
// (returning). The link is scrubbed again when these members are in sync.
func (x *scrub) outOfSync() (absent, returning bool) {
	l := x.state.Link(x.ID)
	for m, at := range x.state.LinkBricks(x.ID) {
		if (l.Slots &^ (l.InSync | l.Blank)).Has(placement.Member(m)) {
			serves := x.state.Serves(at)
			absent, returning = absent || !serves, returning || serves
		}
	}
	return absent, returning
}

// difference returns the blocks in which two copies of a chunk are known to differ.
func difference(a, b *shard.Checked) placement.Mask {
	m := a.Held ^ b.Held
	for i := range (a.Held & b.Held).All() {
		if a.Sum[i] != b.Sum[i] {
			m |= 1 << i
		}
	}
	return m &^ (a.Missing | a.InDoubt | b.Missing | b.InDoubt)
}
