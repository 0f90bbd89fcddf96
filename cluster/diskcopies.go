package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

const (
	// copiesAtOnce is how many chunks are under way for all disks that this node copies. After each
	// there is a rest for as long as it took, so hosts that keep the disks busy slow copying down.
	copiesAtOnce = 16
	// fewBytes are copied while hosts wait, even if the pass before took longer than they may.
	fewBytes = 1 << 20
	// copyTold is how often the others learn how far a copy is. Another node goes on from there.
	copyTold = 3 * time.Second
	// copyPatience is how long something is tried again until it counts as a reason to wait, and
	// copyRetry is when a copy that waits is looked at again.
	copyPatience, copyPause, copyRetry = 30 * time.Second, 200 * time.Millisecond, 10 * time.Second
)

// diskCopies are the copies of disks that this node works on.
type diskCopies struct {
	running sync.Map      // by meta.ID of the disk that is made
	slots   chan struct{} // has one for each chunk under way

	reserved sync.Map // by name, the temporary snapshots that requests to this node are using
}

// watchCopies has the disks made that are copies of others (meta.DiskCopy), and deletes the
// snapshots that this has left. As with schedules, one server does it for all. If two think so for a
// moment, the cluster lets only one of them write.
func (n *Node) watchCopies() {
	if n.ctx.Err() != nil || n.env.Manual { // which has no goroutines for that
		return
	}
	defer n.env.Clock.AfterFunc(n.opt.Times.Lease, func() { n.run(n.watchCopies) })
	s := n.State()
	deleteAbandoned(n, s)
	if !n.isFirstUp(s) {
		return
	}
	for _, x := range s.NeedlessSnapshots(n.env.Wall()) {
		deleteLater(n, s, x)
	}
	for _, d := range s.Copies() {
		if _, runs := n.diskCopies.running.LoadOrStore(d.ID, true); !runs {
			n.run(func() {
				defer n.diskCopies.running.Delete(d.ID)
				n.copyDisk(d)
			})
		}
	}
}

// copyDisk works on a copy until it is whole, or something is in the way.
func (n *Node) copyDisk(d *meta.Disk) {
	s, err := n.Propose(n.ctx, meta.Command(&metapb.StepCopy{Disk: d.ID[:], Run: d.Copy.Run, Begin: true}))
	if err != nil {
		return // the next look tries again
	}
	c := &copier{n: n, disk: d.ID, run: d.Copy.Run + 1}
	if d = s.DiskByID(d.ID); d == nil {
		return
	}
	if c.to, err = n.Volume(d.ID); err == nil {
		err = c.work()
	}
	if d, over := c.now(); err != nil && !over {
		n.opt.Log.Warn("the copying of a disk waits", "disk", d.Name, "error", err)
		_ = c.step(&metapb.StepCopy{Pass: d.Copy.Pass, At: d.Copy.At, Waits: reasonOf(err)}) // it shows again
		_ = c.pause(copyRetry)
	}
}

// reasonOf says in words why a copy waits.
func reasonOf(err error) string {
	if errors.Is(err, syscall.ENOSPC) {
		return "a node is nearly full, and the rest of its space is for hosts"
	}
	if isUnreadable(err) {
		return "a block cannot be read, and a node or drive that is down may have a good copy"
	}
	return err.Error()
}

// copier is a copy that this node works on.
type copier struct {
	n    *Node
	disk meta.ID
	run  uint64
	to   *volume.Volume // takes writes of this run only

	copied  atomic.Int64 // bytes, in this pass
	hurries bool         // it does not give way to hosts: they wait for it, or are faster

	lossReported atomic.Bool // an event says that the copy has unreadable blocks
}

// errCopyOver says that a copy is not this node's to work on any more.
var errCopyOver = errors.New("the copy is over, or another node's")

// now returns the disk that is made as it is, and whether this node's work on it is over.
func (c *copier) now() (d *meta.Disk, over bool) {
	s := c.n.State()
	d = s.DiskByID(c.disk)
	return d, d == nil || d.Copy == nil || d.Copy.Run != c.run || c.n.ctx.Err() != nil || !c.n.isFirstUp(s)
}

