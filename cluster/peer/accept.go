package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"petal/cluster/peer/pki"
	"petal/cluster/wire"
	"petal/placement"
)

// TLS application protocol names (ALPN, RFC 7301).
const (
	protocolPeer = "petal/1"
	protocolJoin = "petal-join/1"
)

func (p *Peers) accept(l net.Listener) {
	for {
		raw, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example, out of file descriptors, which may be temporary
			p.opt.Log.Warn("accept", "err", err)
			select {
			case <-time.After(p.opt.Times.Current().Tick):
				continue
			case <-p.ctx.Done():
				return
			}
		}
		s := p.unauthenticated.add(raw)
		if s == nil {
			raw.Close()
			continue
		}
		p.wg.Go(func() {
			defer p.unauthenticated.remove(s)
			if err := p.receive(s); err != nil {
				raw.Close()
				p.opt.Log.Debug("connection refused", "from", raw.RemoteAddr(), "err", err)
				p.reportRefused(raw, err)
			}
		})
	}
}

// tlsRecord is the first byte of a TLS handshake (RFC 8446 section 5.1).
const tlsRecord = 0x16

// receive identifies the peer of a new connection and the protocol that it wants. Until then the connection
// is limited to a few KiB of input and to the handshake timeout.
func (p *Peers) receive(s *unauthenticatedConn) error {
	limit := p.opt.handshake()
	ctx, cancel := context.WithTimeout(p.ctx, limit)
	defer cancel()
	if err := s.Conn.SetDeadline(time.Now().Add(limit)); err != nil {
		return err
	}
	first, err := s.peek()
	switch {
	case err != nil:
		return err
	case first == probeByte:
		return serveProbe(s.Conn)
	case first != tlsRecord && !p.opt.Plain:
		return errors.New("the connection is not encrypted")
	case first != tlsRecord:
		return p.welcome(ctx, s, &conn{raw: s.Conn, net: s.Conn}, s, 0)
	case p.opt.TLS == nil:
		return errors.New("the connection is encrypted, but this node has no certificate")
	}
	g := &gather{Conn: s}
	config, removed := p.opt.TLS.ServerConfig(protocolPeer, protocolJoin), false
	verify := config.VerifyConnection
	config.VerifyConnection = func(state tls.ConnectionState) error {
		err := verify(state)
		if removed = err != nil && p.mayBeFormer(state); removed {
			return nil
		}
		return err
	}
	t := tls.Server(g, config)
	if err := t.HandshakeContext(ctx); err != nil {
		return err
	}
	if removed {
		return p.refuseRemoved(t)
	}
	state := t.ConnectionState()
	if state.NegotiatedProtocol == protocolJoin {
		return p.serveJoin(s, t)
	}
	name, err := pki.NameOf(state.PeerCertificates)
	if err != nil {
		return err
	}
	s.liftLimit()
	return p.welcome(ctx, s, &conn{raw: s.Conn, net: t, gather: g}, t, name.Node)
}

// mayBeFormer reports whether the peer claims to be a node that was removed from this cluster, or whose
// machine was replaced. The claim cannot be verified, because the authority that signed the peer's
// certificate has since been replaced. The handshake continues anyway, so that this node can tell the peer that
// it was removed. Otherwise the peer could keep serving disks together with other removed nodes.
func (p *Peers) mayBeFormer(state tls.ConnectionState) bool {
	name, err := pki.NameOf(state.PeerCertificates)
	return err == nil && state.NegotiatedProtocol == protocolPeer && name.Cluster == p.opt.Cluster && (p.wasRemoved(name.Node) || p.generationOf(name.Node) > 0)
}

func (p *Peers) wasRemoved(id placement.NodeID) bool {
	return p.opt.WasRemoved != nil && p.opt.WasRemoved(id)
}

