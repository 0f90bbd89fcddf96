package keeper

import (
	"cmp"
	"errors"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/shard"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// These are the reasons why a tally must be repeated.
var (
	errAway    = errors.New("too few of the nodes that hold shards answer")
	errLost    = errors.New("some data has too few shards left to be rebuilt")
	errFull    = job.NoSpace("a brick that should receive shards is nearly full")
	errMissing = errors.New("the node is still copying blocks that it has missed")
)

// tally compares the shards in the places of a link with the seals that its head has.
type tally struct {
	*work
	rebuilds bool          // the tally also rebuilds the missing shards
	lacked   shard.Holders // holders that were found to lack shards
	failed   shard.Holders // holders that may still lack shards
	lost     shard.Holders // holders that lack shards which cannot be rebuilt
	waits    shard.Holders // holders that lack shards which can be rebuilt only when other holders answer
	failure  error         // the first reason why a holder has failed

	driveFailed bool               // read errors, which may pass, are the reason why some shards cannot be rebuilt
	lossy       []placement.Family // the families of those shards, in ascending order

	// These describe the current family.
	named  []named         // in ascending order
	lack   []shard.Holders // for each stripe in named, the holders that lack its shard
	sealed sealedBlocks    // derived from named
}

// named is a stripe to which the head's seals refer, with the rows that are still in use. A shard of the
// stripe counts as complete if it has these rows.
type named struct {
	shard.Label // only Seal is set if the stripe is known only from a seal that a merge has moved
	rows        placement.Mask
}

// tallyAll tallies all families, rebuilds the missing shards, and records in the cluster state which places
// are complete.
func (w *work) tallyAll() error {
	if err := w.restoreSeals(); err != nil {
		return err
	}
	t := tally{work: w, rebuilds: true}
	if !w.state.SealedSurvives(w.ID, func(placement.Brick) bool { return true }) {
		t.scrubOnce()
	}
	families := w.families()
	for i, f := range families {
		w.task.Progress(uint64(i), uint64(len(families)))
		if err := t.family(f.ID); err != nil {
			return err
		}
	}
	if t.waits != 0 {
		t.fail(t.waits, errAway)
	}
	if !t.acceptsLoss() {
		t.fail(t.lost, errLost)
		t.lossy = nil
	}
	for _, f := range t.lossy { // before the places count as complete, which allows a switch
		if err := w.cancelReplacement(f); err != nil {
			return err
		}
	}
	_, up := w.Holders()
	var c metapb.ShardsChecked
	for h := range w.All(up &^ t.failed) {
		if p := w.Shards.Places[h.Place]; h.Brick == p.To {
			c.Moved |= 1 << h.Place
		} else if p.To.Server == 0 && (p.Lacks || t.lacked&h.Bit != 0) {
			c.Whole |= 1 << h.Place
		}
	}
	if c.Whole|c.Moved != 0 {
		if err := w.awaitOthers(); err != nil {
			return err
		}
	}
	return cmp.Or(t.report(&c), t.failure)
}

// acceptsLoss reports whether a place counts as complete even though it lacks shards that cannot be rebuilt. Waiting
// for those shards would keep the link degraded forever. But a place that is moving then loses its old shards, so the loss
// must have persisted for some time, and much longer if read errors are its cause.
func (t *tally) acceptsLoss() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	passing := t.notes.outage.Passing(t.driveFailed, t.task.Now(), t.c.Times.Current())
	if t.lost == 0 {
		t.notes.lostSince = 0
		return true
	}
	if t.notes.lostSince = cmp.Or(t.notes.lostSince, t.task.Now()); passing || t.task.Now()-t.notes.lostSince < 8*t.c.Times.Current().Lease {
		return false
	}
	t.notes.lostSince, t.notes.outage = 0, times.Outage{}
	t.notes.scrubRequests++
	return true
}

// scrubOnce requests a scrub if a copy or a place of the link is unavailable, but at most once for each version of the
// places. The scrub finds the blocks that keep a rebuild from completing.
func (t *tally) scrubOnce() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.notes.stalledAt != t.Shards.Ver && t.state.ScrubLeavesOut(t.ID) {
		t.notes.stalledAt = t.Shards.Ver
		t.notes.scrubRequests++
	}
}

