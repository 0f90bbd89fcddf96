package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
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
		ReportAfter: 30 * lease, Gone: "has ended", Items: func() []job.Item { return n.salvageItems() }}
}

// salvageItems returns an item for each disk and kept copy. The newest copy of a link goes first, because a block is
// filled only once.
func (n *Node) salvageItems() (items []job.Item) {
	s := n.State()
	for _, k := range s.Kept() {
		at, exists := s.KeptAt(k)
		if !exists || k.Node != n.self {
			continue
		}
		all := s.KeptOf(k.Link)
		newer := all[1+slices.IndexFunc(all, func(o layout.KeptCopy) bool { return o.Brick == k.Brick }):]
		for _, disk := range k.Salvages {
			if slices.ContainsFunc(newer, func(o layout.KeptCopy) bool { return o.Salvaging(disk) }) {
				continue
			}
			type key struct {
				link  placement.LinkID
				brick uint32
			}
			type lane uint32
			name := "a deleted disk"
			if d := s.DiskByID(disk); d != nil {
				name = "disk " + d.Name
			}
			items = append(items, job.Item{Subject: fmt.Sprintf("%x", disk[:]), Key: key{k.Link, at.Number}, Lane: lane(at.Number),
				Name: "the filling of the lost blocks of " + name, Run: func(t *job.Task) error { return n.runSalvage(t, k, disk) }})
		}
	}
	return items
}

// salvage is the filling of one disk from one kept copy.
type salvage struct {
	n       *Node
	kept    layout.KeptCopy
	from    *brick.Brick
	to      *volume.Volume
	disk    *disks.Disk
	family  *disks.Family
	lineage []placement.Epoch

	readErrors badsector.Errors // of the kept copy
	reported   atomic.Bool      // an event has reported bad sectors of the kept copy

	mu        sync.Mutex
	postponed []source // chunks with read errors, and the older sources of these chunks, in order
}

func (n *Node) runSalvage(t *job.Task, k layout.KeptCopy, disk meta.ID) (err error) {
	s := n.State()
	d := s.DiskByID(disk)
	at, exists := s.KeptAt(k)
	if !exists || d == nil {
		return job.ErrInterrupted
	}
	x := salvage{n: n, from: n.brickAt(at.Number), disk: d, family: s.Family(d.Family)}
	if x.from == nil {
		return errors.New("the brick with the older copy is not open")
	}
	if x.to, err = n.Volume(disk); err != nil {
		return err
	}
	x.kept, x.lineage = k, x.family.Lineage(d.Epoch)
	g := s.GMap(k.Link.GMap)
	if err := x.copies(t, g.Chunks(d.Family, k.Link.Position)); err != nil {
		return err
	}
	if err := x.shards(t, g.Scheme, k.Link.Position); err != nil {
		return err
	}
	if err := x.retry(t, 0); err != nil {
		return err
	}
	if err := cmp.Or(n.snapshots.AwaitCheckpoint(t, k.Link.GMap), x.current()); err != nil {
		return err
	}
	return n.proposeIn(t, meta.Command(k.Salvaged(disk)))
}

// current returns job.ErrInterrupted if the salvage has been canceled, even if it was requested again.
func (x *salvage) current() error {
	s := x.n.State()
	d := s.DiskByID(x.disk.ID)
	wanted := slices.ContainsFunc(s.KeptOf(x.kept.Link), func(k layout.KeptCopy) bool { return k.Brick == x.kept.Brick && k.Salvaging(x.disk.ID) })
	if !wanted || d == nil || d.Family != x.disk.Family || d.Revoked != x.disk.Revoked || s.Family(d.Family).Losses != x.family.Losses {
		return job.ErrInterrupted
	}
	return nil
}

// reads reports whether the disk reads the blocks that were written in an epoch, which may have been merged since.
func (x *salvage) reads(epoch placement.Epoch) bool {
	heir, ok := x.family.HeirOf(epoch)
	return ok && slices.Contains(x.lineage, heir)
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
func (x *salvage) copies(t *job.Task, chunks func(placement.Chunk) placement.Chunk) error {
	var found []source
	for after, more := (placement.Key{}), true; more; {
		list, err := x.from.List(x.family.ID, chunks, after, shard.ListMax)
		if err != nil {
			return err
		}
		for _, c := range list {
			if after = c.Key; !x.reads(c.Key.Node) {
				continue
			}
			if len(found) == 0 || found[len(found)-1].chunk != c.Key.Chunk {
				found = append(found, source{read: c.Key, chunk: c.Key.Chunk, blocks: placement.Full})
			}
			last := &found[len(found)-1]
			last.epochs = append(last.epochs, c.Key.Node)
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

// shards fills the disk from the former data shards, beginning with those of the newest data.
func (x *salvage) shards(t *job.Task, scheme placement.Scheme, position uint32) error {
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
			labels = append(labels, slices.DeleteFunc(page, func(l shard.Label) bool { return !x.reads(l.Epoch) })...)
		}
		slices.SortFunc(labels, func(a, b shard.Label) int { return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Seal, a.Seal)) })
		for _, l := range labels {
			key := placement.ShardKey(x.family.ID, position, l.Seal, place, k)
			if err := x.try(t, source{key, []placement.Epoch{key.Node}, l.First + placement.Chunk(place), l.Blocks[place]}); err != nil {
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

// waitsFor records the blocks of a chunk that the drive with the kept copy has failed to read, and returns those that must be read
// again. The brick erases its copy after the salvage, so a block is left out only if it stays unreadable. An event reports that.
func (x *salvage) waitsFor(t *job.Task, c source, failed placement.Mask) (again placement.Mask, _ error) {
	if failed != 0 {
		again = failed &^ x.readErrors.Lasting(c.read, nil, failed, t.Now(), x.n.times.Current().GiveUp())
	}
	if x.readErrors.End(c.read, ^again); again == failed || x.reported.Swap(true) {
		return again, nil
	}
	text := fmt.Sprintf("some blocks of the older copy of disk %s on node %s are unreadable, for example near offset %d; "+
		"they are not used to fill lost blocks", x.disk.Name, x.n.State().NameOf(x.n.self), uint64(c.chunk)*placement.ChunkSize)
	_, err := job.Call(t, func(done func(*meta.State, error)) {
		x.n.ProposeAsync(change.Note("loss.salvage", disks.AboutDisk(x.disk), text), done)
	})
	return again, err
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
	for left := c.blocks &^ (bad | op.Missing | op.Seals.Mask | op.Absent | op.Zero); left != 0 && err == nil; {
		first := bits.TrailingZeros16(uint16(left))
		count := bits.TrailingZeros16(^uint16(left >> first))
		off := uint64(c.chunk)*placement.ChunkSize + uint64(first)*placement.BlockSize
		if off >= x.disk.Size {
			break
		}
		run := data[first*placement.BlockSize:][:min(uint64(count)*placement.BlockSize, x.disk.Size-off)]
		if err := x.current(); err != nil {
			return 0, err
		}
		var settled placement.Mask
		settled, err = job.Call(t, func(done func(placement.Mask, error)) { x.to.ForJob("salvage").WriteIfLost(off, run, done) })
		if failing, ok := errors.AsType[*volume.MediumError](err); ok && failing.Drive {
			settled, err = placement.Span(first, count), nil
			again |= settled
		}
		left &^= settled
	}
	if err != nil {
		return 0, err
	}
	if !op.DriveFailed() {
		bad = 0
	}
	waits, err := x.waitsFor(t, c, bad&c.blocks)
	return again | waits, err
}
