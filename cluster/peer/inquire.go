package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"

	"petal/cluster/peer/pki"
	"petal/cluster/wire"
	"petal/placement"
)

// inquireAlways finds out why a node with a higher ID is not dialling this node. This node may have been
// removed from the cluster, another process may be running under its ID, or the peer might not know this node's
// current address. inquireAlways sends a Hello, which is always refused. The refusal shows whether one of the
// first two cases applies, and the Hello gives the peer this node's current address.
func (b *bundle) inquireAlways() {
	every := b.opt().inquiry()
	waited := false // the bundle was already idle at the previous check
	for attempt := 0; b.pause(every) || b.peer.all.ctx.Err() == nil; {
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

// inquire sends a Hello to one address and records the refusal.
func (b *bundle) inquire(addr string) {
	ctx, cancel := context.WithTimeout(b.peer.all.ctx, b.opt().handshake())
	defer cancel()
	raw, err := b.opt().Dial(ctx, addr)
	if err != nil {
		return
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	_, err = b.greet(ctx, raw, &session{number: b.peer.all.sessions.Add(1)}, wire.ClassRaft, 0)
	why, refused := errors.AsType[refusal](err)
	if !refused {
		return
	}
	taken := why == duplicateProcess && b.peer.all.duplicatePersists(b.peer.id) // a connection to a dead process lasts for a while too
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state == idle {
		b.reason = why
		if taken || why == wrongDirection {
			b.peer.taken.Store(taken)
		}
	}
}

// yields reports whether this process must leave raft to another one that runs as the same node, as in a cloned virtual machine. Each
// of the two can be connected to different peers, so together they could complete two majorities. The process with the latest
// incarnation prevails. The other one stays silent even if the peer that has told it fails.
func (p *Peers) yields() bool {
	if p.incarnation.Load() != 0 {
		return p.obsoleteAt.Load() != 0
	}
	for _, peer := range *p.table.Load() {
		if peer.taken.Load() {
			return true
		}
	}
	return false
}

// refusedPeer is the error for a node whose connection was refused.
type refusedPeer struct {
	node placement.NodeID
	why  refusal
}

func (t refusedPeer) Error() string { return fmt.Sprintf("node %d: %v", t.node, t.why) }

// reportRefused reports a refused connection if an administrator should act on it. It does so only if the peer
// has a certificate of this cluster, or if the cluster uses no certificates. Other failures are not reported,
// because anyone can cause them.
func (p *Peers) reportRefused(from net.Conn, err error) {
	if p.opt.Refused == nil {
		return
	}
	host, _, _ := net.SplitHostPort(from.RemoteAddr().String())
	switch t, _ := errors.AsType[refusedPeer](err); {
	case t.why == otherCluster:
		p.opt.Refused(fmt.Sprintf("a node of another cluster at %s was refused: correct the addresses in its configuration", host))
	case t.why == unknownNode && p.generationOf(t.node) > 0:
		p.opt.Refused(fmt.Sprintf("the previous machine of node %d at %s was refused: another machine has taken its place; "+
			"switch the previous machine off", t.node, host))
	case t.why == unknownNode && p.opt.WasRemoved != nil && !p.opt.WasRemoved(t.node): // the peer has just joined, and this node's state is behind
	case t.why == unknownNode:
		p.opt.Refused(fmt.Sprintf("node %d at %s was refused: it is no longer a member of this cluster; "+
			"stop it, or let it join again with an empty directory", t.node, host))
	case t.why == oldIncarnation:
		p.opt.Refused(fmt.Sprintf("a process that runs as node %d at %s was refused: a newer process runs as the same node; "+
			"stop one of the two, and delete its node directory when all disks are healthy", t.node, host))
	case t.why == duplicateProcess && p.duplicatePersists(t.node):
		p.opt.Refused(fmt.Sprintf("a second process at %s claims to be node %d, and was refused: "+
			"stop one of the two processes, and delete its node directory when all disks are healthy", host, t.node))
	case t.why == otherVersion:
		p.opt.Refused(fmt.Sprintf("node %d at %s was refused: it has no protocol version in common with this node; "+
			"upgrade one release at a time", t.node, host))
	}
}

// duplicatePersists records a duplicateProcess refusal, and reports whether such refusals have continued for
// two lease times. A few refusals do not prove that there is a second process: after a pause or a partition,
// a node's delayed inquiries may arrive when it has already reconnected. Only a real second process keeps
// inquiring.
func (p *Peers) duplicatePersists(id placement.NodeID) bool {
	peer, now, long := (*p.table.Load())[id], p.opt.Clock.Now(), 2*p.opt.Times.Current().Lease
	if peer == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if peer.duplicateLast == 0 || now-peer.duplicateLast > long {
		peer.duplicateSince = now
	}
	peer.duplicateLast = now
	return now-peer.duplicateSince >= long
}

// Alive reports whether a node answers at an address. The node must present its certificate. If the cluster
// uses no certificates, "own" is nil, and Alive returns true if anything listens at the address.
func Alive(ctx context.Context, own *pki.Identity, node pki.Name, addr string) bool {
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	return own == nil || tls.Client(raw, own.ClientConfig(protocolPeer, node)).HandshakeContext(ctx) == nil
}

// releaseCertainRefusal is the first change.Release (petal 0.2) that sends unknownNode on a raft connection
// only to nodes that were definitely removed. Petal 0.1 also sends it while shutting down.
const releaseCertainRefusal = 3

// handleRefusal acts on the refusals that are final: a later process has replaced this one, or this node is not a member (Options.Expelled).
func (p *Peers) handleRefusal(by placement.NodeID, class wire.Class, g *greeting) {
	if g.Refusal == oldIncarnation && p.obsoleteAt.CompareAndSwap(0, uint32(by)) {
		p.opt.Log.Error("a newer process runs as this node, so this one no longer votes; stop it", "peer", by)
	}
	number, _, _ := strings.Cut(g.Release, " ")
	release, err := strconv.Atoi(number)
	if g.Refusal == unknownNode && class == wire.ClassRaft && err == nil && release >= releaseCertainRefusal && p.opt.Expelled != nil {
		p.opt.Expelled(by)
	}
}

// Introduce contacts all members. It returns when each has connected, refused or proved unreachable, or when
// ctx is done. A node that was removed while it was down thus finds out (Options.Expelled) before it serves
// any host.
func (p *Peers) Introduce(ctx context.Context) {
	var wg sync.WaitGroup
	for id, peer := range *p.table.Load() {
		wg.Go(func() { peer.bundle[bundleRaft].introduce(ctx, p.opt.Self < id) })
	}
	wg.Wait()
}

// introduce contacts one member. The argument "dials" is true if that member has the higher ID and therefore
// dials this node. The member normally dials soon after this node starts. If no connection arrives, the member
// may regard this node as removed, so this node sends a Hello to find out.
func (b *bundle) introduce(ctx context.Context, dials bool) {
	opt := b.opt()
	limit := opt.Clock.Now() + 2*opt.Times.Current().Election
	for ctx.Err() == nil {
		b.mu.Lock()
		done := b.stopped || b.state == up || !dials && b.reason != nil
		b.mu.Unlock()
		switch {
		case done:
			return
		case dials && opt.Clock.Now() >= limit:
			for _, addr := range b.peer.all.addrs(b.peer.id) {
				b.inquire(addr)
			}
			return
		}
		tick := make(chan struct{})
		timer := opt.Clock.AfterFunc(opt.Times.Current().Tick/5, func() { close(tick) })
		select {
		case <-tick:
		case <-ctx.Done():
			timer.Stop()
		}
	}
}
