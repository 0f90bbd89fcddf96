package peer

import (
	"context"
	"crypto/tls"
	"slices"
	"sync"

	"petal/cluster/peer/pki"
	"petal/cluster/wire"
	"petal/placement"
)

// locateAlways finds members that have taken each other's addresses. The cluster state can record a new
// address only when a majority is connected, so the nodes must be able to find each other before their new
// addresses are recorded. While a member is not connected, locateAlways asks which node answers at each of the
// other addresses that the cluster has recorded.
func (p *Peers) locateAlways() {
	for {
		tick := make(chan struct{})
		timer := p.opt.Clock.AfterFunc(p.opt.inquiry(), func() { close(tick) })
		select {
		case <-tick:
		case <-p.ctx.Done():
			timer.Stop()
			return
		}
		var wg sync.WaitGroup
		for _, addr := range p.unexplained() {
			wg.Go(func() { p.recordFound(Identify(p.ctx, p, addr), addr) })
		}
		wg.Wait()
	}
}

// unexplained returns the recorded addresses to which a disconnected member may have moved. It omits the
// addresses that this node or a connected member uses. It also omits an address if every disconnected member
// is already being dialled there. The result is therefore empty if a single member is down.
func (p *Peers) unexplained() []string {
	all, occupied := p.opt.Recorded(), []string{p.opt.Advertise}
	var tried [][]string // the addresses being dialled, for each member that is not connected
	for id, peer := range *p.table.Load() {
		addrs, b := p.addrs(id), peer.bundle[bundleRaft]
		all = append(all, addrs...)
		b.mu.Lock()
		if b.state == up {
			occupied = append(occupied, b.announced)
		} else {
			tried = append(tried, addrs)
		}
		b.mu.Unlock()
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(a string) bool {
		return slices.Contains(occupied, a) || !slices.ContainsFunc(tried, func(addrs []string) bool { return !slices.Contains(addrs, a) })
	})
}

func (p *Peers) recordFound(id placement.NodeID, addr string) {
	peer := (*p.table.Load())[id]
	if peer == nil || p.Connected(id, wire.ClassRaft) || slices.Contains(p.addrs(id), addr) {
		return
	}
	p.mu.Lock()
	p.moved[id] = addr
	p.mu.Unlock()
	p.opt.Log.Info("found a node at another address", "peer", id, "address", addr)
	peer.bundle[bundleRaft].skipPause()
}

// Identify returns the node of this cluster that answers at an address, or 0 if none does.
func Identify(ctx context.Context, p *Peers, addr string) placement.NodeID {
	return greetingAt(ctx, p, addr).From
}

// IsTwin reports whether another process answers as this node at an address. It waits at most Times.Lease. The address may lead
// to this process too, so a twin is recognized by advertising another one. A machine that this one has replaced is no twin.
func IsTwin(ctx context.Context, p *Peers, addr string) bool {
	g := greetingAt(ctx, p, addr)
	return g.From == p.opt.Self && g.Generation == p.opt.Generation && g.Addr != p.opt.Advertise
}

// greetingAt returns the greeting of the node of this cluster that answers at an address, or the zero value. It sends a Hello in
// which the sending node names itself as the receiver. Every node refuses such a Hello, and describes itself in the refusal.
func greetingAt(ctx context.Context, p *Peers, addr string) greeting {
	ctx, cancel := context.WithTimeout(ctx, p.opt.handshake())
	defer cancel()
	raw, err := p.opt.Dial(ctx, addr)
	if err != nil {
		return greeting{}
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	c := raw
	if !p.opt.Plain {
		c = tls.Client(raw, p.opt.TLS.ClientConfig(protocolPeer, pki.Name{}))
	}
	hello := p.greeting(p.opt.Self, wire.ClassRaft)
	if writeHandshake(c, hello.message(wire.Hello, p.opt.Clock.Now(), 0)) != nil {
		return greeting{}
	}
	g, err := readHandshake(c, new(wire.Message), wire.Welcome)
	if err != nil || g.Cluster != p.opt.Cluster {
		return greeting{}
	}
	return g
}
