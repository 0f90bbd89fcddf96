package login

import (
	"crypto/sha256"
	"fmt"
)

// proof returns a hash that is equal for equal users and secrets, and zero if c is nil.
func (c *CHAP) proof() (hash [32]byte) {
	if c == nil {
		return hash
	}
	return sha256.Sum256(fmt.Appendf(nil, "%q %q", c.User, c.Secret))
}
