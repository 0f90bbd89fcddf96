package cluster

import (
	"crypto/hmac"
	"crypto/sha256"
)

// DerivedKey returns a secret for one purpose. It is the same on all members and is stored
// nowhere. It changes with the cluster's key, after a server was removed. It does not block.
func (n *Node) DerivedKey(purpose string) [32]byte {
	key := n.seal.key()
	h := hmac.New(sha256.New, key[:])
	h.Write([]byte(purpose))
	return [32]byte(h.Sum(nil))
}
