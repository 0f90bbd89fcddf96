package peer

import (
	"context"
	"errors"
	"fmt"
	"net"

	"petal/cluster/wire"
	"petal/placement"
)

// A server dials those with lower numbers and is dialled by those with higher ones. A server
// that nobody dials cannot tell why: it may have been removed from the cluster, another process
// may run as this server, or its address may have changed without the others knowing.
// inquireAlways finds out. It sends a Hello, which is always refused. The refusal tells this
// server the reason, and the Hello tells the other server where to dial.
func (b *bundle) inquireAlways() {
	every := b.opt().inquiry()
	waited := false // whether it has waited that long in vain
	for attempt := 0; b.pause(every); {
		b.mu.Lock()
		alone, stopped := b.state == idle, b.stopped
		b.mu.Unlock()
		addrs := b.peer.all.addrs(b.peer.id)
		switch {
		case stopped:
			return
		case !alone || len(addrs) == 0:
			waited = false
		case !waited:
			waited = true
		default:
			b.inquire(addrs[attempt%len(addrs)])
			attempt++
		}
	}
}

// inquire asks at one address.
func (b *bundle) inquire(addr string) {
	ctx, cancel := context.WithTimeout(b.peer.all.ctx, b.opt().handshake())
	defer cancel()
	raw, err := b.opt().Dial(ctx, addr)
	if err != nil {
		return
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	_, err = b.greet(ctx, raw, session{number: b.peer.all.sessions.Add(1)}, wire.ClassRaft)
	var why refusal
	if !errors.As(err, &why) {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state == idle {
		b.reason = why
	}
}

// refusedPeer says which server was refused a connection, and why.
type refusedPeer struct {
	node placement.NodeID
	why  refusal
}

func (t refusedPeer) Error() string { return fmt.Sprintf("node %d: %v", t.node, t.why) }

// reportRefused reports a refused connection if an operator should act on it. The peer must have
// a certificate of this cluster, or the cluster must use none. Anything else is not reported,
// since anybody can send it.
func (p *Peers) reportRefused(from net.Conn, err error) {
	if p.opt.Refused == nil {
		return
	}
	host, _, _ := net.SplitHostPort(from.RemoteAddr().String())
	var t refusedPeer
	switch errors.As(err, &t); {
	case t.why == otherCluster:
		p.opt.Refused(fmt.Sprintf("a node of another cluster at %s was refused: correct the addresses in its configuration", host))
	case t.why == unknownServer && p.opt.WasRemoved != nil && !p.opt.WasRemoved(t.node): // the peer has joined, and the new state has not arrived here yet
	case t.why == unknownServer:
		p.opt.Refused(fmt.Sprintf("node %d at %s was refused: it is no member of this cluster any more; stop it, or let it join again with an empty directory", t.node, host))
	case t.why == oldIncarnation:
		p.opt.Refused(fmt.Sprintf("a process that runs as node %d at %s was refused: another process has been started as that node since; stop one of the two, and delete its copy of the node", t.node, host))
	case t.why == duplicateProcess && p.staysDoubled(t.node):
		p.opt.Refused(fmt.Sprintf("a second process at %s says that it is node %d, and was refused: stop one of the two, and delete its copy of the node", host, t.node))
	case t.why == otherVersion:
		p.opt.Refused(fmt.Sprintf("node %d at %s was refused: it has no version of the protocol in common with this node; upgrade one release at a time", t.node, host))
	}
}

// staysDoubled notes that a process was refused as a second one of a server, and reports whether
// that has gone on for two leases. A true second process inquires without end. But after a pause or
// a broken network, inquiries of the one process arrive late, when it is connected again.
func (p *Peers) staysDoubled(id placement.NodeID) bool {
	peer, now, long := (*p.table.Load())[id], p.opt.Clock.Now(), 2*p.opt.Times.Lease
	if peer == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if peer.doubledLast == 0 || now-peer.doubledLast > long {
		peer.doubledSince = now
	}
	peer.doubledLast = now
	return now-peer.doubledSince >= long
}
