package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"petal/cluster/atomicfile"
	"petal/cluster/credential"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/peer/pki"
	"petal/journal/vfs"
)

// keyOwner is the owner name (see meta.Cipher) with which the cluster's former keys are encrypted. It is also used to
// wrap the current key, which means to encrypt that key for one member. See meta/trust.go.
const keyOwner = "keys"

type secretKey = [32]byte

// keyring encrypts and decrypts the secrets in the cluster state. It encrypts with the first key. The other
// keys decrypt secrets from before the key was replaced.
type keyring struct {
	file secretKey // the key from keyFile
	now  atomic.Pointer[keys]
}

type keys struct {
	wrapped, former []byte // the values in the cluster state from which list was derived
	list            []secretKey
	ciphers         []*meta.Cipher
}

func newKeyring(file secretKey) (*keyring, error) {
	k := &keyring{file: file}
	return k, k.set(&keys{list: []secretKey{file}})
}

func (k *keyring) set(now *keys) error {
	for _, key := range now.list {
		s, err := meta.NewCipher(key)
		if err != nil {
			return err
		}
		now.ciphers = append(now.ciphers, s)
	}
	k.now.Store(now)
	return nil
}

func (k *keyring) key() secretKey { return k.now.Load().list[0] }

func (k *keyring) encrypt(owner string, secret []byte) []byte {
	return k.now.Load().ciphers[0].Encrypt(owner, secret)
}

func (k *keyring) decrypt(owner string, encrypted []byte) (secret []byte, err error) {
	for _, s := range k.now.Load().ciphers {
		if secret, err = s.Decrypt(owner, encrypted); err == nil {
			return secret, nil
		}
	}
	return nil, err
}

// update replaces the keys by those that the cluster state holds for this node (see meta.State.Keys). The
// node's identity, own, is needed to unwrap the current key, and may be nil if wrapped is empty.
func (k *keyring) update(own *pki.Identity, wrapped, former []byte) error {
	if now := k.now.Load(); bytes.Equal(now.wrapped, wrapped) && bytes.Equal(now.former, former) {
		return nil
	}
	next := &keys{wrapped: wrapped, former: former, list: []secretKey{k.file}}
	if len(wrapped) > 0 {
		key, err := own.Unwrap(wrapped, keyOwner)
		if err != nil {
			return err
		}
		copy(next.list[0][:], key)
	}
	if len(former) > 0 {
		s, err := meta.NewCipher(next.list[0])
		if err != nil {
			return err
		}
		all, err := s.Decrypt(keyOwner, former)
		if err != nil {
			return err
		}
		for ; len(all) >= len(secretKey{}); all = all[len(secretKey{}):] {
			next.list = append(next.list, secretKey(all))
		}
	}
	return k.set(next)
}

const adviceKey = "restore the file from a backup, or copy it from another node if that node has no credential; " +
	"if you cannot, remove the file and set all CHAP secrets again"

// readKey reads a file that holds a cluster key.
func readKey(fsys vfs.FS, wrapping *credential.Key, name string) (key secretKey, err error) {
	b, err := readFile(fsys, name, maxKeyFile)
	if err != nil {
		return key, err
	}
	if b, err = wrapping.Unwrap(b); err == nil && len(b) != len(key) {
		err = fmt.Errorf("it has %d bytes instead of %d", len(b), len(key))
	}
	if err != nil {
		return key, &change.Error{Kind: change.ErrInvalid, Thing: name, Why: err.Error(), Advice: adviceKey}
	}
	return secretKey(b), nil
}

// loadKey is like readKey, but creates the file with a random key if it does not exist.
func loadKey(env *Env, wrapping *credential.Key, name string) (secretKey, error) {
	key, err := readKey(env.FS, wrapping, name)
	if !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	env.Rand(key[:])
	return key, atomicfile.WriteFS(env.FS, name, wrapping.Wrap(key[:]))
}
