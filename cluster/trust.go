package cluster

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/peer/pki"
)

// caOwner is the owner name (see meta.Cipher) with which the authority's private key is encrypted.
const caOwner = "ca"

// Trust manages the cluster's certificate authority, this node's certificate, the tokens, and the keys that
// encrypt secrets in the cluster state. It is safe for concurrent use.
type Trust struct {
	*base
	ring *keyring

	renewing, revoking                  sync.Mutex
	unstored                            bool        // the certificate in use is not on the drive; protected by renewing
	replacing, publishing, reencrypting atomic.Bool // each is set while its command is being proposed
}

// authority returns the cluster's certificate authority, with its decrypted key.
func (x *Trust) authority() (*pki.Authority, error) {
	return x.openAuthority(x.State().CA())
}

// openAuthority decrypts the key of an authority in the cluster state.
func (x *Trust) openAuthority(cert, encrypted []byte) (*pki.Authority, error) {
	if len(cert) == 0 {
		return nil, &change.Error{Kind: change.ErrNotFound, Thing: "the cluster's certificate authority",
			Advice: "create the cluster with `petal cluster init`"}
	}
	key, err := x.ring.decrypt(caOwner, encrypted)
	if err != nil {
		return nil, err
	}
	a, err := pki.OpenAuthority(cert, key)
	if err == nil {
		a.Life = x.opt.CertificateLife
	}
	return a, err
}

// ensureAuthority is like authority, but creates an authority if the cluster has none, as is the case on a
// standalone node.
func (x *Trust) ensureAuthority(ctx context.Context) (*pki.Authority, error) {
	a, err := x.authority()
	if !errors.Is(err, change.ErrNotFound) {
		return a, err
	}
	if a, err = pki.NewAuthority(x.State().ClusterID()); err != nil {
		return nil, err
	}
	a.Life = x.opt.CertificateLife
	key, err := a.KeyPEM()
	if err != nil {
		return nil, err
	}
	err = x.Submit(ctx, &metapb.SetCA{Certificate: a.CertPEM(), EncryptedKey: x.ring.encrypt(caOwner, key)})
	if errors.Is(err, change.ErrExists) { // another caller was faster
		return x.authority()
	}
	return a, err
}

// makeAuthority gives a standalone node an authority, a certificate and an identity file.
func (x *Trust) makeAuthority(ctx context.Context) error {
	if err := x.Submit(ctx, &metapb.UpdateNode{Node: uint32(x.self), Addresses: x.opt.addresses(), Portals: x.opt.Portals}); err != nil {
		return err
	}
	id := &identity{Cluster: hexID(x.State().ClusterID()), Node: x.self}
	a, err := x.ensureAuthority(ctx)
	if err != nil {
		return err
	}
	own, err := a.Issue(pki.Name{Cluster: id.Cluster, Node: x.self}, x.env.Wall())
	if err != nil {
		return err
	}
	if err := storeCertificate(&x.opt, own); err != nil {
		return err
	}
	return id.write(x.env.FS)
}

// identity returns the transport and the node's certificate, or nils without TLS.
func (x *Trust) identity() (*tcp, *pki.Identity) {
	t, ok := x.net.(*tcp)
	if !ok || t.own == nil {
		return nil, nil
	}
	return t, t.own
}

// applyKeys loads the keys of a new state, and reports whether the caller must also call applyAuthority. It
// must run before other parts of the node can see the state, because the state's secrets may be encrypted
// with a new key.
func (x *Trust) applyKeys(s *meta.State) bool {
	_, own := x.identity()
	wrapped, former := s.Keys(x.self)
	if s.Node(x.self) == nil || own == nil && len(wrapped) > 0 {
		return false
	}
	err := x.ring.update(own, wrapped, former)
	if err != nil && len(wrapped) == 0 && x.adoptNextKey(former) {
		err = x.ring.update(own, wrapped, former)
	}
	if err != nil {
		x.opt.Log.Error("cannot decrypt the cluster's new key: this node can neither read CHAP secrets nor renew certificates", "error", err)
		return false
	}
	return own != nil
}

// applyAuthority schedules the work that a new state makes necessary, such as renewing the node's certificate
// under a new authority. Until that is done, the other nodes recognize this one by its public key.
func (x *Trust) applyAuthority(s *meta.State) {
	_, own := x.identity()
	if x.outdated(own) {
		x.later(func() { x.run(x.renewIfDue) })
		x.later(x.reencrypt)
	}
	// Public keys can be published only when no node runs petal 0.1. This state may be the first in which that is the
	// case.
	if replaceable(s, x.env.Wall()) || x.publicKey(s) != nil && !x.publishing.Load() {
		x.later(x.maintainKeys)
	}
}

// outdated reports whether a certificate was issued by an authority other than the current one.
func (x *Trust) outdated(own *pki.Identity) bool {
	cert, _ := x.State().CA()
	return len(cert) > 0 && !bytes.Equal(cert, own.AuthorityPEM())
}

