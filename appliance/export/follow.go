package export

import (
	"context"
	"net"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta"
	"petal/cluster/query"
	"petal/placement"
	"petal/target"
)

// Start serves the portals of Config on the given listeners, which are in the same order, and applies
// the current state. The portals stay closed while the node has no lease.
func (e *Exporter) Start(listeners []net.Listener) {
	e.node.Sessions.Serve(e.SessionCounts, e.loginsTo)
	e.server.Suspend()
	e.suspended = true
	query.Target.Handle(e.node.Queries(), func(question []byte, reply query.Reply[[]byte]) {
		if answer := func(from placement.NodeID, question []byte) []byte { return e.server.Answer(uint32(from), question) }(reply.To, question); answer != nil {
			reply.Send(answer)
		}
	})
	for i, l := range listeners {
		e.server.Serve(l, e.portal(e.own[i]))
	}
	e.node.Watch(func(*meta.State) { e.wakeFollower() })
	e.node.OnLease(func(bool) { e.wakeFollower() })
	e.node.Isolation.Watch(e.wakeFollower)
	e.applyState()
}

// wakeFollower makes Follow look at the state. It never blocks.
func (e *Exporter) wakeFollower() {
	select {
	case e.changes <- struct{}{}:
	default:
	}
}

// Follow applies changes of the lease, and changes of the state that come from other nodes.
// Changes that were requested at this node's admin socket are applied before the request is
// answered.
func (e *Exporter) Follow(stop <-chan struct{}, observe func(*meta.State)) {
	retry := time.NewTicker(retryPortals)
	defer retry.Stop()
	for {
		select {
		case <-e.changes:
		case <-retry.C:
			observe(e.node.State())
			e.watchSpace()
			e.watchRest()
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

// retryPortals is how often the node tries again to open a portal.
const retryPortals = time.Second

// applyState makes the node serve what the agreed state and the lease allow. It is called by one
// goroutine at a time.
//
//	no lease   drop sessions and close portals at once; then the rest
//	lease      first apply the state that the lease begins with; then open the portals
func (e *Exporter) applyState() {
	leased := serves(e.node.Leased(), e.node.Isolation.From())
	if !leased && !e.suspended {
		why := "no lease: the portals are closed until the cluster gives one"
		if lost := e.node.Isolation.From(); len(lost) > 0 {
			why = "another node reaches " + strings.Join(lost, " and ") + ", and this one does not: the portals are closed until it does"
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
		if err := e.server.Resume(); err != nil {
			e.log.Error("a portal cannot be opened; trying again", "err", err)
		}
	}
}

// serves reports whether a node may have sessions and can serve them as well as other nodes.
func serves(leased bool, isolatedFrom []string) bool { return leased && len(isolatedFrom) == 0 }

// portalsMissing reports whether a portal that should be open is not.
func (e *Exporter) portalsMissing() bool {
	return serves(e.node.Leased(), e.node.Isolation.From()) && slices.ContainsFunc(e.server.Portals(), func(p target.PortalInfo) bool { return !p.Listening })
}

// upToDate makes the target serve at least everything that any node had agreed on before the
// call.
func (e *Exporter) upToDate(ctx context.Context) error {
	err := e.node.Sync(ctx)
	if err == nil {
		e.Apply(e.node.State())
	}
	return err
}
