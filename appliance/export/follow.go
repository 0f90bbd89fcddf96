package export

import (
	"context"
	"net"
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/cluster/phrase"
	"petal/cluster/query"
	"petal/target"
)

// Socket is the outcome of binding the address of a portal.
type Socket struct {
	Listener net.Listener // nil if Err is set
	Err      error
}

// Start serves the portals of Config at the addresses of the given sockets, which must be in the same order as the
// portals. It closes the listeners without accepting from them, and then applies the current state. The portals stay
// closed while the node has no lease. Follow keeps trying to open those that could not be bound.
func (e *Exporter) Start(sockets []Socket) {
	e.node.Sessions.Serve(e.SessionCounts, e.loginsTo)
	e.server.Suspend()
	e.suspended = true
	query.Target.Handle(e.node.Queries(), func(question []byte, reply query.Reply[[]byte]) {
		if answer := e.server.Answer(uint32(reply.To), question); answer != nil {
			reply.Send(answer)
		}
	})
	for i, s := range sockets {
		if s.Err != nil {
			e.server.AddClosed(e.portal(e.own[i]), s.Err)
		} else {
			e.server.Serve(s.Listener, e.portal(e.own[i]))
		}
	}
	e.node.Watch(func(*meta.State) { e.wakeFollower() })
	e.node.OnLease(func(leased bool) {
		if !leased {
			e.lapsed.Store(new(time.Now()))
		}
		e.wakeFollower()
	})
	e.node.Isolation.Watch(e.wakeFollower)
	e.applyState()
}

// wakeFollower makes Follow apply the current state. It never blocks.
func (e *Exporter) wakeFollower() {
	select {
	case e.changes <- struct{}{}:
	default:
	}
}

// Follow applies changes of the lease and of the cluster state until stop is closed. It calls observe after
// each change, and at least once per retryPortals. The caller must call Start first.
func (e *Exporter) Follow(stop <-chan struct{}, observe func(*meta.State)) {
	retry := time.NewTicker(retryPortals)
	defer retry.Stop()
	for {
		select {
		case <-e.changes:
		case <-retry.C:
			observe(e.node.State())
			e.watchSpace()
			if !e.portalsMissing() {
				continue
			}
		case <-stop:
			return
		}
		e.applyState()
		observe(e.node.State())
	}
}

const retryPortals = time.Second

// applyState opens or closes the portals according to the node's lease, and applies the current cluster state.
// Only one goroutine at a time may call applyState. When the lease is lost, applyState drops the sessions and
// closes the portals before anything else. When the lease returns, it applies the state before it opens the
// portals.
func (e *Exporter) applyState() {
	leased := serves(e.node.Leased(), e.node.Isolation.From())
	if !leased && !e.suspended {
		why := "the portals are closed until the cluster confirms that this node is in service (it has no lease)"
		if lost := e.node.Isolation.From(); len(lost) > 0 {
			why = "this node cannot reach " + phrase.And(lost) + ", although another node can: this node's portals are closed until it reconnects"
		}
		e.log.Warn(why)
		e.server.Suspend()
	}
	e.setLeased(leased)
	e.Apply(e.node.State())
	if leased && e.suspended {
		e.log.Info("the portals are open")
	}
	if e.suspended = !leased; leased {
		_ = e.server.Resume() // the server's Portals have the errors, and Follow tries again
	}
}

// serves reports whether a node should accept hosts. The node must have a lease, and must be able to reach every
// node that the other nodes can reach.
func serves(leased bool, isolatedFrom []string) bool { return leased && len(isolatedFrom) == 0 }

func (e *Exporter) portalsMissing() bool {
	return serves(e.node.Leased(), e.node.Isolation.From()) && slices.ContainsFunc(e.server.Portals(), func(p target.PortalInfo) bool { return !p.Listening })
}

// upToDate makes the server reflect every change that was committed before the call.
func (e *Exporter) upToDate(ctx context.Context) error {
	err := e.node.Sync(ctx)
	if err == nil {
		e.Apply(e.node.State())
	}
	return err
}
