package cluster

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/placement"
)

// Volume returns the volume through which this node uses a disk. It lives as long as the disk
// does.
func (n *Node) Volume(id meta.ID) (*volume.Volume, error) { return n.coord.Volume(n.State(), id) }

// SnapshotVolume returns a snapshot as it is read here. It lives as long as the snapshot does.
func (n *Node) SnapshotVolume(x *meta.Snapshot) (*volume.Volume, error) {
	return n.coord.Snapshot(n.State(), x)
}

// Stored returns how many bytes the disk or snapshot at an epoch node takes by itself, by this node's
// estimate and without further copies: what was written since the snapshot before and is still kept.
func (n *Node) Stored(f placement.Family, at placement.Epoch) uint64 { return n.coord.Stored(f, at) }

// Reservations returns where the disk's reservations are kept.
func (n *Node) Reservations(id meta.ID) *Reservations {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.reservations[id]
	if r == nil {
		r = &Reservations{node: n, disk: id}
		r.version.Store(n.State().Reservation(id).Version)
		n.reservations[id] = r
	}
	return r
}

// freeDropped frees this server's part of the families, and of the epoch nodes, that have been
// dropped since another state. The volumes here take no commands for them any more.
func (n *Node) freeDropped(s, old *meta.State) {
	st := n.storage.Load()
	if st == nil {
		return
	}
	st.sweepShards(s, old)
	s.FamiliesSince(old, func(then, now *meta.Family) {
		if then != nil && now != nil && n.missedDrop(then, now) {
			for _, b := range st.bricks {
				if b.Failed() == nil {
					n.freeForgottenEpochs(&b, now)
				}
			}
		}
	})
	if s.LinksChanged(old) { // this server may have got something of those dropped before
		old = &meta.State{}
	}
	s.DroppedSince(old, func(f *meta.Family) {
		if !slices.Contains(s.Holders(f.GMap), n.self) || !st.has(s, n.self, f.GMap) {
			return
		}
		if f.Dropped {
			n.free(st, placement.Key{Family: f.ID}, f.Freed)
			return
		}
		for _, x := range f.Nodes {
			if x.Dropped {
				n.free(st, placement.Key{Family: f.ID, Node: x.ID}, x.Freed)
			}
		}
	})
}

