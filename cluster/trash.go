package cluster

import (
	"fmt"
	"math"
	"slices"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/placement"
)

// trashJob returns the job that removes entries from the trash. The first node that is up removes the expired entries. Every
// node removes entries early while one of its own bricks is short of space. It measures the bricks directly, because
// their fullness in the cluster state is too coarse.
func (n *Node) trashJob() job.Job {
	t, freeing := n.times.Current(), map[uint32]freeingProgress{}
	items := func() []job.Item { return append(n.expiredTrashItems(), n.crowdedTrashItems(freeing)...) }
	return job.Job{Name: "trash", Local: true, Items: items, Every: t.Renewal, Pause: t.Renewal, ReportAfter: 30 * t.Lease, Scale: n.times, Gone: "has ended"}
}

func (n *Node) expiredTrashItems() (items []job.Item) {
	s, now := n.State(), n.env.Wall()
	if !n.isFirstUp(s) {
		return nil
	}
	if expired := s.ExpiredTrash(now); len(expired) > 0 {
		cmd := meta.Command(disks.EmptyTrash(metapb.EmptyTrash_EXPIRED, expired))
		items = append(items, n.proposalItem("expired", "the removal of expired entries from the trash", cmd))
	}
	if cmd := n.initialTrash(s); cmd != nil { // an upgrade can also end with the removal of the last old node
		items = append(items, n.proposalItem("initial", "the first setting of the trash", cmd))
	}
	if s.TrashChangeDue(now) {
		items = append(items, n.proposalItem("settings", "the change of the trash's settings", meta.Command(&metapb.ShortenTrash{})))
	}
	return items
}

// initialTrash returns the command that applies Options.InitialTrash, or nil if none is due.
func (n *Node) initialTrash(s *meta.State) *metapb.Command {
	if n.opt.InitialTrash == nil {
		return nil
	}
	return s.InitialTrash(*n.opt.InitialTrash)
}

// crowdedTrashItems returns an item for each brick of this node that is beyond disks.TrashPercent. The item removes
// as many of the oldest entries as are needed to bring the brick below that limit.
func (n *Node) crowdedTrashItems(freeing map[uint32]freeingProgress) (items []job.Item) {
	st, s := n.storage.Load(), n.State()
	if st == nil {
		return nil
	}
	for _, b := range st.bricks {
		space := b.space(s)
		limit := space.Total / 100 * disks.TrashPercent
		if b.Failed() != nil || space.Used <= limit {
			continue
		}
		entries := slices.Collect(s.RemovableOn(placement.Brick{Server: n.self, Number: b.number}))
		if len(entries) == 0 {
			continue
		}
		now := n.env.Clock.Now()
		freeing[b.number] = freeing[b.number].next(deletedBytes(s, b), now)
		used := space.Used - min(space.Used, freeing[b.number].expected(now, n.times.Current()))
		if used <= limit {
			continue
		}
		cmd := disks.EmptyTrash(metapb.EmptyTrash_SPACE, enoughEntries(entries, s.TrashSizes(entries, sizesOn(b)), used-limit))
		cmd.Node = uint32(n.self)
		name := fmt.Sprintf("the removal of entries from the trash to make room on brick %s of node %s", b.conf.Path, s.NameOf(n.self))
		items = append(items, n.proposalItem(fmt.Sprint("brick ", b.number), name, meta.Command(cmd)))
	}
	return items
}

// enoughEntries returns the shortest prefix of the entries whose sizes add up to need, or all of them.
func enoughEntries(entries []*disks.Disk, sizes []uint64, need uint64) []*disks.Disk {
	var sum uint64
	for i, size := range sizes {
		if sum += size; sum >= need {
			return entries[:i+1]
		}
	}
	return entries
}

// sizesOn returns a function that measures an epoch on a brick. For the epoch 0, it measures the whole family with its shards.
func sizesOn(b openBrick) func(placement.Family, placement.Epoch) uint64 {
	return func(f placement.Family, at placement.Epoch) uint64 {
		if at != 0 {
			return uint64(b.Usage(f, at))
		}
		return uint64(b.Usage(f, 0) + b.Usage(f.DataShards(), 0) + b.Usage(f.ParityShards(), 0))
	}
}

// deletedBytes returns the space on a brick that belongs to deleted disks and snapshots, and has not been freed yet.
func deletedBytes(s *meta.State, b openBrick) uint64 {
	return uint64(b.Brick.UsageOf(func(id placement.Family, at placement.Epoch) bool {
		if s.FamilyGone(id.Disks()) {
			return at == 0 && id != id.Disks().Seals() // sealed blocks take no space of their own
		}
		f := s.Family(id)
		return f != nil && at != 0 && at < f.NextEpoch && !f.Keeps(at)
	}))
}

// freeingProgress follows the amount of deleted data that a brick still has to free. That space counts as free, because
// otherwise the whole trash would be deleted while the brick frees the first entry.
type freeingProgress struct {
	bytes uint64
	since time.Duration // when bytes last changed
	fell  bool          // that change was a decrease
}

func (p freeingProgress) next(bytes uint64, now time.Duration) freeingProgress {
	if bytes == p.bytes {
		return p
	}
	return freeingProgress{bytes, now, bytes < p.bytes}
}

// expected returns the bytes that will soon be free.
func (p freeingProgress) expected(now time.Duration, t times.Times) uint64 {
	switch age := now - p.since; {
	case p.fell && age < t.Admission: // a brick stops counting deleted data shortly before it reports the space as free
		return math.MaxUint64
	case age >= t.Barrier: // the freeing has stalled
		return 0
	}
	return p.bytes
}
