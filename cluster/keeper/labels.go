package keeper

import (
	"cmp"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// The holders of a stripe keep its label, from which the head restores the seals after the loss of all members. See
// docs/internals/protocol.md, Labels.

// label returns the label of one of the stripes to which the group refers.
func (g group) label(seal placement.Seal, k int) shard.Label {
	key := g[0].Key
	l := shard.Label{Seal: seal, Epoch: key.Node, First: key.Chunk - key.Chunk%placement.Chunk(k)}
	for i := range g {
		l.Blocks[g[i].Key.Chunk-l.First] = g[i].Seals.Under(seal)
	}
	return l
}

// sendLabels stores those labels of new stripes on a holder that belong to its shards.
func (w *work) sendLabels(h shard.Holder, f placement.Family, labels []shard.Label, done func(wire.Status)) {
	some := slices.DeleteFunc(slices.Clone(labels), func(l shard.Label) bool { return !l.Seal.Shards(w.K, w.M).Has(h.Place) })
	if len(some) == 0 || !w.state.Supports(change.ShardLabels) {
		done(wire.OK)
		return
	}
	w.PutLabels(h, f, some, done)
}

// eachLabels calls do with each page of a holder's labels.
func (w *work) eachLabels(f placement.Family, h shard.Holder, do func([]shard.Label) error) error {
	for after := placement.Seal(0); ; {
		var page []shard.Label
		err := w.ask(func(done func(wire.Status)) {
			w.Labels(h, f, after, func(got []shard.Label, st wire.Status) { page = got; done(st) })
		})
		if err != nil {
			return err
		}
		if err := do(page); err != nil || len(page) < shard.ListMax {
			return err
		}
		after = page[len(page)-1].Seal
	}
}

// updateLabels gives a holder the labels that it lacks, and replaces those that a merge has made out of date. If collects is
// true, it also deletes the labels of the stripes to which no seal refers.
func (t *tally) updateLabels(f placement.Family, h shard.Holder, collects bool) error {
	current := make([]bool, len(t.named))
	var due []shard.Label
	err := t.work.eachLabels(f, h, func(page []shard.Label) error {
		var unnamed []wire.Mark
		for _, l := range page {
			var inUse shard.Label
			if n, found := t.find(l.Seal.Number()); found {
				inUse = t.named[n].Label
				if current[n] = l.Includes(&inUse); !current[n] {
					continue
				}
			} else if collects && l.Seal.Ver() <= t.head.Ver {
				unnamed = append(unnamed, wire.Mark{Key: t.Key(f, l.Seal, h.Place).Label(), Mask: placement.Full})
				continue
			}
			if narrow := t.sealed.narrow(t.state.Family(f), l, inUse); narrow != l {
				due = append(due, narrow)
			}
		}
		return t.drop(h, unnamed)
	})
	for n, x := range t.named {
		if !current[n] && x.Epoch != 0 && x.Seal.Shards(t.K, t.M).Has(h.Place) {
			due = append(due, x.Label)
		}
	}
	for page := range slices.Chunk(due, shard.ListMax) {
		if err == nil {
			err = t.one(func(done func(wire.Status)) { t.PutLabels(h, f, page, done) })
		}
	}
	return err
}

// sealedBlocks records which blocks of each group are sealed, in whichever stripe. The key is the group's first chunk,
// with the field Family left zero.
type sealedBlocks map[placement.Key][8]placement.Mask

func sealedIn(stripes []named) sealedBlocks {
	sealed := sealedBlocks{}
	for _, x := range stripes {
		key := placement.Key{Node: x.Epoch, Chunk: x.First}
		blocks := sealed[key]
		for i := range blocks {
			blocks[i] |= x.Blocks[i]
		}
		sealed[key] = blocks
	}
	return sealed
}

// narrow returns the label l without the blocks that are read from other stripes of its epoch. The argument inUse has
// the blocks that are still read from the stripe of l. Narrowing is needed because a merge can replace the seals of a
// stripe by those of another stripe that was sealed earlier but holds newer data. If both labels included a block,
// restoreSeals would prefer the stripe that was sealed later, and would restore outdated data.
func (s sealedBlocks) narrow(f *disks.Family, l, inUse shard.Label) shard.Label {
	epoch, _ := f.HeirOf(l.Epoch)
	for i, blocks := range s[placement.Key{Node: epoch, Chunk: l.First}] {
		l.Blocks[i] &^= blocks &^ inUse.Blocks[i]
	}
	return l
}

// restoreSeals restores the seals of the families that have orphaned stripes in the link, and records that in the
// cluster state. It must succeed before a tally begins, because a tally deletes the stripes to which no seal refers.
func (w *work) restoreSeals() error {
	families := slices.DeleteFunc(slices.Clone(w.families()), func(f *disks.Family) bool { return !f.Orphaned.Has(w.ID.Position) })
	if len(families) == 0 {
		return nil
	}
	if err := w.giveWay(); err != nil {
		return err
	}
	all, up := w.Holders()
	if (all&^up).At() != 0 && !w.state.SealedSurvives(w.ID, w.state.Serves) { // some labels may be only on the absent holders
		return errAway
	}
	for _, f := range families {
		labels, err := w.collectLabels(f.ID, up)
		if err != nil {
			return err
		}
		for run := range slices.Chunk(labels, brick.RunChunks) {
			if err := w.restoreRun(f, run); err != nil {
				return err
			}
			if err := w.current(); err != nil {
				return err
			}
		}
	}
	return w.propose(meta.Command(&metapb.SealsRestored{Gmap: w.ID.GMap, Position: w.ID.Position, Ver: w.head.Ver}))
}

// collectLabels returns the labels that some holders have, beginning with those of the newest data.
func (w *work) collectLabels(f placement.Family, holders shard.Holders) (labels []shard.Label, err error) {
	for h := range w.All(holders) {
		if err := w.eachLabels(f, h, func(page []shard.Label) error { labels = append(labels, page...); return nil }); err != nil {
			return nil, err
		}
		slices.SortStableFunc(labels, func(a, b shard.Label) int { return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Seal, a.Seal)) })
		labels = slices.Compact(labels)
	}
	return labels, nil
}