// report records the findings in the cluster state, if there are any.
func (t *tally) report(c *metapb.ShardsChecked) error {
	if c.Lacks|c.Whole|c.Moved == 0 {
		return nil
	}
	c.Gmap, c.Position, c.LinkVer, c.Ver = t.ID.GMap, t.ID.Position, t.head.Ver, t.Shards.Ver
	return t.propose(meta.Command(c))
}

// fail marks holders as failed. The tally continues with the others.
func (t *tally) fail(some shard.Holders, err error) {
	t.failed, t.failure = t.failed|some, cmp.Or(t.failure, err)
}

// family tallies one family. It may delete the shards of any seal that the head does not have, because such a
// seal can never reappear. Only the head creates seals, and it creates none during a tally. The seals of
// earlier heads were either committed or discarded when the link was opened (R10 in
// docs/internals/protocol.md).
func (t *tally) family(f placement.Family) error {
	t.named = t.named[:0]
	collects := t.situation().whole // delete nothing while a copy is out of sync, because that copy may become the authoritative one
	permanently := t.head.MissesForGood()
	watch := t.head.WatchSeals(f)
	err := t.walk(f, func(g group) bool {
		for _, seal := range g.seals() {
			x := named{Label: g.label(seal, t.K)}
			for _, blocks := range x.Blocks {
				x.rows |= blocks
			}
			t.named = append(t.named, x)
		}
		if !permanently && slices.ContainsFunc(g, func(c brick.Listed) bool { return c.Missing != 0 }) { // the missing blocks may be sealed
			collects, t.waits, t.failure = false, ^shard.Holders(0), cmp.Or(t.failure, errMissing)
		}
		return false
	}, nil)
	if watch.Stop(); err != nil {
		return err
	}
	t.addMoved(watch.Seals())
	t.lack, t.sealed = make([]shard.Holders, len(t.named)), sealedIn(t.named)
	_, up := t.Holders()
	for h := range t.All(up &^ t.failed) {
		if err := t.holder(f, h, collects); err != nil {
			t.fail(h.Bit, err)
		}
	}
	var news metapb.ShardsChecked
	before := t.lacked
	for _, lack := range t.lack {
		t.lacked |= lack &^ t.failed
	}
	for i := range (t.lacked &^ before).At().All() {
		if !t.Shards.Places[i].Lacks {
			news.Lacks |= 1 << i
		}
	}
	if err := cmp.Or(t.current(), t.report(&news)); err != nil || !t.rebuilds {
		return err
	}
	return t.rebuild(f)
}

// addMoved adds the seals that a merge has moved during the walk, and sorts the stripes. A stripe to which
// both epochs of a merge refer is listed once, under the child.
func (t *tally) addMoved(moved []*placement.Seals) {
	for _, seals := range moved {
		for seal, rows := range seals.All() {
			if seal != placement.LostSeal {
				t.named = append(t.named, named{shard.Label{Seal: seal}, rows})
			}
		}
	}
	slices.SortFunc(t.named, func(a, b named) int { return cmp.Or(cmp.Compare(a.Seal, b.Seal), cmp.Compare(b.Epoch, a.Epoch)) })
	once := t.named[:0]
	for _, x := range t.named {
		if n := len(once); n > 0 && once[n-1].Seal == x.Seal {
			once[n-1].rows |= x.rows
			for i, blocks := range x.Blocks {
				once[n-1].Blocks[i] |= blocks
			}
		} else {
			once = append(once, x)
		}
	}
	t.named = once
}

// holder finds the shards that a holder lacks, and updates its labels. If collects is true, it also deletes the holder's
// shards to which no seal refers, except those of later link versions, which belong to another head.
func (t *tally) holder(f placement.Family, h shard.Holder, collects bool) error {
	for n, x := range t.named {
		if x.Seal.Shards(t.K, t.M).Has(h.Place) {
			t.lack[n] |= h.Bit
		}
	}
	collects = collects && !t.state.MayHaveStrays(f)
	labelled := !t.state.Supports(change.ShardLabels)
	for after := t.Key(f, 0, h.Place); ; {
		marks, err := t.list(h.Brick, after)
		if err == nil && !labelled && len(marks)+len(t.named) > 0 { // an empty place needs no second call
			labelled, err = true, t.updateLabels(f, h, collects)
		}
		if err != nil {
			return err
		}
		var unnamed []wire.Mark
		for _, m := range marks {
			_, _, number := m.Key.Shard()
			if n, found := t.find(number); found && t.named[n].rows&^m.Mask == 0 {
				t.lack[n] &^= h.Bit
			} else if !found && collects && uint64(m.Key.Node) <= t.head.Ver {
				unnamed = append(unnamed, m)
			}
		}
		if err := t.drop(h, unnamed); err != nil {
			return err
		}
		t.collected.Add(uint64(len(unnamed)) * placement.ChunkSize)
		if len(marks) < shard.ListMax {
			return nil
		}
		after = marks[len(marks)-1].Key
	}
}

