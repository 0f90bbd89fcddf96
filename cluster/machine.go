package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta"
	"petal/cluster/peer"
	"petal/cluster/peer/pki"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/journal/vfs"
	"petal/placement"
)

// ErrNoCluster says that a directory that is to be used with others belongs to no cluster. Init
// makes a cluster, and Join joins one.
var ErrNoCluster = errors.New("cluster: this node belongs to no cluster yet")

// Open starts a node on its directory and bricks. Fresh ones are initialized if
// the server is to be alone: a cluster of itself. A brick of another cluster,
// one newer than the agreed state, a damaged state or directories in use by
// another process are errors that say so.
//
// A server that is alone serves when Open returns. One that has others starts
// when a majority of them can be reached: see Started and Ready. What is found
// wrong only then is told by Failed.
func Open(opt Options) (*Node, error) {
	if err := opt.check(); err != nil {
		return nil, err
	}
	env, id, err := realEnv(&opt)
	if err != nil {
		return nil, err
	}
	if opt.networked() {
		if id == nil && lostState(env) {
			return nil, &meta.Error{Kind: meta.ErrInUse, Thing: "brick " + env.Bricks[0].Path, Why: "the node's own state is empty", Advice: adviceEmpty}
		}
		if id == nil {
			return nil, ErrNoCluster
		}
		env.Transport = transportOf(&opt, id)
	}
	return OpenWith(opt, env)
}

// realEnv is the machine. id is nil if the server is alone.
func realEnv(opt *Options) (env Env, id *identity, err error) {
	if err := os.MkdirAll(opt.Dir, 0o700); err != nil {
		return env, nil, err
	}
	dir, err := vfs.NewOS(opt.Dir)
	if err != nil {
		return env, nil, err
	}
	env = Env{FS: dir, Clock: times.Real{}, Wall: time.Now, Rand: func(b []byte) { rand.Read(b) }}
	for i := range opt.Bricks {
		b, err := BrickEnv{}, error(nil)
		if i == 0 {
			b, err = realBrickEnv(&opt.Bricks[0], opt.Log)
		} else {
			b = furtherBrickEnv(&opt.Bricks[i], opt.Log)
		}
		if err != nil {
			return env, nil, err
		}
		env.Bricks = append(env.Bricks, b)
	}
	if id, err = readIdentity(dir); id == nil && err == nil {
		id, err = restoreIdentity(opt, dir)
	}
	return env, id, err
}

// realBrickEnv is a directory of the machine, which is made if it is missing.
func realBrickEnv(b *BrickOptions, log *slog.Logger) (BrickEnv, error) {
	if err := os.MkdirAll(b.Path, 0o700); err != nil {
		return BrickEnv{}, err
	}
	bfs, err := vfs.NewOS(b.Path)
	if err != nil {
		return BrickEnv{}, fmt.Errorf("brick %s: %w", b.Path, err)
	}
	if !bfs.Direct() {
		log.Warn("the file system has no O_DIRECT: the brick goes through the page cache, with O_DSYNC", "brick", b.Path)
	}
	return BrickEnv{FS: bfs, Path: b.Path}, nil
}

// furtherBrickEnv is realBrickEnv for a brick without which a node does, too: whoever
// looks into a directory that can't be used finds out why.
func furtherBrickEnv(b *BrickOptions, log *slog.Logger) BrickEnv {
	env, err := realBrickEnv(b, log)
	if err != nil {
		env = BrickEnv{FS: vfs.Unusable(err), Path: b.Path}
	}
	return env
}

// restoreIdentity makes the identity file anew of a server that has lost it: who it is
// says its certificate, too. It returns nil if the server has joined no cluster, or
// did not get as far as to keep its state.
func restoreIdentity(opt *Options, dir vfs.FS) (*identity, error) {
	own, err := pki.Load(filepath.Join(opt.Dir, "tls"))
	if err != nil {
		return nil, nil // a damaged certificate is told of by whoever needs it
	}
	if _, err := dir.Stat("meta/raft"); err != nil {
		return nil, nil
	}
	opt.Log.Warn("the node's identity file was missing, and is made anew from its certificate", "file", filepath.Join(opt.Dir, identityName))
	id := &identity{Cluster: hexID(own.Name().Cluster), Node: own.Name().Node}
	return id, id.write(dir)
}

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

const adviceTLS = "put back the tls directory with which this node joined; if it is lost, remove the node and let it join anew"

// tcp is package peer as a Transport.
type tcp struct {
	*peer.Peers
	own        *pki.Identity // nil: plain
	extraAddrs []string      // addresses at which any of them may be
}

// renewEvery is how often a certificate's age is looked at: the calendar may be
// set at any moment, and one that was issued by a wrong one is of no use.
const renewEvery = time.Minute

// renew gives this server a new certificate when the old one is due: whoever can
// open the authority's key may issue its own. It counts from the next connection
// on. It needs nobody else, so a server that was off for longer than a
// certificate lasts has a good one before it talks to anybody.
func (n *Node) renew() {
	_, own := n.identity()
	if own == nil || n.ctx.Err() != nil {
		return
	}
	n.renewIfDue()
	n.maintainKeys()
	next := min(own.Due(n.env.Wall()), renewEvery)
	if next <= 0 { // it could not be renewed
		next = renewEvery
	}
	n.env.Clock.AfterFunc(next+time.Second, n.renew)
}

func (n *Node) renewNow(own *pki.Identity) error {
	a, err := n.authority()
	if err != nil {
		return err
	}
	if err := a.Reissue(own, n.env.Wall()); err != nil {
		return err
	}
	return own.Store(filepath.Join(n.opt.Dir, "tls"))
}

// Connected reports whether this server is connected to another one at present.
func (n *Node) Connected(id placement.NodeID) bool {
	t, ok := n.net.(*tcp)
	return ok && t.Peers.Connected(id, wire.ClassRaft)
}

// Superseded returns the names of the servers that know a later start of this server than this
// process. If there are any, another process runs with this server's identity.
func (n *Node) Superseded() []string {
	t, ok := n.net.(*tcp)
	if !ok {
		return nil
	}
	return t.peersWhere(func(s peer.Status) bool { return s.Superseded })
}

// Removed returns the names of the servers that say that this one is not a member of the cluster
// any more.
func (n *Node) Removed() []string {
	if t, ok := n.net.(*tcp); ok {
		return t.removedBy()
	}
	return nil
}

// removedBy are the names of those who say that this server is no member any more.
func (t *tcp) removedBy() []string {
	return t.peersWhere(func(s peer.Status) bool { return s.DeniesMembership })
}

func (t *tcp) peersWhere(are func(peer.Status) bool) (names []string) {
	for _, s := range t.Status() {
		if are(s) {
			names = append(names, s.Name)
		}
	}
	return names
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

// Silent reports whether this node has lost its connections to another one, or has heard nothing
// from it for about half of Times.Lease. That is known long before the cluster agrees that a node
// is down, but it is only this node's view.
func (n *Node) Silent(id placement.NodeID) bool {
	t, ok := n.net.(*tcp)
	return ok && id != n.self && !t.Heard(id)
}
