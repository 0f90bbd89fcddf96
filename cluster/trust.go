package cluster

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/peer/pki"
)

// keyOwner is whose secret the former keys are, sealed in the agreed state, and what
// the present one is wrapped for: see package meta, trust.go.
const keyOwner = "keys"

type sealKeyBytes = [32]byte

// keyring opens the secrets in the agreed state. The first key seals what is new; with
// the others was sealed what is there from before the key was replaced.
type keyring struct {
	file sealKeyBytes // what the node has got when it joined, or made
	now  atomic.Pointer[keys]
}

type keys struct {
	wrapped, former []byte // that they come from
	list            []sealKeyBytes
	sealers         []*meta.Cipher
}

func newKeyring(file sealKeyBytes) (*keyring, error) {
	k := &keyring{file: file}
	return k, k.set(&keys{list: []sealKeyBytes{file}})
}

func (k *keyring) set(now *keys) error {
	for _, key := range now.list {
		s, err := meta.NewSealer(key)
		if err != nil {
			return err
		}
		now.sealers = append(now.sealers, s)
	}
	k.now.Store(now)
	return nil
}

// key is the present one.
func (k *keyring) key() sealKeyBytes { return k.now.Load().list[0] }

// Seal and Open are meta.Sealer's.
func (k *keyring) Seal(owner string, secret []byte) []byte {
	return k.now.Load().sealers[0].Seal(owner, secret)
}

func (k *keyring) Open(owner string, sealed []byte) (secret []byte, err error) {
	for _, s := range k.now.Load().sealers {
		if secret, err = s.Open(owner, sealed); err == nil {
			return secret, nil
		}
	}
	return nil, err
}

// follow takes the keys that a state has for this server.
func (k *keyring) follow(own *pki.Identity, wrapped, former []byte) error {
	if now := k.now.Load(); bytes.Equal(now.wrapped, wrapped) && bytes.Equal(now.former, former) {
		return nil
	}
	next := &keys{wrapped: wrapped, former: former, list: []sealKeyBytes{k.file}}
	if len(wrapped) > 0 {
		key, err := own.Unwrap(wrapped, keyOwner)
		if err != nil {
			return err
		}
		copy(next.list[0][:], key)
	}
	if len(former) > 0 {
		s, err := meta.NewSealer(next.list[0])
		if err != nil {
			return err
		}
		all, err := s.Open(keyOwner, former)
		if err != nil {
			return err
		}
		for ; len(all) >= len(sealKeyBytes{}); all = all[len(sealKeyBytes{}):] {
			next.list = append(next.list, sealKeyBytes(all))
		}
	}
	return k.set(next)
}

// identity returns what the node's certificate is kept in; nil without TLS.
func (n *Node) identity() (*tcp, *pki.Identity) {
	t, ok := n.net.(*tcp)
	if !ok || t.own == nil {
		return nil, nil
	}
	return t, t.own
}

// takeKeys takes over the keys of a new state, and reports whether it could. That comes before
// anybody sees the state, whose secrets may be sealed with a new key.
func (n *Node) takeKeys(s *meta.State) bool {
	_, own := n.identity()
	if own == nil || s.Node(n.self) == nil {
		return false
	}
	wrapped, former := s.Keys(n.self)
	if err := n.seal.follow(own, wrapped, former); err != nil {
		n.opt.Log.Error("the cluster's new key can't be opened here: secrets of targets can't be read, nor certificates renewed", "error", err)
		return false
	}
	return true
}

// followKeys takes over the authority of a new state, after takeKeys. The node's certificate is
// renewed a moment later; until then the others recognize this server by its public key.
func (n *Node) followKeys(s *meta.State) {
	_, own := n.identity()
	if n.outdated(own) {
		n.env.Clock.AfterFunc(0, func() { n.run(n.renewIfDue) })
	}
	if replaceable(s) || n.publicKey(s) != nil && !n.publishing.Load() { // the last member of an older release may just have been upgraded
		n.env.Clock.AfterFunc(0, n.maintainKeys)
	}
}

// outdated reports whether an identity is of another authority than the cluster's.
func (n *Node) outdated(own *pki.Identity) bool {
	cert, _ := n.State().CA()
	return len(cert) > 0 && !bytes.Equal(cert, own.AuthorityPEM())
}