// source returns the disk that is copied. It may be gone as soon as the copy is.
func (c *copier) source(d *meta.Disk) (*meta.Disk, error) {
	if of := c.n.State().DiskByID(d.Copy.Of); of != nil {
		return of, nil
	}
	return nil, errCopyOver
}

// work does one pass after the other, until the copy is whole.
func (c *copier) work() error {
	before, failed := int64(0), 0 // bytes that the pass before has copied; switches that took too long
	for {
		d, over := c.now()
		if over {
			return errCopyOver
		}
		if err := c.room(d); err != nil {
			return err
		}
		snap, err := c.snapshot(d)
		if err != nil {
			return err
		}
		c.hurries = d.Copy.Pass > 2
		c.copied.Store(0)
		if err := c.pass(c.n.ctx, d, d.Copy.Pass, d.Copy.At); err != nil {
			return err
		}
		if !d.Copy.Replaces {
			return c.step(&metapb.StepCopy{Whole: true})
		}
		of, err := c.source(d)
		if err != nil {
			return err
		}
		age, copied, slowed := c.n.env.Wall().Sub(snap.Created), c.copied.Load(), of.Slowed
		if age < c.n.opt.Times.Admission/4 || copied < fewBytes && d.Copy.At == 0 || slowed >= meta.MaxSlowed { // little has changed since
			if err := c.replace(d, of); err == nil || !mayPass(err) {
				return err
			}
			if err := c.pause(copyRetry << min(failed, 5)); err != nil { // hosts have waited for nothing
				return err
			}
			failed++
		}
		if c.hurries && before > 0 && copied > before/2 {
			slowed = max(time.Millisecond, 2*slowed)
		}
		if err := c.step(&metapb.StepCopy{Pass: d.Copy.Pass + 1, SlowedUs: uint64(slowed.Microseconds())}); err != nil {
			return err
		}
		before = copied
	}
}

// replace has the disk that is copied go on with the data of the copy. What has changed since the
// last pass is copied while hosts wait.
func (c *copier) replace(d, of *meta.Disk) error {
	next := d.Copy.Pass + 1
	return c.n.SwitchDisk(c.n.ctx, of.Name, d.Name, d.PassSnapshot(next), func(ctx context.Context) error {
		c.hurries = true
		return c.pass(ctx, d, next, 0)
	})
}

// mayPass reports whether a switch that has failed may succeed the next time. The snapshot that it
// has made is then that of the next pass.
func mayPass(err error) bool {
	return slices.ContainsFunc([]error{ErrBarrier, meta.ErrStale, meta.ErrNotYet, meta.ErrExists, context.DeadlineExceeded}, func(x error) bool { return errors.Is(err, x) })
}

// room leaves the last space to hosts.
func (c *copier) room(d *meta.Disk) error {
	if full := c.n.State().FullHolder(d); full != nil {
		return fmt.Errorf("node %s is nearly full", full.Name)
	}
	return nil
}

// snapshot makes the snapshot of the present pass, if it is not there.
func (c *copier) snapshot(d *meta.Disk) (*meta.Snapshot, error) {
	name := d.PassSnapshot(d.Copy.Pass)
	if err := c.patiently(c.n.ctx, func() error {
		of, err := c.source(d)
		if err == nil && c.n.State().Snapshot(of.ID, name) == nil {
			_, err = c.n.Snapshot(c.n.ctx, []CutDisk{{Disk: of.Name, Snapshot: name}}, []string{d.CopyLabel()})
		}
		return err
	}); err != nil {
		return nil, err
	}
	return c.snapshotOf(d, d.Copy.Pass)
}