// missedDrop reports whether an epoch node has left the agreed state before this server began to free it. That
// happens while the server counts as down.
func (n *Node) missedDrop(then, now *meta.Family) bool {
	for id := then.NextEpoch; id < now.NextEpoch; id++ {
		if !now.Has(id) {
			return true
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(then.Nodes, func(x meta.Epoch) bool {
		return !now.Has(x.ID) && !slices.Contains(x.Freed, n.self) && !n.freeing[placement.Key{Family: now.ID, Node: x.ID}]
	})
}

// resumeFreeing takes up what a crash may have cut short, or what had to wait for a brick.
func (n *Node) resumeFreeing() {
	s := n.State()
	n.freeDropped(s, &meta.State{})
	n.freeForgotten(s)
}

// free gives this server's part of a family back, or of one of its nodes if the key names one, and
// says so in the agreed state, unless it is among those that have done so. If it is cut short, the
// next start takes it up again.
func (n *Node) free(st *storage, what placement.Key, freed []placement.NodeID) {
	n.mu.Lock()
	begin := !n.closed && !n.freeing[what] && !slices.Contains(freed, n.self)
	if begin {
		n.freeing[what] = true
	}
	n.mu.Unlock()
	if !begin {
		return
	}
	all := st.bricks
	var left atomic.Int32
	left.Store(int32(len(all)))
	for _, b := range all {
		b.drop(what, func(err error) {
			if err != nil {
				n.opt.Log.Error("freeing the space of a deleted disk or snapshot", "family", what.Family, "node", what.Node, "brick", b.number, "error", err)
				return
			}
			if left.Add(-1) == 0 {
				n.reportFreed(what)
			}
		})
	}
}

// drop erases a family, or one of its nodes.
func (b *openBrick) drop(what placement.Key, done func(error)) {
	if what.Node == 0 {
		b.DropFamily(what.Family, done)
		return
	}
	b.DropEpoch(what.Family, what.Node, done)
}

func (n *Node) reportFreed(what placement.Key) {
	n.proposeUntilDecided(meta.Command(&metapb.FamilyFreed{Family: uint32(what.Family), Node: uint32(what.Node), Server: uint32(n.self)}), func(s *meta.State, err error) {
		n.mu.Lock()
		delete(n.freeing, what)
		n.mu.Unlock()
		if gone := what.Node != 0 && errors.Is(err, meta.ErrNotFound); err != nil && !gone && n.ctx.Err() == nil { // gone: with all of its family
			n.opt.Log.Error("freeing the space of a deleted disk or snapshot", "family", what.Family, "node", what.Node, "error", err)
		}
	})
}

// resume takes up what a crash may have cut short: dropped families, and data
// beyond the end of disks that shrank.
func (n *Node) resume() {
	n.resumeFreeing()
	s := n.State()
	for _, d := range s.Disks() {
		if s.Holders(s.Family(d.Family).GMap)[0] != n.self {
			continue // somebody else's to do
		}
		v, err := n.Volume(d.ID)
		if err != nil {
			continue
		}
		v.TrimBeyondEnd(func(err error) {
			if err != nil {
				n.opt.Log.Info("trimming a disk that was shrunk", "disk", d.Name, "error", err)
			}
		})
	}
}

// freeForgotten gives back the space of families and nodes that are no more: a head that had not
// heard of it yet may have sent records after this server had freed them.
func (n *Node) freeForgotten(s *meta.State) {
	st := n.storage.Load()
	if st == nil {
		return
	}
	latest := placement.Family(0) // numbers are not used twice, and a later one may be new to s
	for _, f := range s.Families() {
		latest = max(latest, f.ID)
	}
	for _, b := range st.bricks {
		found, err := b.Families(nil)
		if err != nil {
			n.opt.Log.Error("looking for the space of deleted disks", "brick", b.number, "error", err)
			continue
		}
		for _, f := range found {
			switch known := s.Family(f); {
			case known != nil:
				n.freeForgottenEpochs(&b, known)
			case f > 1 && f < latest:
				b.DropFamily(f, func(error) {}) // the next start tries again
			}
		}
	}
}

func (n *Node) freeForgottenEpochs(b *openBrick, f *meta.Family) {
	found, err := b.Epochs(f.ID, nil)
	if err != nil {
		n.opt.Log.Error("looking for the space of deleted snapshots", "brick", b.number, "error", err)
		return
	}
	for _, x := range found {
		i := slices.IndexFunc(f.Nodes, func(n meta.Epoch) bool { return n.ID == x })
		if x < f.NextEpoch && (i < 0 || slices.Contains(f.Nodes[i].Freed, n.self)) {
			b.DropEpoch(f.ID, x, func(error) {})
		}
	}
}

// Close stops the node. Commands in flight are finished, the lease and the leadership are given
// back so that nobody has to wait for their end, the journal is flushed, and every file is
// closed. If there are no sessions, a node that ends without Close loses nothing that it has
// acknowledged; Close spares the others and the next start the recovery.
func (n *Node) Close(ctx context.Context) error {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return nil
	}
	n.closed = true
	n.mu.Unlock()
	first := n.coord.CloseVolumes(ctx)
	n.cancel()
	n.busy.Wait()
	n.handOver(ctx)
	if err := n.release(); err != nil && first == nil {
		first = err
	}
	return first
}

// handOver gives the lease and the lead back, and waits a little until the
// others have taken over what they can.
func (n *Node) handOver(ctx context.Context) {
	told := make(chan struct{}, 1)
	n.Watch(func(*meta.State) {
		select {
		case told <- struct{}{}:
		default:
		}
	})
	leased := n.leaseNow().until > n.env.Clock.Now()
	n.group.GiveUp()
	if n.net == nil || n.env.Manual {
		return
	}
	if leased {
		n.writeLastLease()
	}
	limit := time.NewTimer(n.opt.Times.Admission)
	defer limit.Stop()
	for n.isNeeded() {
		select {
		case <-told:
		case <-limit.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// isNeeded reports whether a link counts on this server that is in sync on another one,
// too.
func (n *Node) isNeeded() bool {
	s := n.State()
	for _, id := range s.LinksOf(n.self) {
		l := s.LinkInfo(id)
		if on := l.On(n.self); l.InSync&on != 0 && l.InSync&^on != 0 {
			return true
		}
	}
	return false
}

// Abandon drops a Manual node as if its process had died: neither its disks nor other servers
// are told. It is for simulation.
func (n *Node) Abandon() {
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	n.cancel()
	if s := n.storage.Load(); s != nil {
		s.replica.Close()
		s.shards.Close()
		for _, b := range s.bricks {
			b.Kill()
		}
	}
	n.jobs.Close()
	n.pool.Discard()
}

// release closes what open has opened.
func (n *Node) release() error {
	var err error
	st := n.storage.Load()
	if n.net != nil {
		err = n.net.Close()
	}
	if st != nil {
		st.replica.Close()
		st.shards.Close()
	}
	if n.coord != nil {
		n.coord.Close()
	}
	if n.group != nil {
		err = errors.Join(err, n.group.Close())
	}
	if st != nil {
		for _, b := range st.bricks {
			err = errors.Join(err, b.Close())
		}
	}
	if n.jobs != nil {
		n.jobs.Close()
	}
	if n.cache != nil {
		n.cache.Clear() // of disks that are no more there may be something, too
	}
	if n.pool != nil {
		err = errors.Join(err, n.pool.Close())
	}
	return err
}

// Status describes the state of a node.
type Status struct {
	Incarnation uint64        // starts of this server so far
	Recovery    time.Duration // from Open to serving
	Bricks      []BrickStatus
	Cache       CacheStatus
	Path        volume.Stats
}

// BrickStatus describes the state of a brick. Sizes are bytes.
type BrickStatus struct {
	Number                       uint32 // as in the agreed state; it says nothing unless the brick has been opened
	Path                         string
	Failed                       error // why it has failed; nil while it serves
	Direct                       bool  // reads and writes bypass the page cache
	Used, Available, Total       uint64
	Kept                         uint64 // of Total, for writes that are under way to it: hosts can't fill that
	JournalUsed, JournalCapacity uint64
	ChecksumErrors               uint64 // blocks read that failed their checksum, since the start
	DamageOver                   bool   // each of them is deleted, or a later scrub of its link has not met it again
	StateCopyStale               bool   // its file system has no room for the current cluster state
}

// CacheStatus is the state of the read cache.
type CacheStatus struct {
	Used, Budget uint64 // bytes
	Hits, Misses uint64 // blocks
}
