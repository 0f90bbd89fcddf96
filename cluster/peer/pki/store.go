package pki

import (
	"crypto/ecdsa"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"

	"petal/cluster/atomicfile"
	"petal/cluster/credential"
)

const fileAuthority = "ca.pem"

// KeyFile names the file that holds the node's certificate and its private key.
const KeyFile = "node.pem"

// Store durably writes the identity to a directory, which it creates if necessary. After a crash during Store,
// the directory may still hold the node's previous certificate and key, with either the previous or the new
// authority. KeyFile is wrapped with the given key, unless that is nil.
func (id *Identity) Store(dir string, wrapping *credential.Key) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	current := id.current.Load()
	key, err := keyPEM(current.PrivateKey.(*ecdsa.PrivateKey)) // Identity.use stores only this type
	if err != nil {
		return err
	}
	// A crash between the two writes may leave a certificate signed by the previous authority. Load accepts
	// that, because a node that has the cluster state can issue itself a new certificate.
	if err := atomicfile.Write(filepath.Join(dir, fileAuthority), id.AuthorityPEM(), atomicfile.Exactly(0o644)); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, KeyFile), wrapping.Wrap(append(certPEM(current.Leaf), key...)), atomicfile.Exactly(0o600))
}

// Load reads what Store wrote. The error is fs.ErrNotExist if nothing was stored.
func Load(dir string, wrapping *credential.Key) (*Identity, error) {
	node, err := os.ReadFile(filepath.Join(dir, KeyFile))
	if err != nil {
		return nil, err
	}
	if node, err = wrapping.Unwrap(node); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, KeyFile), err)
	}
	authority, err := os.ReadFile(filepath.Join(dir, fileAuthority))
	if err != nil {
		return nil, err
	}
	cert, rest := pem.Decode(node)
	if cert == nil {
		return nil, fmt.Errorf("pki: %s: no certificate", filepath.Join(dir, KeyFile))
	}
	key, err := parseKey(rest)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, KeyFile), err)
	}
	if ca, err := parseCert(authority); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, fileAuthority), err)
	} else if err := ca.CheckSignatureFrom(ca); err != nil { // the certificate is self-signed, so this check detects a damaged file
		return nil, fmt.Errorf("%s: invalid signature: %w", filepath.Join(dir, fileAuthority), err)
	}
	id, err := NewIdentity(Key{key}, pem.EncodeToMemory(cert), authority)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, KeyFile), err)
	}
	return id, nil
}
