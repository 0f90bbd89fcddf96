package keypair

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"time"

	"petal/appliance/config"
)

// Certificate is the operator's certificate for browsers, or why it could not be read. Without
// admin.certificate both are nil.
type Certificate struct {
	*tls.Certificate
	err error
}

func Load(at config.Admin) *Certificate {
	if at.Certificate == "" {
		return &Certificate{}
	}
	cert, err := readKeyPair(at.Certificate, cmp.Or(at.Key, at.Certificate))
	return &Certificate{cert, err}
}

// Check returns why the certificate could not be read or is not valid at a time, or nil.
func (c *Certificate) Check(now time.Time) error {
	switch {
	case c.Certificate == nil:
		return c.err
	case now.After(c.Leaf.NotAfter):
		return config.WithHint(fmt.Errorf("the certificate expired at %s", c.Leaf.NotAfter.Format(time.RFC3339)),
			"renew it, or correct the clock of this machine")
	case now.Before(c.Leaf.NotBefore):
		return config.WithHint(fmt.Errorf("the certificate is not valid before %s", c.Leaf.NotBefore.Format(time.RFC3339)),
			"wait until then, or correct the clock of this machine")
	}
	return nil
}

// Equal reports whether both hold the same certificate.
func (c *Certificate) Equal(other *Certificate) bool {
	return c.Certificate != nil && other.Certificate != nil && c.Leaf.Equal(other.Leaf)
}
