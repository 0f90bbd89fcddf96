package cluster

import (
	"cmp"
	"context"
	"errors"
	"time"

	"petal/cluster/meta"
)

// Close stops the node. Commands in flight are finished, the lease and the leadership are given
// back so that nobody has to wait for their end, the journal is flushed, and every file is
// closed. If there are no sessions, a node that ends without Close loses nothing that it has
// acknowledged; Close spares the others and the next start the recovery.
func (n *Node) Close(ctx context.Context) error {
	if !n.markClosed() {
		return nil
	}
	first := n.coord.CloseVolumes(ctx)
	n.cancel()
	n.busy.Wait()
	n.handOver(ctx)
	return cmp.Or(first, n.release())
}

// handOver gives the lease and the lead back, and waits a little until the
// others have taken over what they can.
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
	limit := time.NewTimer(n.opt.Times.Admission)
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

// hasLinksToHandOver reports whether a link counts on this server that is in sync on another one,
// too.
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

// Abandon drops a Manual node as if its process had died: neither its disks nor other servers
// are told. It is for simulation.
func (n *Node) Abandon() {
	n.markClosed()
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
