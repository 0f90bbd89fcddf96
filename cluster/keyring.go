package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"petal/cluster/meta"
	"petal/cluster/peer/pki"
	"petal/journal/vfs"
)

// keyOwner is whose secret the former keys are, sealed in the agreed state, and what
// the present one is wrapped for: see package meta, trust.go.
const keyOwner = "keys"

type secretKey = [32]byte

// keyring opens the secrets in the agreed state. The first key seals what is new; with
// the others was sealed what is there from before the key was replaced.
type keyring struct {
	file secretKey // what the node has got when it joined, or made
	now  atomic.Pointer[keys]
}

type keys struct {
	wrapped, former []byte // that they come from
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

// key is the present one.
func (k *keyring) key() secretKey { return k.now.Load().list[0] }

// encrypt and Open are meta.Sealer's.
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

// update takes the keys that a state has for this server.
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

const adviceKey = "copy it from another node, since all have the same, or restore it from a backup; else remove it, and set all CHAP secrets anew"

// loadKey reads the key that secrets are sealed with, or makes one.
func loadKey(fsys vfs.FS, random func([]byte)) (key [32]byte, err error) {
	b, err := readFile(fsys, keyFile, 1<<10)
	if err == nil {
		if len(b) != len(key) {
			return key, &meta.Error{Kind: meta.ErrInvalid, Thing: keyFile, Why: fmt.Sprintf("%d bytes where a key has %d", len(b), len(key)), Advice: adviceKey}
		}
		copy(key[:], b)
		return key, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	random(key[:])
	return key, writeFile(fsys, keyFile, key[:])
}
