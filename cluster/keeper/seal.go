package keeper

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// seal seals those groups of a family that would take less space as stripes. It normally considers only the
// epochs that take no more writes. If freeze is true, a freeze has occurred, and it considers all epochs.
// Epochs that are being merged are always left out.
func (w *work) seal(f *disks.Family, freeze bool) error {
	merging := mergingEpochs(w.state, f)
	seals := func(e placement.Epoch) bool { return f.Has(e) && (freeze || f.Epoch(e).Frozen) && !merging[e] }
	found := false
	for x := range f.Epochs() {
		if found = seals(x.ID); found {
			break
		}
	}
	if !found {
		return nil
	}
	selects := func(g group) bool { return seals(g[0].Key.Node) && w.selects(g) }
	return w.walkBy(f.ID, w.MaxRun(), selects, func(run []group) (int, error) {
		old := 0 // the old stripes of a group are in memory together with the new one
		for _, g := range run {
			old = max(old, len(g.seals()))
		}
		n, err := w.step(len(run), (1+old)*(w.K+w.M), func(n int) (int, error) { return w.sealRun(f.ID, run[:n]) })
		if err == nil && w.task.Outranked() { // another link needs a rebuild
			err = job.ErrInterrupted
		}
		return n, err
	})
}

// mergingEpochs returns the epochs of a family whose blocks a merge is moving.
func mergingEpochs(s *meta.State, f *disks.Family) map[placement.Epoch]bool {
	merging := map[placement.Epoch]bool{}
	for _, x := range s.Merges(f) {
		if !x.Stays {
			merging[x.From], merging[x.Into] = true, true
		}
	}
	return merging
}

// selects reports whether to seal a group in this pass. The decision may be premature if a sparsely written
// chunk is still in the journal, because it is not yet known whether the chunk will take a few slots or a
// whole extent. selects then sets w.skipped, so that the group is considered again.
func (w *work) selects(g group) bool {
	worth := g.worthSealing(w.K, w.M)
	w.skipped = w.skipped || slices.ContainsFunc(g, func(c brick.Listed) bool { return c.Pending && c.Valid != 0 && (!worth || isThin(c)) })
	return worth
}

// isThin reports whether a chunk is so sparsely written that it should stay mirrored. Such a chunk is stored
// in slots of a shared extent, and all its copies together take less space than a shard.
func isThin(c brick.Listed) bool {
	return c.Seals.Mask == c.Seals.Lost() && c.Takes < placement.BlocksPerChunk
}

// worthSealing reports whether the chunks take over 5% more space than they would as a new stripe.
func (g group) worthSealing(k, m int) bool {
	now, then := 0, m*placement.BlocksPerChunk
	for _, c := range g {
		if !isThin(c) {
			now, then = now+(m+1)*c.Takes, then+placement.BlocksPerChunk
		}
	}
	for _, seal := range g.seals() {
		now += seal.Shards(k, m).Len() * placement.BlocksPerChunk
	}
	return 20*now > 21*then
}

// sealRun makes a stripe of each group, and returns the number of shards that it has stored. Hosts may write
// meanwhile.
//
//	watch for writes -> read -> compute parity -> store all labels and shards -> write a record for each chunk
func (w *work) sealRun(f placement.Family, run []group) (stored int, err error) {
	watch := w.head.Watch(f)
	defer watch.Stop()
	stripes := make([]*shard.Stripe, len(run))
	for n := range run {
		run[n], stripes[n] = slices.DeleteFunc(run[n], isThin), &shard.Stripe{Rows: placement.Full}
	}
	if err := w.lookUp(run); err != nil {
		return 0, err
	}
	defer release(stripes)
	if err := cmp.Or(w.readCopies(run, stripes), w.readSealed(f, run, stripes)); err != nil {
		return 0, err
	}
	var chunks []brick.Listed
	var labels []shard.Label
	for n, x := range stripes {
		sealed, err := w.code(watch, run[n], x)
		if err != nil {
			return 0, err
		}
		if len(sealed) > 0 {
			chunks, labels = append(chunks, sealed...), append(labels, group(sealed).label(x.Seal, w.K))
		}
	}
	if len(run) <= brick.RunChunks { // hosts may be using the holders, and get a turn between the labels and the shards
		if _, _, err = w.put(f, nil, nil, labels...); err != nil {
			return 0, err
		}
		labels = nil
	}
	if stored, _, err = w.put(f, stripes, func(int) shard.Holders { return ^shard.Holders(0) }, labels...); err != nil {
		return 0, err
	}
	w.sealed.Add(uint64(len(chunks)) * placement.ChunkSize)
	return stored, w.all(len(chunks), func(i int, done func(wire.Status)) { w.head.Seal(watch, chunks[i].Key, chunks[i].Seals, done) })
}

// shardOf returns the index of a chunk among the data shards of its stripe.
func (w *work) shardOf(k placement.Key) int { return int(k.Chunk % placement.Chunk(w.K)) }