// refuseRemoved answers the Hello of a removed node or a replaced machine with the refusal unknownNode.
func (p *Peers) refuseRemoved(t *tls.Conn) error {
	var m wire.Message
	g, err := readHandshake(t, &m, wire.Hello)
	if err != nil {
		return err
	}
	if !p.wasRemoved(g.From) && g.Generation >= p.generationOf(g.From) {
		return fmt.Errorf("the certificate of node %d is not trusted", g.From)
	}
	answer := p.greeting(g.From, g.Class)
	answer.Session, answer.Refusal, answer.Incarnation, answer.Addr = g.Session, unknownNode, 0, ""
	if err := writeHandshake(t, answer.message(wire.Welcome, p.opt.Clock.Now(), m.Sent)); err != nil {
		return err
	}
	return fmt.Errorf("node %d was removed, and its certificate is no longer valid", g.From)
}

// welcome reads a Hello from r and answers it. The argument "node" is the ID in the peer's certificate, or 0
// if the connection uses no certificates.
func (p *Peers) welcome(ctx context.Context, s *unauthenticatedConn, c *conn, r io.Reader, node placement.NodeID) error {
	var m wire.Message
	g, err := readHandshake(r, &m, wire.Hello)
	if err != nil {
		return err
	}
	hello := m.Sent
	b, why := p.hello(ctx, &g, node)
	answer := p.greeting(g.From, g.Class)
	answer.Session, answer.Refusal = g.Session, why
	sent := p.opt.Clock.Now()
	if err := writeHandshake(c.net, answer.message(wire.Welcome, sent, hello)); err != nil {
		return err
	}
	if why != welcome {
		return refusedPeer{g.From, why}
	}
	if _, err := readHandshake(r, &m, wire.Ready); err != nil {
		return err
	}
	c.offsets.sample(m.At, m.Sent, p.opt.Clock.Now())
	c.bundle, c.class, c.index, c.window = b, g.Class, int(g.Index), windows[g.Class]
	c.incarnation, c.release, c.announced, c.queue = g.Incarnation, g.Release, g.Addr, newQueue(int64(g.Window))
	if err := s.Conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	b.install(p.opt.sessionOf(&g), c)
	return nil
}

// hello decides whether to accept a Hello. If it does, the bundle is ready to take the connection (R1, R13).
func (p *Peers) hello(ctx context.Context, g *greeting, node placement.NodeID) (*bundle, refusal) {
	if node != 0 && node != g.From {
		return nil, otherNode
	}
	if why := p.acceptable(g, g.From, g.Class); why != welcome {
		return nil, why
	}
	if g.From <= p.opt.Self {
		return nil, p.refuseDialer(g)
	}
	s := p.opt.sessionOf(g)
	if int(g.Index) >= s.connections(g.Class) { // the sender has the width from an earlier process of this node
		return nil, oldSession
	}
	peer, why := p.lookup(g.From, g.Class)
	if peer == nil {
		return nil, why
	}
	b := peer.bundle[bundleOf[g.Class]]
	if b.which == bundleData && !p.waitStarted(ctx) {
		return nil, notStarted
	}
	return b, b.acceptSession(ctx, s, g.Class, int(g.Index))
}

// sessionOf returns the session that a peer's greeting describes.
func (o *Options) sessionOf(g *greeting) session {
	return session{g.Session, g.Incarnation, o.agreedWidth(g)}
}

// refuseDialer returns the refusal for a Hello from a node with a lower ID. This node should be dialling that
// node, so the Hello is only an inquiry (see inquireAlways). Nodes with lower IDs became members before this
// node, so if the sender is unknown, it must have been removed. If the sender is a member, refuseDialer
// records the current address from its Hello.
func (p *Peers) refuseDialer(g *greeting) refusal {
	p.mu.Lock()
	_, member := p.members[g.From]
	known := len(p.members) > 0
	p.mu.Unlock()
	peer := (*p.table.Load())[g.From]
	switch {
	case g.From == p.opt.Self:
		return wrongDirection
	case known && !member, !member && p.wasRemoved(g.From):
		return unknownNode
	case peer == nil:
		return wrongDirection
	}
	data, raft := peer.bundle[bundleData], peer.bundle[bundleRaft]
	data.mu.Lock()
	old := g.Incarnation != 0 && g.Incarnation < data.highest
	data.mu.Unlock()
	raft.mu.Lock()
	connected := raft.state == up
	raft.mu.Unlock()
	switch {
	case old:
		return oldIncarnation
	case connected:
		return duplicateProcess
	}
	if _, err := netip.ParseAddrPort(g.Addr); err == nil { // accept only IP addresses, so that a peer cannot trigger name lookups
		p.mu.Lock()
		p.moved[g.From] = g.Addr
		p.mu.Unlock()
	}
	raft.skipPause()
	return wrongDirection
}

