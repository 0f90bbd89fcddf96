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
	"petal/cluster/peer"
	"petal/cluster/peer/pki"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// tcp is package peer as a Transport.
type tcp struct {
	*peer.Peers
	own        *pki.Identity // nil: plain
	extraAddrs []string      // addresses at which any of them may be
}

const adviceTLS = "put back the tls directory with which this node joined; if it is lost, remove the node and let it join anew"

// transportOf returns what makes a real node's connections.
func transportOf(opt *Options, id *identity) func(placement.NodeID, Handler) (Transport, error) {
	return func(self placement.NodeID, h Handler) (Transport, error) {
		own, err := pki.Load(filepath.Join(opt.Dir, "tls"))
		if err != nil && !(opt.Plain && errors.Is(err, fs.ErrNotExist)) {
			if errors.Is(err, fs.ErrPermission) {
				return nil, fmt.Errorf("certificate: %w", err)
			}
			return nil, &meta.Error{Kind: meta.ErrInvalid, Thing: "certificate in " + filepath.Join(opt.Dir, "tls"), Why: err.Error(), Advice: adviceTLS}
		}
		if want := (pki.Name{Cluster: id.Cluster, Node: self}); own != nil && own.Name() != want {
			return nil, &meta.Error{Kind: meta.ErrInvalid, Thing: "certificate in " + filepath.Join(opt.Dir, "tls"), Why: fmt.Sprintf("it is of node %d of cluster %x, this is node %d of cluster %x",
				own.Name().Node, own.Name().Cluster, self, id.Cluster), Advice: adviceTLS}
		}
		n := h.(*Node)
		if own != nil {
			own.Known = func(id placement.NodeID) []byte { return n.State().PublicKey(id) }
		}
		o := peer.Options{
			Cluster: id.Cluster, Self: self, Release: releaseText(opt.Version), TLS: own,
			Plain: opt.Plain, Pool: n.pool, Handler: h, Joiner: joiner{n}, Clock: times.Real{}, Times: opt.Times, Log: opt.Log,
			WasRemoved: func(id placement.NodeID) bool { return n.State().Gone(id) }, Refused: n.logRefusal, Expelled: n.handleExpelled,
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

// releaseText is what a server says of its program when it connects: the release, a blank,
// the version. Servers of release 2 say the release only, and only show what they hear.
func releaseText(version string) string {
	return strings.TrimSpace(fmt.Sprint(meta.Release) + " " + version)
}

// SetPeers says who there is.
func (t *tcp) SetPeers(list []Peer) {
	out := make([]peer.Peer, len(list))
	for i, p := range list {
		addrs := slices.Clone(p.Addresses)
		for _, a := range t.extraAddrs { // who is there says who it is
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
		out[i] = peer.Peer{Node: p.Node, Addrs: addrs, Name: p.Name}
	}
	t.Peers.SetPeers(out)
}

// SetIncarnation lets the data classes connect.
func (t *tcp) SetIncarnation(n uint64) { t.Start(n) }

// Versions are what the servers' programs call themselves, as far as this server has heard.
func (n *Node) Versions() map[placement.NodeID]string {
	out := map[placement.NodeID]string{n.self: n.opt.Version}
	if t, ok := n.net.(*tcp); ok {
		for _, s := range t.Status() {
			_, out[s.Node], _ = strings.Cut(s.Release, " ")
		}
	}
	return out
}

// Connected reports whether this server is connected to another one at present.
func (n *Node) Connected(id placement.NodeID) bool {
	t, ok := n.net.(*tcp)
	return ok && t.Peers.Connected(id, wire.ClassRaft)
}

// Silent reports whether this node has lost its connections to another one, or has heard nothing
// from it for about half of Times.Lease. That is known long before the cluster agrees that a node
// is down, but it is only this node's view.
func (n *Node) Silent(id placement.NodeID) bool {
	t, ok := n.net.(*tcp)
	return ok && id != n.self && !t.Heard(id)
}

// Superseded returns the names of the servers that know a later start of this server than this
// process. If there are any, another process runs with this server's identity.
func (n *Node) Superseded() []string {
	return n.peersWhere(func(s peer.Status) bool { return s.Superseded })
}

// Removed returns the names of the servers that say that this one is not a member of the cluster
// any more.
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