// renewIfDue renews this node's certificate if necessary. If the authority has changed, it also disconnects
// the peers that the new authority does not accept.
func (x *Trust) renewIfDue() {
	t, own := x.identity()
	x.renewing.Lock()
	defer x.renewing.Unlock()
	replaced := x.outdated(own)
	if !replaced && !x.unstored && own.Due(x.env.Wall()) > 0 {
		return
	}
	err := x.renewNow(own)
	if replaced && !x.outdated(own) { // the new certificate is in use, even if the drive has not taken it
		t.Recheck()
	}
	if err != nil {
		x.opt.Log.Error("this node's certificate could not be renewed", "until", own.NotAfter(), "error", err)
		return
	}
	x.opt.Log.Info("certificate renewed", "until", own.NotAfter(), "new_authority", replaced)
}

// publicKey returns this node's public key if the key needs to be published, and nil otherwise. It needs to
// be published if the cluster state lacks it and all members support change.NodeKeys.
func (x *Trust) publicKey(s *meta.State) []byte {
	_, own := x.identity()
	if own == nil || !s.Supports(change.NodeKeys) || bytes.Equal(s.PublicKey(x.self), own.Public()) {
		return nil
	}
	return own.Public()
}

// maintainKeys does whichever of these is due: publishing this node's public key, replacing the authority,
// and encrypting secrets with the current key.
func (x *Trust) maintainKeys() {
	s := x.State()
	if node := s.Node(x.self); node == nil || node.Incarnation == 0 {
		return
	}
	if key := x.publicKey(s); key != nil && x.publishing.CompareAndSwap(false, true) {
		cmd := &metapb.UpdateNode{Node: uint32(x.self), PublicKey: key}
		x.ProposeAsync(meta.Command(cmd), func(*meta.State, error) { x.publishing.Store(false) }) // renew retries after a failure
	}
	x.replaceAuthority()
	x.reencrypt()
}

// replaceAuthority replaces the authority and the cluster's key if a removed node knows them. Only the leader
// does this.
func (x *Trust) replaceAuthority() {
	s := x.State()
	if x.ctx.Err() != nil || !replaceable(s, x.env.Wall()) || x.group.Status().Leader != x.self || !x.replacing.CompareAndSwap(false, true) {
		return
	}
	cmd, err := x.nextAuthority(s)
	if err != nil {
		x.replacing.Store(false)
		x.opt.Log.Error("the cluster's certificate authority could not be replaced, so a removed node still knows its key", "error", err)
		return
	}
	x.ProposeAsync(meta.Command(cmd), func(_ *meta.State, err error) {
		if x.replacing.Store(false); err != nil {
			x.opt.Log.Info("the cluster's certificate authority has not been replaced yet", "reason", err)
			return
		}
		x.later(x.reencrypt)
	})
}

// replaceable reports whether the authority should be replaced at this time. The replacement must be due, and
// the public keys of all members must be known. If it is due only because a machine was replaced, replaceable
// returns false while more machines are expected to join. Several machines are often replaced together.
func replaceable(s *meta.State, now time.Time) bool {
	return s.AuthorityDue() && s.Supports(change.NodeKeys) && (s.RemovedNodeKnowsKey() || !expectsNodes(s, now)) &&
		!slices.ContainsFunc(s.Nodes(), func(node *layout.Node) bool { return s.PublicKey(node.ID) == nil })
}

// expectsNodes reports whether a join token can still be used, or a machine has joined but not started. Such a machine
// may have to repeat its join request. The request would fail if the authority had been replaced meanwhile, because
// replacing the authority invalidates all join tokens.
func expectsNodes(s *meta.State, now time.Time) bool {
	return slices.ContainsFunc(s.Tokens(), func(t layout.Token) bool { return t.Usable(now) }) ||
		slices.ContainsFunc(s.Nodes(), func(node *layout.Node) bool { return node.Incarnation == 0 || node.Awaited() })
}

// nextAuthority returns the command that replaces the authority after a node was removed. If all members
// support change.LastingTokens, the command keeps the present authority for access tokens, so that those tokens
// stay valid.
func (x *Trust) nextAuthority(s *meta.State) (*metapb.SetCA, error) {
	present, err := x.openAuthority(s.CA())
	if err != nil {
		return nil, err
	}
	var key secretKey
	x.env.Rand(key[:])
	cmd, err := x.successor(s, present, key, s.Nodes())
	if err != nil || !s.Supports(change.LastingTokens) {
		return cmd, err
	}
	cert, encrypted := s.AccessAuthority()
	private, err := x.ring.decrypt(caOwner, encrypted)
	if err != nil {
		return nil, err
	}
	cipher, err := meta.NewCipher(key)
	if err != nil {
		return nil, err
	}
	cmd.AccessCertificate, cmd.EncryptedAccessKey = cert, cipher.Encrypt(caOwner, private)
	return cmd, nil
}