// waitStarted waits until this node has an incarnation. A Hello can arrive before that, while this node is
// restarting. If this node refused the Hello, it would stay disconnected until the peer dialled again. By
// waiting, it connects as soon as raft assigns the incarnation.
func (p *Peers) waitStarted(ctx context.Context) bool {
	select {
	case <-p.started:
		return true
	case <-ctx.Done():
		return false
	}
}

// acceptable performs the checks that each side applies to the other's greeting.
func (p *Peers) acceptable(g *greeting, from placement.NodeID, class wire.Class) refusal {
	switch {
	case g.Cluster != p.opt.Cluster:
		return otherCluster
	case g.From != from || g.To != p.opt.Self || g.Class != class:
		return otherNode
	case g.Generation < p.generationOf(from):
		return unknownNode // the machine was replaced, so it must stop as if the node had been removed
	case bundleOf[class] == bundleData && g.Incarnation == 0:
		return notStarted
	case g.Least > wire.Version || g.Most < wire.Version || g.Window < windowMin:
		return otherVersion
	}
	return welcome
}

// generationOf returns the generation of a member's machine, or 0.
func (p *Peers) generationOf(id placement.NodeID) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.members[id].Generation
}

// windowMin is the smallest window that can hold any message.
const windowMin = 2 * wire.MaxPayload

func (p *Peers) greeting(to placement.NodeID, class wire.Class) greeting {
	return greeting{
		Cluster: p.opt.Cluster, From: p.opt.Self, To: to, Incarnation: p.incarnation.Load(), Class: class,
		Least: wire.Version, Most: wire.Version, Window: uint32(windows[class]), Release: p.opt.Release, Addr: p.opt.Advertise,
		Generation: p.opt.Generation, Extra: uint8(p.opt.Width - 1),
	}
}

func writeHandshake(w io.Writer, m *wire.Message) error {
	b, err := m.AppendFrame(nil)
	if err != nil {
		return err
	}
	_, err = w.Write(b)
	return err
}

// readHandshake reads exactly one handshake message, which must be of kind want. If the message has a body,
// it returns the greeting in it.
func readHandshake(r io.Reader, m *wire.Message, want wire.Kind) (g greeting, err error) {
	var b [wire.HeaderSize + wire.MaxDetail + greetingMax]byte
	if _, err := io.ReadFull(r, b[:wire.HeaderSize]); err != nil {
		return g, err
	}
	detail, payload, err := (*wire.Header)(b[:]).Lengths()
	if err != nil {
		return g, err
	}
	head := wire.HeaderSize + detail
	if payload > greetingMax {
		return g, fmt.Errorf("%w: the greeting has an invalid length (%d bytes)", wire.ErrCorrupt, payload)
	}
	if _, err := io.ReadFull(r, b[wire.HeaderSize:head+payload]); err != nil {
		return g, err
	}
	if err := m.Decode(b[:head]); err != nil {
		return g, err
	}
	if m.Kind != want {
		return g, fmt.Errorf("%w: received %v instead of %v", wire.ErrCorrupt, m.Kind, want)
	}
	if !m.Kind.HasBody() {
		return g, nil
	}
	if err := m.DecodeBody(b[:head], b[head:head+payload]); err != nil {
		return g, err
	}
	return greetingOf(m)
}