// find returns the index in t.named of the stripe whose seal has the given Number.
func (t *tally) find(number uint64) (n int, found bool) {
	return slices.BinarySearchFunc(t.named, number, func(x named, number uint64) int { return cmp.Compare(x.Seal.Number(), number) })
}

// drop deletes some shards or labels of a holder.
func (t *tally) drop(h shard.Holder, marks []wire.Mark) error {
	if len(marks) == 0 {
		return nil
	}
	return t.one(func(done func(wire.Status)) { t.Drop(h.Brick, marks, done) })
}

// rebuild gives holders the shards that they lack. If a place is moving, only its destination receives
// shards. Stripes that were sealed together have consecutive seals, so their shards are read and written in
// runs.
func (t *tally) rebuild(f placement.Family) error {
	all, _ := t.Holders()
	for at := 0; at < len(t.named); {
		t.spareFull(at)
		var due []int // indexes of t.named
		var to []shard.Holders
		for i := at; i < len(t.named) && len(due) < t.MaxRun(); i++ {
			if lack := t.lack[i] &^ (t.failed | shard.HoldersOf(all.To(), 0)); lack != 0 {
				due, to = append(due, i), append(to, lack)
			}
		}
		if len(due) == 0 {
			break
		}
		n, err := t.work.step(len(due), t.K+t.M, func(n int) (int, error) { return t.rebuildRun(f, due[:n], to) })
		if err != nil {
			return err
		}
		if n > 0 {
			at = due[n-1] + 1
		}
	}
	return nil
}

// spareFull stops moving shards to bricks that are nearly full, so that their remaining space is kept for
// hosts. It marks such a destination as failed if it still lacks shards of the stripes in t.named[from:].
func (t *tally) spareFull(from int) {
	all, _ := t.Holders()
	for h := range t.All(shard.HoldersOf(0, all.To()) &^ t.failed) {
		lacks := func(lack shard.Holders) bool { return lack&h.Bit != 0 }
		if t.c.Replica.State().NearlyFull(h.Brick) && slices.ContainsFunc(t.lack[from:], lacks) {
			t.fail(h.Bit, errFull)
		}
	}
}

// rebuildRun gives the holders to[n] their shards of the stripe t.named[due[n]]. If a holder does not serve a long run,
// rebuildRun only returns an error, because the holder may still serve short ones.
func (t *tally) rebuildRun(f placement.Family, due []int, to []shard.Holders) (stored int, err error) {
	run, long := make([]*shard.Stripe, len(due)), len(due) > brick.RunChunks
	for n, i := range due {
		run[n] = &shard.Stripe{Seal: t.named[i].Seal, Rows: placement.Full, Want: to[n].At() | to[n].To()}
	}
	defer release(run)
	if err := t.work.gatherBy(f, len(run), run); err != nil {
		return 0, err
	}
	if long && slices.ContainsFunc(run, func(x *shard.Stripe) bool { return x.Lacking() != 0 && !x.Sure }) {
		return 0, errAway
	}
	hopeless := true
	for n, x := range run {
		for h := range t.All(to[n]) {
			hopeless = hopeless && x.Shard[h.Place].Have == 0 && !x.Sure
			if t.named[due[n]].rows&^x.Shard[h.Place].Have == 0 {
				continue
			}
			if x.Sure {
				t.lost, t.driveFailed = t.lost|h.Bit, t.driveFailed || x.DriveFailed()
				t.lossy = slices.Compact(append(t.lossy, f))
			} else {
				t.waits |= h.Bit
				t.scrubOnce()
			}
		}
	}
	if hopeless {
		return 0, errAway
	}
	stored, failed, err := t.put(f, run, func(n int) shard.Holders { return to[n] })
	if long && err != nil {
		return stored, err
	}
	t.fail(failed, err)
	t.rebuilt.Add(uint64(stored) * placement.ChunkSize)
	return stored, nil
}