// successor returns a command that replaces the present authority and the cluster key. The command contains
// the given new key once for each of the members, encrypted with that member's public key.
func (x *Trust) successor(s *meta.State, present *pki.Authority, key secretKey, members []*layout.Node) (*metapb.SetCA, error) {
	next, err := present.Successor()
	if err != nil {
		return nil, err
	}
	private, err := next.KeyPEM()
	if err != nil {
		return nil, err
	}
	cipher, err := meta.NewCipher(key)
	if err != nil {
		return nil, err
	}
	var former []byte
	for _, k := range x.ring.now.Load().list {
		former = append(former, k[:]...)
	}
	cmd := &metapb.SetCA{Replaces: present.CertPEM(), Certificate: next.CertPEM(),
		EncryptedKey: cipher.Encrypt(caOwner, private), FormerKeys: cipher.Encrypt(keyOwner, former)}
	for _, node := range members {
		public := s.PublicKey(node.ID)
		wrapped, err := pki.Wrap(public, key[:], keyOwner)
		if err != nil {
			return nil, err
		}
		cmd.Keys = append(cmd.Keys, &metapb.NodeKey{Node: uint32(node.ID), Public: public, Wrapped: wrapped})
	}
	return cmd, nil
}

// renewEvery is how often the certificate is checked. It is short because the wall clock may be corrected at
// any time.
const renewEvery = time.Minute

// renew periodically renews this node's certificate, which takes effect for new connections. A node signs its
// own certificate with the authority's key, so it can replace an expired one before it connects to any other
// node.
func (x *Trust) renew() {
	_, own := x.identity()
	if own == nil || x.ctx.Err() != nil {
		return
	}
	x.renewIfDue()
	x.maintainKeys()
	next := min(own.Due(x.env.Wall()), renewEvery)
	if next <= 0 { // the renewal failed
		next = renewEvery
	}
	x.env.Clock.AfterFunc(next+time.Second, x.renew)
}

func (x *Trust) renewNow(own *pki.Identity) error {
	a, err := x.authority()
	if err != nil {
		return err
	}
	if err := a.Reissue(own, x.env.Wall()); err != nil {
		return err
	}
	err = storeCertificate(&x.opt, own)
	x.unstored = err != nil
	return err
}

// reencryptBatch is the maximum number of secrets in one command.
const reencryptBatch = 256

// reencrypt encrypts with the current key all CHAP secrets, replication tokens, secrets of backup stores and settings
// that still use a former key, so that a removed node cannot decrypt any secret in the cluster state. Only the leader does this.
func (x *Trust) reencrypt() {
	s, keys := x.State(), x.ring.now.Load()
	if len(keys.ciphers) == 1 || x.ctx.Err() != nil || x.group.Status().Leader != x.self || !x.reencrypting.CompareAndSwap(false, true) {
		return
	}
	cmd := &metapb.Reencrypt{}
	add := func(t *exports.Target, guardOf []byte) {
		for _, secret := range t.Secrets() {
			_, err := keys.ciphers[0].Decrypt(chapOwner(t.Name, secret.Who, secret.Mutual), secret.Encrypted)
			if err == nil || len(cmd.Secrets) == reencryptBatch {
				continue
			}
			if r, err := x.ring.reencrypt(t.Name, t.Name, secret); err == nil { // a secret that no key decrypts is reported when it is used
				r.Target, r.GuardOf = t.Name, guardOf
				cmd.Secrets = append(cmd.Secrets, r)
			}
		}
	}
	s.CHAPHolders(add)
	addToken := func(owner string, was []byte) {
		if _, err := keys.ciphers[0].Decrypt(owner, was); err == nil || len(cmd.Secrets) == reencryptBatch {
			return
		}
		if token, err := x.ring.decrypt(owner, was); err == nil {
			cmd.Secrets = append(cmd.Secrets, &metapb.Reencrypted{Token: true, Was: was, Now: x.ring.encrypt(owner, token)})
		}
	}
	s.EncryptedCredentials(addToken)
	s.EncryptedSettings(addToken)
	if len(cmd.Secrets) == 0 {
		x.reencrypting.Store(false)
		return
	}
	x.ProposeAsync(meta.Command(cmd), func(_ *meta.State, err error) {
		if x.reencrypting.Store(false); err == nil { // otherwise renew retries
			x.later(x.reencrypt)
		}
	})
}

// checkKey logs an error if the node's key cannot decrypt the secrets, because keyFile is damaged or was
// recreated. The node still serves data.
func (x *Trust) checkKey() {
	_, err := x.authority()
	if lost := lostSecrets(x.State(), x.ring); errors.Is(err, meta.ErrDecrypt) || lost.Discovery || len(lost.Targets) > 0 {
		x.opt.Log.Error("this node's key does not decrypt the cluster's secrets, so the node refuses logins with CHAP and cannot admit new nodes",
			"file", filepath.Join(x.opt.Dir, keyFile), "hint", adviceKey)
	}
}

// DerivedKey returns a secret for one purpose. It is equal on all members, is never stored, and changes with
// the cluster's key after a removal or a revocation. It does not block.
func (x *Trust) DerivedKey(purpose string) [32]byte {
	key := x.ring.key()
	h := hmac.New(sha256.New, key[:])
	h.Write([]byte(purpose))
	return [32]byte(h.Sum(nil))
}
