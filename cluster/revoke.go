package cluster

import (
	"context"
	"errors"

	"petal/cluster/meta/change"
)

// nextKeyFile names the file that holds a standalone node's new key until the cluster state uses that key. A
// member of a cluster receives a new key through the state, encrypted for its certificate, but a standalone
// node has no certificate.
const nextKeyFile = keyFile + ".next"

// revokeAttempts limits how often Revoke starts again because a node has joined or left meanwhile.
const revokeAttempts = 5

// Revoke replaces the certificate authorities and the cluster key, and deletes all access tokens and join
// tokens, in one atomic step. Members that are down get the new key when they return. After change.ErrNoQuorum
// the revocation may still take effect; repeating it is harmless.
func (x *Trust) Revoke(ctx context.Context) (err error) {
	x.revoking.Lock()
	defer x.revoking.Unlock()
	if err := x.Sync(ctx); err != nil {
		return err
	}
	if _, err := x.ensureAuthority(ctx); err != nil {
		return err
	}
	for range revokeAttempts {
		if err = x.revokeOnce(ctx); !errors.Is(err, change.ErrStale) {
			break
		}
	}
	if err == nil {
		x.later(x.reencrypt)
	}
	return err
}

func (x *Trust) revokeOnce(ctx context.Context) error {
	s := x.State()
	present, err := x.openAuthority(s.CA())
	if err != nil {
		return err
	}
	var key secretKey
	members := s.Nodes()
	if _, own := x.identity(); own == nil && len(members) == 1 {
		// A standalone node gets the new key from nextKeyFile instead of from the command. If an earlier attempt has
		// left a key in that file, the key is reused, because that attempt's command may still take effect.
		members = nil
		if key, err = loadKey(&x.env, x.opt.Credential, nextKeyFile); err != nil {
			return err
		}
	} else {
		x.env.Rand(key[:])
	}
	for _, node := range members {
		if s.PublicKey(node.ID) == nil {
			return &change.Error{Kind: change.ErrNotYet, Thing: "node " + node.Name,
				Why:    "its public key is unknown, so the cluster cannot send it the new encryption key",
				Advice: "start that node with the subdirectory tls that it had when it joined, or remove the node: `petal node remove " + node.Name + "`"}
		}
	}
	cmd, err := x.successor(s, present, key, members)
	if err != nil {
		return err
	}
	cmd.Revoke = true
	return x.Submit(ctx, cmd)
}

// adoptNextKey checks whether a new cluster state has begun to use the key in nextKeyFile. That is the case if the key
// decrypts the argument "former", which is the state's list of earlier keys. adoptNextKey then renames nextKeyFile to
// keyFile, gives the key to the keyring, and returns true.
func (x *Trust) adoptNextKey(former []byte) bool {
	key, err := readKey(x.env.FS, x.opt.Credential, nextKeyFile)
	if err != nil {
		return false
	}
	if next := (&keyring{file: key}); next.set(&keys{}) != nil || next.update(nil, nil, former) != nil {
		return false
	}
	if err = x.env.FS.Rename(nextKeyFile, keyFile); err == nil {
		err = x.env.FS.SyncDir(".")
	}
	if err != nil { // the next start tries again
		x.opt.Log.Error("the file with the old key could not be replaced; keep both files", "old", keyFile, "new", nextKeyFile, "error", err)
	}
	x.ring.file = key
	return true
}