// pass copies what the snapshot of a pass holds, or from the second pass on what has changed since
// the one before. It begins at an offset.
func (c *copier) pass(ctx context.Context, d *meta.Disk, pass uint32, begin uint64) error {
	snap, err := c.snapshotOf(d, pass)
	if err != nil {
		return err
	}
	from, err := c.n.SnapshotVolume(snap)
	if err != nil {
		return err
	}
	family := c.n.State().Family(snap.Family)
	if family == nil {
		return errCopyOver
	}
	gmap, slots := family.GMap, c.n.diskCopies.slots
	if c.hurries {
		slots = make(chan struct{}, copiesAtOnce)
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var all sync.WaitGroup
	defer all.Wait()
	told := c.n.env.Clock.Now()
	for at := placement.Chunk(begin / placement.ChunkSize); uint64(at)*placement.ChunkSize < from.Size(); {
		var found []replica.MappedChunk
		var next placement.Chunk
		if err := c.patiently(ctx, func() error {
			since, err := c.since(d, pass)
			if err == nil {
				found, next, err = from.Changed(since, at)
			}
			return err
		}); err != nil {
			return err
		}
		for _, x := range found {
			if now := c.n.env.Clock.Now(); now-told >= copyTold {
				all.Wait() // so that all before x is there
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				if err := c.progress(d, pass, uint64(x.Chunk)*placement.ChunkSize); err != nil {
					return err
				}
				told = now
			}
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
			all.Go(func() {
				defer func() { <-slots }()
				if err := c.chunk(ctx, from, gmap, x); err != nil {
					fail(err)
				}
			})
		}
		at = next
	}
	all.Wait()
	return context.Cause(ctx)
}

// progress has the cluster agree on how far a pass is.
func (c *copier) progress(d *meta.Disk, pass uint32, at uint64) error {
	if err := c.step(&metapb.StepCopy{Pass: pass, At: at}); err != nil {
		return err
	}
	return c.room(d)
}

// since returns the epoch node behind which changes count in a pass, 0 in the first one.
func (c *copier) since(d *meta.Disk, pass uint32) (placement.Epoch, error) {
	if pass == 1 {
		return 0, nil
	}
	x, err := c.snapshotOf(d, pass-1)
	if err != nil {
		return 0, err
	}
	return x.Epoch, nil
}

// snapshotOf returns the snapshot of a pass as it is now: it may get another node when others are
// deleted.
func (c *copier) snapshotOf(d *meta.Disk, pass uint32) (*meta.Snapshot, error) {
	if x := c.n.State().Snapshot(d.Copy.Of, d.PassSnapshot(pass)); x != nil {
		return x, nil
	}
	return nil, fmt.Errorf("snapshot %s is gone: delete the copy, and begin anew", d.PassSnapshot(pass))
}

// chunk copies blocks of a chunk, and rests for as long as that took unless it hurries.
func (c *copier) chunk(ctx context.Context, from *volume.Volume, gmap uint32, x replica.MappedChunk) error {
	runs := runsOf(x, from.Size())
	for _, r := range runs {
		for st := c.n.storage.Load(); !c.hurries; {
			wait := st.replica.Throttle(r.len)
			if wait == 0 {
				break
			}
			if err := c.pause(wait); err != nil {
				return err
			}
		}
	}
	began := c.n.env.Clock.Now()
	for _, r := range runs {
		c.copied.Add(int64(r.len))
		if err := c.blocks(ctx, from, gmap, r); err != nil {
			return err
		}
	}
	if c.hurries {
		return nil
	}
	return c.pause(c.n.env.Clock.Now() - began)
}

// step takes the copy on in the agreed state.
func (c *copier) step(x *metapb.StepCopy) error {
	x.Disk, x.Run = c.disk[:], c.run
	_, err := c.n.Propose(c.n.ctx, meta.Command(x))
	return err
}

// patiently does something again that fails for a reason that may pass.
func (c *copier) patiently(ctx context.Context, do func() error) error {
	for end := c.n.env.Clock.Now() + copyPatience; ; {
		err := do()
		if _, over := c.now(); over {
			return errCopyOver
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err == nil || isUnreadable(err) || errors.Is(err, syscall.ENOSPC) || c.n.env.Clock.Now() > end {
			return err
		}
		if err := c.pause(copyPause); err != nil {
			return err
		}
	}
}

// pause waits, unless the node ends.
func (c *copier) pause(d time.Duration) error {
	over := make(chan struct{})
	c.n.env.Clock.AfterFunc(d, func() { close(over) })
	select {
	case <-over:
		return nil
	case <-c.n.ctx.Done():
		return fmt.Errorf("the node ends: %w", c.n.ctx.Err())
	}
}
