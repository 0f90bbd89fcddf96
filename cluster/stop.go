package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"petal/cluster/meta"
)

// Close stops the node. It finishes the commands in flight, gives up the lease and the leadership, flushes
// the journal and closes all files. The other nodes then need not wait for the lease to end, and the next
// start needs no recovery. Calling Close is not necessary for safety: once its sessions have ended, a node
// can simply exit without losing an acknowledged write.
//
// Close stops waiting if a drive hangs or the deadline of ctx passes. The rest of its work then continues in
// the background.
func (n *Node) Close(ctx context.Context) error {
	if !n.markClosed() {
		return nil
	}
	first := n.coord.CloseVolumes(ctx)
	n.cancel()
	idle := n.bricks.awaitUnlessHanging(ctx, n.busy.Wait)
	n.handOver(ctx)
	released := make(chan error, 1)
	release := func() { n.busy.Wait(); released <- n.release() }
	if !idle {
		go release()
	} else if n.bricks.awaitUnlessHanging(ctx, release) {
		return cmp.Or(first, <-released)
	}
	n.opt.Log.Warn("a drive does not respond, so the node stops without closing all bricks; they will be recovered from their journals at the next start")
	return cmp.Or(first, ctx.Err())
}

// handOver gives up the lease and the leadership, and waits briefly until other nodes have taken over the
// links.
func (n *Node) handOver(ctx context.Context) {
	changed := make(chan struct{}, 1)
	n.Watch(func(*meta.State) {
		select {
		case changed <- struct{}{}:
		default:
		}
	})
	leased := n.leaseNow().until > n.env.Clock.Now()
	n.group.GiveUp()
	if n.net == nil || n.env.Manual {
		return
	}
	if leased {
		n.lastLease.write()
	}
	limit := time.NewTimer(n.times.Current().Admission)
	defer limit.Stop()
	for n.hasLinksToHandOver() {
		select {
		case <-changed:
		case <-limit.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// hasLinksToHandOver reports whether any link is in sync both on this node and on another.
func (n *Node) hasLinksToHandOver() bool {
	s := n.State()
	for _, id := range s.LinksOf(n.self) {
		l := s.LinkInfo(id)
		if on := l.On(n.self); l.InSync&on != 0 && l.InSync&^on != 0 {
			return true
		}
	}
	return false
}

// Abandon simulates the death of a Manual node's process. It neither writes to the drives nor notifies other
// nodes.
func (n *Node) Abandon() {
	n.markClosed()
	n.cancel()
	if s := n.storage.Load(); s != nil {
		s.replica.Close()
		s.shards.Close()
		for _, b := range slices.Concat(s.bricks, s.removed) {
			b.Kill()
		}
	}
	n.jobs.Close()
	n.pool.Discard()
}

// release closes everything that the node has opened.
func (n *Node) release() error {
	var err error
	st := n.storage.Load()
	if n.net != nil {
		err = n.net.Close()
	}
	if n.group != nil { // its callbacks use the other parts
		err = errors.Join(err, n.group.Close())
	}
	if st != nil {
		st.replica.Close()
		st.shards.Close()
	}
	if n.coord != nil {
		n.coord.Close()
	}
	if st != nil {
		err = errors.Join(err, n.bricks.closeAll(slices.Concat(st.bricks, st.removed)))
	}
	if n.jobs != nil {
		n.jobs.Close()
	}
	if n.cache != nil {
		n.cache.Clear() // the cache may also hold blocks of deleted disks
	}
	if n.pool != nil {
		err = errors.Join(err, n.pool.Close())
	}
	return err
}
