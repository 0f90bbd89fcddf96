package cluster

import (
	"context"
	"errors"

	"petal/cluster/meta"
)

// nextKeyFile holds the new key of a standalone node until the cluster state uses it. Such a node has no certificate,
// so the new key cannot be encrypted for it and stored in the state.
const nextKeyFile = keyFile + ".next"

// revokeAttempts limits how often Revoke starts again because a node has joined or left meanwhile.
const revokeAttempts = 5

// Revoke replaces the authorities and the key of the secrets, and deletes all access tokens and join tokens, in
// one atomic step. Members that are down get the new key when they return. After meta.ErrNoQuorum the
// revocation may still take effect; repeating it is harmless.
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
		if err = x.revokeOnce(ctx); !errors.Is(err, meta.ErrStale) {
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
		members = nil // the key of an earlier attempt is kept, because its command may still take effect
		if key, err = loadKeyFile(x.env.FS, nextKeyFile, x.env.Rand); err != nil {
			return err
		}
	} else {
		x.env.Rand(key[:])
	}
	for _, node := range members {
		if s.PublicKey(node.ID) == nil {
			return &meta.Error{Kind: meta.ErrNotYet, Thing: "node " + node.Name, Why: "it could not receive the new key, because its own key is unknown",
				Advice: "start it with the directory tls with which it joined, or remove it: `petal node remove " + node.Name + "`"}
		}
	}
	cmd, err := x.successor(s, present, key, members)
	if err != nil {
		return err
	}
	cmd.Revoke = true
	return x.Submit(ctx, cmd)
}

// adoptNextKey renames nextKeyFile to keyFile if the key in it decrypts former, the earlier keys that a new state
// holds. It reports whether the keyring has a new key.
func (x *Trust) adoptNextKey(former []byte) bool {
	b, err := readFile(x.env.FS, nextKeyFile, int64(len(secretKey{})))
	if err != nil || len(b) != len(secretKey{}) {
		return false
	}
	if next := (&keyring{file: secretKey(b)}); next.set(&keys{}) != nil || next.update(nil, nil, former) != nil {
		return false
	}
	if err = x.env.FS.Rename(nextKeyFile, keyFile); err == nil {
		err = x.env.FS.SyncDir(".")
	}
	if err != nil { // the next start tries again
		x.opt.Log.Error("the file with the old key could not be replaced; keep both files", "old", keyFile, "new", nextKeyFile, "error", err)
	}
	x.ring.file = secretKey(b)
	return true
}
