package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"time"

	"petal/cluster/badsector"
	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/shard"
	"petal/cluster/volume"
	"petal/placement"
)

// salvageJob fills the lost blocks of disks from the kept copies on this node's bricks (docs/internals/protocol.md,
// Kept copies).
func (n *Node) salvageJob() job.Job {
	lease := n.times.Current().Lease
	return job.Job{Name: "salvage", Local: true, Every: lease / 2, Scale: n.times, Pause: lease / 2, MaxPause: 8 * lease,
		ReportAfter: 30 * lease, Gone: "has ended", Items: func() []job.Item { return n.salvageItems(n.State()) }}
}

// salvageItems returns an item for each disk and kept copy. The newest copy of a link goes first, because a block is
// filled only once. The links in the disk's gaps go before the others, whose salvages follow references into them.
func (n *Node) salvageItems(s *meta.State) (items []job.Item) {
	kept := s.Kept()
	fillsGap := func(k layout.KeptCopy, d *disks.Disk) bool {
		return d != nil && d.Gaps.Lost().In(k.Link.Position) != nil
	}
	gapsRemain := map[meta.ID]bool{}
	for _, k := range kept {
		for _, disk := range k.Salvages {
			gapsRemain[disk] = gapsRemain[disk] || fillsGap(k, s.DiskByID(disk))
		}
	}
	until := ""
	if !s.Supports(change.LastingRepairs) { // older nodes cannot record that blocks stay lost
		until = "all nodes run petal " + change.Version(uint32(change.LastingRepairs))
	}
	for _, k := range kept {
		at, exists := s.KeptAt(k)
		if !exists || k.Node != n.self {
			continue
		}
		all := s.KeptOf(k.Link)
		newer := all[1+slices.IndexFunc(all, func(o layout.KeptCopy) bool { return o.Brick == k.Brick }):]
		for _, disk := range k.Salvages {
			d := s.DiskByID(disk)
			if d == nil || slices.ContainsFunc(newer, func(o layout.KeptCopy) bool { return o.Salvaging(disk) }) {
				continue
			}
			if gapsRemain[disk] && !fillsGap(k, d) {
				continue
			}
			type key struct {
				link  placement.LinkID
				brick uint32
				gap   bool
			}
			type lane uint32
			items = append(items, job.Item{Subject: fmt.Sprintf("%x", disk[:]), Key: key{k.Link, at.Number, fillsGap(k, d)}, Lane: lane(at.Number),
				Name: "the filling of the lost blocks of disk " + d.Name, PausedUntil: until,
				Run: func(t *job.Task) error { return n.runSalvage(t, k, disk) }})
		}
	}
	return items
}

// salvage is the filling of one disk from one kept copy.
type salvage struct {
	n     *Node
	state *meta.State // when the salvage began
	kept  layout.KeptCopy
	from  *brick.Brick
	to    *volume.Volume
	disk  *disks.Disk

	*salvageOrigin // the one that is being read

	readErrors badsector.Errors // of the kept copy
	lostAt     *uint64          // the offset of a block of the disk that stays lost, or nil
	incomplete bool             // nothing marks some of those blocks as lost, so the gap must stay, and older copies must not be used

	mu        sync.Mutex
	postponed []source // chunks with read errors, and the older sources of these chunks, in order
}

func (n *Node) runSalvage(t *job.Task, k layout.KeptCopy, disk meta.ID) (err error) {
	s := n.State()
	d := s.DiskByID(disk)
	at, exists := s.KeptAt(k)
	i := slices.IndexFunc(s.KeptOf(k.Link), func(o layout.KeptCopy) bool { return o.Brick == k.Brick })
	if !exists || d == nil || i < 0 {
		return job.ErrInterrupted
	}
	x := salvage{n: n, state: s, kept: s.KeptOf(k.Link)[i], from: n.brickAt(at.Number), disk: d}
	if x.from == nil {
		return errors.New("the brick with the older copy is not open")
	}
	if x.to, err = n.Volume(disk); err != nil {
		return err
	}
	x.to = x.to.ForJob("salvage")
	origins, untraceable := x.origins()
	for _, x.salvageOrigin = range origins {
		if err := x.fillFromOrigin(t); err != nil {
			return err
		}
	}
	if err := x.checkReferences(t, untraceable); err != nil {
		return err
	}
	if err := cmp.Or(n.snapshots.AwaitCheckpoint(t, k.Link.GMap), x.current()); err != nil {
		return err
	}
	end := k.Salvaged(disk)
	end.Incomplete, end.LostAt = x.incomplete, x.lostAt
	return n.proposeIn(t, meta.Command(end))
}

// fillFromOrigin writes all that the kept copy has of the present origin to the disk, and then deals with the other blocks.
func (x *salvage) fillFromOrigin(t *job.Task) error {
	if err := x.copies(t); err != nil {
		return err
	}
	if err := x.shards(t); err != nil {
		return err
	}
	if err := x.retry(t, 0); err != nil {
		return err
	}
	if err := x.zeroRest(t); err != nil {
		return err
	}
	if err := x.loseDamaged(t); err != nil {
		return err
	}
	return x.checkRest(t)
}