// restoreRun reads the stripes of some labels, and seals each of their blocks that is readable and that the head does not hold yet.
// The seals take their checksums from the shards.
func (w *work) restoreRun(f *disks.Family, labels []shard.Label) error {
	watch := w.head.Watch(f.ID)
	defer watch.Stop()
	var stripes []*shard.Stripe
	var groups []group // of each stripe; Seals.Mask has the blocks to restore
	for _, l := range labels {
		g, err := w.vacantBlocks(f, l)
		if err != nil {
			return err
		}
		x := &shard.Stripe{Seal: l.Seal}
		for _, c := range g {
			x.Rows, x.Want = x.Rows|c.Seals.Mask, x.Want|1<<w.shardOf(c.Key)
		}
		stripes, groups = append(stripes, x), append(groups, g)
	}
	defer release(stripes)
	if err := w.gather(f.ID, stripes); err != nil {
		return err
	}
	var chunks []brick.Listed
	taken := map[placement.Key]placement.Mask{} // by newer stripes of the run
	for n, x := range stripes {
		if x.Lacking() != 0 && !x.Sure {
			return errAway
		}
		for _, c := range groups[n] {
			b, sealed := &x.Shard[w.shardOf(c.Key)], brick.Listed{Key: c.Key}
			for i := range (c.Seals.Mask & b.Have &^ taken[c.Key]).All() {
				sealed.Seals.Set(i, x.Seal, b.Sum[i])
			}
			chunks, taken[c.Key] = append(chunks, sealed), taken[c.Key]|sealed.Seals.Mask
		}
	}
	return w.all(len(chunks), func(i int, done func(wire.Status)) { w.head.Seal(watch, chunks[i].Key, chunks[i].Seals, done) })
}

// vacantBlocks returns the chunks of a label in the epoch to which they belong at present. Seals.Mask has the label's blocks that
// the head does not hold there. The result is empty if nothing reads the epoch.
func (w *work) vacantBlocks(f *disks.Family, l shard.Label) (g group, err error) {
	epoch, ok := f.HeirOf(l.Epoch)
	if !ok {
		return nil, nil
	}
	for i, blocks := range l.Blocks[:w.K] {
		c := brick.Listed{Key: placement.Key{Family: f.ID, Node: epoch, Chunk: l.First + placement.Chunk(i)}}
		var held brick.Sums
		if err := w.store.Sums(c.Key, &held); err != nil {
			return nil, err
		}
		if c.Seals.Mask = blocks &^ (held.Valid | held.Zero | held.Seals.Mask); c.Seals.Mask != 0 {
			g = append(g, c)
		}
	}
	return g, nil
}