// readCopies reads the mirrored blocks of the groups from this brick into their stripes.
func (w *work) readCopies(run []group, stripes []*shard.Stripe) error {
	var marks []wire.Mark
	var into []*shard.Blocks
	for n, g := range run {
		for i := range g {
			if c := &g[i]; c.Valid != 0 {
				marks, into = append(marks, wire.Mark{Key: c.Key, Mask: c.Valid}), append(into, &stripes[n].Shard[w.shardOf(c.Key)])
			}
		}
	}
	most := max(len(run), brick.RunChunks)
	parts := slices.Collect(slices.Chunk(marks, most))
	return w.all(len(parts), func(n int, done func(wire.Status)) {
		w.ReadRun(w.here(), parts[n], func(got []shard.Blocks, st wire.Status) {
			for i := range got {
				into[n*most+i].Take(&got[i], parts[n][i].Mask)
				if got[i].Bad != 0 {
					w.wantScrub()
				}
			}
			done(st)
		})
	})
}

// readSealed reads the groups' blocks that are already sealed from their old stripes into the new ones.
func (w *work) readSealed(f placement.Family, run []group, stripes []*shard.Stripe) error {
	old, of := w.stripesOf(run)
	defer release(old)
	if err := w.gatherBy(f, max(len(run), brick.RunChunks), old); err != nil {
		return err
	}
	for n, x := range old {
		if x.Lacking() != 0 && !x.Sure {
			return errAway
		}
		for _, c := range run[of[n]] {
			i := w.shardOf(c.Key)
			stripes[of[n]].Shard[i].Take(&x.Shard[i], c.Seals.Under(x.Seal)&x.Shard[i].Matching(&c.Seals.Sum))
		}
	}
	return nil
}

// stripesOf returns the stripes to which the groups refer. Each stripe is set up so that gather reads the
// blocks that are still in use. The second result holds, for each stripe, the index of the group that refers
// to it.
func (w *work) stripesOf(run []group) (stripes []*shard.Stripe, of []int) {
	for n, g := range run {
		for _, seal := range g.seals() {
			x := &shard.Stripe{Seal: seal}
			for i := range g {
				if m := g[i].Seals.Under(seal); m != 0 {
					x.Rows, x.Want = x.Rows|m, x.Want|1<<w.shardOf(g[i].Key)
				}
			}
			stripes, of = append(stripes, x), append(of, n)
		}
	}
	return stripes, of
}

// code assigns a new seal to a stripe and computes its parity. It returns the stripe's chunks with their new
// seals. If a block of the group could not be read, code empties the stripe instead, and the group stays
// unsealed.
func (w *work) code(watch *replica.Watch, g group, x *shard.Stripe) (chunks []brick.Listed, err error) {
	var data placement.ShardSet
	for _, c := range g {
		i := w.shardOf(c.Key)
		lacking := (c.Valid | c.Seals.Mask&^c.Seals.Lost() | c.Missing) &^ x.Shard[i].Have
		if !w.resealing && lacking != 0 && lacking&^watch.Written(c.Key) != 0 {
			x.Release()
			w.skipped = true
			return nil, nil
		}
		if x.Shard[i].Have != 0 {
			data, chunks = data|1<<i, append(chunks, brick.Listed{Key: c.Key})
		}
	}
	if data == 0 {
		return nil, nil
	}
	if x.Seal, err = w.nextSeal(data); err != nil {
		return nil, err
	}
	for n := range chunks {
		b := &x.Shard[w.shardOf(chunks[n].Key)]
		for i := range b.Have.All() {
			chunks[n].Seals.Set(i, x.Seal, b.Sum[i])
		}
		b.AddZeros(placement.Full, w.c.Pool)
	}
	x.Want = x.Seal.Shards(w.K, w.M) &^ data
	w.Compute(x)
	return chunks, nil
}

// nextSeal returns a seal that has never been used. A seal consists of the link's version and a counter. The
// counter need not be stored, because only one process is ever the head of a given version.
func (w *work) nextSeal(data placement.ShardSet) (placement.Seal, error) {
	w.mu.Lock()
	last, count := w.notes.lastSeal, uint32(0)
	if last.Ver() == w.head.Ver {
		count = uint32(last.Number()&placement.MaxSealCount) + 1
	}
	seal := placement.NewSeal(w.head.Ver, count, data)
	ok := last.Ver() <= w.head.Ver && w.head.Ver <= placement.MaxSealVer && count <= placement.MaxSealCount
	if ok {
		w.notes.lastSeal = seal
	}
	w.mu.Unlock()
	if count > placement.MaxSealCount {
		w.head.Reopen()
	}
	if !ok {
		return 0, fmt.Errorf("version %d of the link has used up its seal numbers", w.head.Ver)
	}
	return seal, nil
}