// current returns job.ErrInterrupted if the salvage has been canceled, even if it was requested again.
func (x *salvage) current() error {
	s := x.n.State()
	d := s.DiskByID(x.disk.ID)
	wanted := slices.ContainsFunc(s.KeptOf(x.kept.Link), func(k layout.KeptCopy) bool { return k.Brick == x.kept.Brick && k.Salvaging(x.disk.ID) })
	if !wanted || d == nil || d.Family != x.disk.Family || d.Revoked != x.disk.Revoked || s.Family(d.Family).Losses != x.state.Family(d.Family).Losses {
		return job.ErrInterrupted
	}
	return nil
}

// source is a chunk on the brick, and the blocks of the disk that it holds.
type source struct {
	read   placement.Key     // its field Node is not used
	epochs []placement.Epoch // newest first
	chunk  placement.Chunk
	blocks placement.Mask
}

// salvageChunks is the number of chunks that are filled concurrently.
const salvageChunks = 16

// copies fills the disk from the chunks of the former copy.
func (x *salvage) copies(t *job.Task) error {
	var found []source
	var newer placement.Mask // the blocks of the present chunk that are read from newer epochs
	for after, more := (placement.Key{}), true; more; {
		list, err := x.from.List(x.family.ID, x.chunks, after, shard.ListMax)
		if err != nil {
			return err
		}
		for _, c := range list {
			if c.Key.Chunk != after.Chunk {
				newer = 0
			}
			after = c.Key
			held := c.Valid | c.Zero | c.Missing | c.Seals.Mask
			x.sealed = x.sealed || c.Seals.Mask != c.Seals.Lost()
			if x.superseded(c.Key.Node) || !x.reads(c.Key.Node, c.Key.Chunk, held&^newer) {
				continue
			}
			if len(found) == 0 || found[len(found)-1].chunk != c.Key.Chunk {
				found = append(found, source{read: c.Key, chunk: c.Key.Chunk})
			}
			last := &found[len(found)-1]
			last.epochs = append(last.epochs, c.Key.Node)
			last.blocks |= held
			newer |= held
		}
		ready := len(found)
		if more = len(list) == shard.ListMax; more {
			ready = max(0, ready-1) // the next page may have further epochs of the last chunk
		}
		if err := t.Each(ready, salvageChunks, func(t *job.Task, i int) error { return x.try(t, found[i]) }); err != nil {
			return err
		}
		if err := x.retry(t, postponedMax); err != nil {
			return err
		}
		found = found[ready:]
	}
	return nil
}

// shards fills the disk from the former data shards, beginning for each chunk with that of the newest data.
func (x *salvage) shards(t *job.Task) error {
	scheme, position := x.state.GMap(x.kept.Link.GMap).Scheme, x.kept.Link.Position
	k, _ := scheme.Shards()
	for place := 0; place < k && scheme.Seals(); place++ {
		var labels []shard.Label
		for after, more := placement.Seal(0), true; more; {
			page, err := shard.ListLabels(x.from, placement.ShardKey(x.family.ID, position, after, place, k).Label())
			if err != nil {
				return err
			}
			if more = len(page) == shard.ListMax; more {
				after = page[len(page)-1].Seal
			}
			labels = append(labels, page...)
		}
		slices.SortFunc(labels, func(a, b shard.Label) int {
			return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Seal, a.Seal))
		})
		x.sealed = x.sealed || len(labels) > 0
		for _, l := range labels {
			key, chunk := placement.ShardKey(x.family.ID, position, l.Seal, place, k), l.First+placement.Chunk(place)
			if !x.reads(l.Epoch, chunk, l.Blocks[place]) {
				continue
			}
			discarded, err := x.unwritten(t, l.Epoch, chunk) // a label still names such blocks
			if err != nil {
				return err
			}
			if err := x.try(t, source{key, []placement.Epoch{key.Node}, chunk, l.Blocks[place] &^ discarded}); err != nil {
				return err
			}
			if err := x.retry(t, postponedMax); err != nil {
				return err
			}
		}
	}
	return nil
}

// postponedMax is the number of postponed chunks at which the salvage waits for them.
const postponedMax = 1024

// try fills the disk from a chunk, or postpones the chunk if it or a newer source of it waits for the end of read errors.
func (x *salvage) try(t *job.Task, c source) (err error) {
	x.mu.Lock()
	wait := slices.ContainsFunc(x.postponed, func(o source) bool { return o.chunk == c.chunk })
	x.mu.Unlock()
	if !wait {
		c.blocks, err = x.fill(t, c)
		wait = c.blocks != 0
	}
	if wait {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.postponed = append(x.postponed, c)
	}
	return err
}