// renewIfDue gives this server a new certificate if it needs one. After a change of the
// authority it disconnects the peers that the new authority does not accept.
func (n *Node) renewIfDue() {
	t, own := n.identity()
	n.renewing.Lock()
	defer n.renewing.Unlock()
	replaced := n.outdated(own)
	if !replaced && own.Due(n.env.Wall()) > 0 {
		return
	}
	if err := n.renewNow(own); err != nil {
		n.opt.Log.Error("this node's certificate could not be renewed", "until", own.NotAfter(), "error", err)
		return
	}
	n.opt.Log.Info("certificate renewed", "until", own.NotAfter(), "new_authority", replaced)
	if replaced {
		t.Recheck()
	}
}

// publicKey returns this server's public key if the cluster has still to learn it. It returns
// nil if the cluster knows the key, or if some member runs a release that does not use it.
func (n *Node) publicKey(s *meta.State) []byte {
	_, own := n.identity()
	if own == nil || !s.Supports(meta.NodeKeys) || bytes.Equal(s.PublicKey(n.self), own.Public()) {
		return nil
	}
	return own.Public()
}

// maintainKeys publishes this server's key, replaces the authority and seals secrets anew, as far
// as that is due: see publicKey, replaceAuthority and reseal.
func (n *Node) maintainKeys() {
	s := n.State()
	if srv := s.Node(n.self); srv == nil || srv.Incarnation == 0 {
		return
	}
	if key := n.publicKey(s); key != nil && n.publishing.CompareAndSwap(false, true) {
		n.ProposeAsync(meta.Command(&metapb.UpdateServer{Server: uint32(n.self), PublicKey: key}), func(*meta.State, error) { n.publishing.Store(false) }) // again in a minute
	}
	n.replaceAuthority()
	n.reseal()
}

// replaceAuthority makes a new authority and a new key for the cluster if a removed server knows
// the present ones. The leader does this, once the public keys of all members are known.
func (n *Node) replaceAuthority() {
	s := n.State()
	if n.ctx.Err() != nil || !replaceable(s) || n.group.Status().Leader != n.self || !n.replacing.CompareAndSwap(false, true) {
		return
	}
	cmd, err := n.nextAuthority(s)
	if err != nil {
		n.replacing.Store(false)
		n.opt.Log.Error("the cluster's authority could not be replaced: a removed node still knows its key", "error", err)
		return
	}
	n.ProposeAsync(meta.Command(cmd), func(_ *meta.State, err error) {
		if n.replacing.Store(false); err != nil {
			n.opt.Log.Info("the cluster's authority has not been replaced yet", "reason", err)
			return
		}
		n.env.Clock.AfterFunc(0, n.reseal)
	})
}

// replaceable reports whether the authority is to be replaced and can be: all members
// are known by their keys.
func replaceable(s *meta.State) bool {
	return s.AuthorityDue() && s.Supports(meta.NodeKeys) &&
		!slices.ContainsFunc(s.Nodes(), func(srv *meta.Node) bool { return s.PublicKey(srv.ID) == nil })
}

// nextAuthority is the command that replaces the authority.
func (n *Node) nextAuthority(s *meta.State) (*metapb.SetCA, error) {
	present, err := n.authority()
	if err != nil {
		return nil, err
	}
	next, err := present.Successor()
	if err != nil {
		return nil, err
	}
	private, err := next.KeyPEM()
	if err != nil {
		return nil, err
	}
	var key sealKeyBytes
	n.env.Rand(key[:])
	sealer, err := meta.NewSealer(key)
	if err != nil {
		return nil, err
	}
	var former []byte
	for _, k := range n.seal.now.Load().list {
		former = append(former, k[:]...)
	}
	cmd := &metapb.SetCA{Replaces: present.CertPEM(), Certificate: next.CertPEM(), SealedKey: sealer.Seal(caOwner, private), FormerKeys: sealer.Seal(keyOwner, former)}
	for _, srv := range s.Nodes() {
		public := s.PublicKey(srv.ID)
		wrapped, err := pki.Wrap(public, key[:], keyOwner)
		if err != nil {
			return nil, err
		}
		cmd.Keys = append(cmd.Keys, &metapb.ServerKey{Server: uint32(srv.ID), Public: public, Wrapped: wrapped})
	}
	return cmd, nil
}

// awaitAuthority waits a little while the authority is about to be replaced, because a token
// contains its fingerprint.
func (n *Node) awaitAuthority(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*n.opt.Times.Lease)
	defer cancel()
	for tick := time.NewTicker(n.opt.Times.Tick); ; {
		s := n.State()
		leaving := slices.ContainsFunc(s.Nodes(), func(srv *meta.Node) bool { return srv.Leaving })
		if !leaving && !replaceable(s) {
			tick.Stop()
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			tick.Stop()
			return
		}
	}
}

// renewal is what a node needs for it.
type renewal struct {
	renewing                         sync.Mutex
	replacing, publishing, resealing atomic.Bool
}
