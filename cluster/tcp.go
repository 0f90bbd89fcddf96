package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/peer"
	"petal/cluster/peer/pki"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// tcp implements Transport with package peer.
type tcp struct {
	*peer.Peers
	own        *pki.Identity // nil without TLS
	extraAddrs []string      // Options.Peers
}

const adviceTLS = "restore the subdirectory tls that this node had when it joined; if it is lost, " + layout.AdviceRetake

// transportOf returns the Env.Transport of a real node.
func transportOf(opt *Options, id *identity) func(placement.NodeID, Handler) (Transport, error) {
	return func(self placement.NodeID, h Handler) (Transport, error) {
		own, err := loadCertificate(opt)
		if err != nil && !(opt.Plain && errors.Is(err, fs.ErrNotExist)) {
			if errors.Is(err, fs.ErrPermission) {
				return nil, fmt.Errorf("certificate: %w", err)
			}
			return nil, &change.Error{Kind: change.ErrInvalid, Thing: "certificate in " + filepath.Join(opt.Dir, "tls"), Why: err.Error(), Advice: adviceTLS}
		}
		if want := (pki.Name{Cluster: id.Cluster, Node: self}); own != nil && own.Name() != want {
			return nil, &change.Error{Kind: change.ErrInvalid, Thing: "certificate in " + filepath.Join(opt.Dir, "tls"),
				Why: fmt.Sprintf("it belongs to node %d of cluster %x, but this is node %d of cluster %x",
					own.Name().Node, own.Name().Cluster, self, id.Cluster), Advice: adviceTLS}
		}
		n := h.(*Node)
		if own != nil {
			own.Known = func(node placement.NodeID) []byte { return knownKey(n.State(), id, node) }
		}
		o := peer.Options{
			Cluster: id.Cluster, Self: self, Generation: n.generation, Release: releaseText(opt.Version), TLS: own,
			Plain: opt.Plain, Pool: n.pool, Handler: h, Joiner: joiner{n}, Clock: times.Real{}, Times: n.times, Log: opt.Log,
			WasRemoved: func(id placement.NodeID) bool { return n.State().Gone(id) }, Refused: n.logRefusal, Expelled: n.handleExpelled,
			Loops: opt.Loops,
		}
		o.Recorded = func() []string {
			if node := n.State().Node(self); node != nil {
				return slices.Clone(node.Addresses)
			}
			return nil
		}
		if a := opt.addresses(); len(a) > 0 {
			o.Advertise = a[0]
		}
		if opt.Listener != nil {
			o.Listeners = []net.Listener{opt.Listener}
		} else {
			o.Listen = []string{opt.Listen}
		}
		if dial := opt.Dial; dial != nil {
			o.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return dial(ctx, "tcp", addr) }
		}
		p, err := peer.New(o)
		if err != nil {
			return nil, err
		}
		return &tcp{p, own, opt.Peers}, nil
	}
}

// knownKey returns the public key of a member, or nil. Until the first cluster state arrives, it uses the
// keys that this node received when it joined. Checking certificates would not be enough at that time,
// because the cluster may have replaced its authority since the node joined.
func knownKey(s *meta.State, id *identity, node placement.NodeID) []byte {
	if at := slices.IndexFunc(id.Peers, func(p Peer) bool { return p.Node == node }); at >= 0 && s.ClusterID() == (meta.ID{}) {
		return id.Peers[at].PublicKey
	}
	return s.PublicKey(node)
}

// releaseText returns the text that a node announces when it connects: the release, a space and the version.
// Nodes of petal 0.1 announce only the release, and do not parse the text.
func releaseText(version string) string {
	return strings.TrimSpace(fmt.Sprint(change.Release) + " " + version)
}

// SetPeers implements Transport.
func (t *tcp) SetPeers(list []Peer) {
	out := make([]peer.Peer, len(list))
	for i, p := range list {
		addrs := slices.Clone(p.Addresses)
		for _, a := range t.extraAddrs { // try these addresses for every node; the handshake shows which node is really there
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
		out[i] = peer.Peer{Node: p.Node, Addrs: addrs, Name: p.Name, Generation: p.Generation}
	}
	t.Peers.SetPeers(out)
}

func (t *tcp) SetIncarnation(n uint64) { t.Start(n) }

// Versions returns the version that each node has announced to this one.
func (n *Node) Versions() map[placement.NodeID]string {
	out := map[placement.NodeID]string{n.self: n.opt.Version}
	if t, ok := n.net.(*tcp); ok {
		for _, s := range t.Status() {
			_, out[s.Node], _ = strings.Cut(s.Release, " ")
		}
	}
	return out
}

// hearer is implemented by a Transport other than TCP that can report whether messages from a node are
// arriving.
type hearer interface{ Hears(placement.NodeID) bool }

// Connected reports whether this node is currently connected to another one.
func (n *Node) Connected(id placement.NodeID) bool {
	if l, ok := n.net.(hearer); ok {
		return l.Hears(id)
	}
	t, ok := n.net.(*tcp)
	return ok && t.Peers.Connected(id, wire.ClassRaft)
}

// Silent reports whether this node has lost its connections to another one, or has heard nothing from it for
// about half of Times.Lease. This is only a local view, but it is available long before the cluster marks the
// node as down.
func (n *Node) Silent(id placement.NodeID) bool {
	if l, ok := n.net.(hearer); ok {
		return id != n.self && !l.Hears(id)
	}
	t, ok := n.net.(*tcp)
	return ok && id != n.self && !t.Heard(id)
}

// Superseded returns the names of the nodes that know of a later incarnation of this node, which may include its own.
// If there are any, another process has started with this node's identity, or this one was reverted with its machine's memory.
func (n *Node) Superseded() []string {
	names := n.peersWhere(func(s peer.Status) bool { return s.Superseded })
	if n.group.Status().Superseded {
		names = append(names, n.State().NameOf(n.self))
	}
	return names
}

// Removed returns the names of the nodes that report this one as removed from the cluster.
func (n *Node) Removed() []string {
	return n.peersWhere(func(s peer.Status) bool { return s.DeniesMembership })
}

func (n *Node) peersWhere(match func(peer.Status) bool) (names []string) {
	if t, ok := n.net.(*tcp); ok {
		for _, s := range t.Status() {
			if match(s) {
				names = append(names, s.Name)
			}
		}
	}
	return names
}