// retry repeats the postponed chunks until none is left, if there are more than the given number.
func (x *salvage) retry(t *job.Task, most int) error {
	if len(x.postponed) <= most {
		return nil
	}
	for began := t.Now(); len(x.postponed) > 0; {
		if err := t.Sleep(badsector.Pause(t.Now()-began, x.n.times.Current().GiveUp())); err != nil {
			return err
		}
		again := x.postponed
		x.postponed = nil
		for _, c := range again {
			if err := x.try(t, c); err != nil {
				return err
			}
		}
	}
	return nil
}

// fill reads a chunk from the brick, and offers its intact blocks to the disk. It returns the blocks that must be tried again,
// because this drive or that with the current copy has read errors that may pass.
func (x *salvage) fill(t *job.Task, c source) (again placement.Mask, err error) {
	op := &brick.ReadOp{Family: c.read.Family, Lineage: c.epochs, Chunk: c.read.Chunk, Count: placement.BlocksPerChunk, Raw: true, Job: true}
	if err := t.Await(func(done func(error)) { op.Done = func(*brick.ReadOp) { done(nil) }; x.from.Read(op) }); err != nil {
		return 0, err
	}
	var data []byte
	for _, r := range op.Bufs {
		data = append(data, r.Bytes()...)
	}
	op.Bufs.Release()
	bad, err := op.Bad()
	for wait := time.Duration(1); err == nil && wait > 0; {
		if wait = x.n.storage.Load().replica.Throttle(len(data)); wait > 0 {
			err = t.Sleep(wait)
		}
	}
	if err != nil {
		return 0, err
	}
	var waits placement.Mask
	if failed := bad & c.blocks; failed != 0 && op.DriveFailed() {
		waits = failed &^ x.readErrors.Lasting(c.read, nil, failed, t.Now(), x.n.times.Current().GiveUp())
	}
	x.readErrors.End(c.read, ^waits)
	blocks := x.leaveOut(c, (bad|op.Missing|op.Seals.Lost())&^waits)
	again, err = x.offer(t, c.chunk, blocks&^(waits|op.Seals.Mask|op.Absent), data, x.ifAbsent)
	return again | waits, err
}

// leaveOut records the blocks that a source should have but cannot supply. It returns the blocks of the source that may be used.
func (x *salvage) leaveOut(c source, lacking placement.Mask) placement.Mask {
	x.mu.Lock()
	defer x.mu.Unlock()
	blocks := c.blocks &^ (x.damaged[c.chunk] | x.doubtful[c.chunk])
	switch lacking &= blocks; {
	case lacking == 0:
	case c.read.Family.IsShards(): // the other shards may yield the block
		x.doubtful[c.chunk] |= lacking
	default:
		x.damaged[c.chunk] |= lacking
	}
	return blocks &^ lacking
}

// offer writes some blocks of a chunk of the origin to the disk, wherever the disk cannot be read. data has the whole chunk. offer
// returns the blocks that must be tried again, because the drive with the current copy has read errors that may pass.
func (x *salvage) offer(t *job.Task, chunk placement.Chunk, blocks placement.Mask, data []byte, ifAbsent bool) (again placement.Mask, _ error) {
	err := x.eachRun(chunk, blocks, func(r blockRun) (placement.Mask, error) {
		run := data[r.first*placement.BlockSize:][:r.bytes]
		settled, err := job.Call(t, func(done func(placement.Mask, error)) { x.to.WriteIfLost(r.off, run, ifAbsent, done) })
		if failing, ok := errors.AsType[*volume.MediumError](err); ok && failing.Drive {
			again |= placement.Span(r.first, r.count)
			return r.mask(), nil
		}
		return settled, err
	})
	return again, err
}

// blockRun is a run of blocks of the origin, and the part of one chunk of the disk that it supplies.
type blockRun struct {
	first, count int    // in the chunk of the origin
	off          uint64 // in the disk
	bytes        int
}

// mask returns the blocks of the run in the chunk of the disk.
func (r blockRun) mask() placement.Mask {
	return placement.Span(int(r.off%placement.ChunkSize/placement.BlockSize), r.count)
}

// eachRun calls do with runs of some blocks of a chunk of the origin, until it has settled them at all their destinations. do returns
// the blocks of the disk's chunk that it has settled.
func (x *salvage) eachRun(chunk placement.Chunk, blocks placement.Mask, do func(blockRun) (settled placement.Mask, _ error)) error {
	for i, off := range x.destinations(chunk) {
		// left has the blocks that remain in the disk's chunk at off, which begins with block i of the origin's chunk
		for left := shifted(blocks, i); left != 0; {
			first := bits.TrailingZeros16(uint16(left))
			count := bits.TrailingZeros16(^uint16(left >> first))
			at := off + uint64(first)*placement.BlockSize
			if at >= x.disk.Size {
				break
			}
			if err := x.current(); err != nil {
				return err
			}
			settled, err := do(blockRun{i + first, count, at, int(min(uint64(count)*placement.BlockSize, x.disk.Size-at))})
			if err != nil {
				return err
			}
			left &^= settled
		}
	}
	return nil
}

// shifted returns a mask in which block i of m is the first. i may be negative.
func shifted(m placement.Mask, i int) placement.Mask {
	if i < 0 {
		return m << -i
	}
	return m >> i
}
