package appliance

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"os"
	"slices"

	"petal/appliance/config"
)

// ownCertificate is the operator's certificate for browsers, or why it could not be read. Without
// admin.certificate both are nil.
type ownCertificate struct {
	*tls.Certificate
	err error
}

func loadCertificate(at config.Admin) *ownCertificate {
	if at.Certificate == "" {
		return &ownCertificate{}
	}
	cert, err := readKeyPair(at.Certificate, cmp.Or(at.Key, at.Certificate))
	if err != nil {
		return &ownCertificate{err: problem{fmt.Errorf("admin.certificate %s: %w", at.Certificate, err),
			"name a PEM file with the certificate and then its chain, and in admin.key the one with its key, without a password; the user that runs petal has to be able to read both"}}
	}
	return &ownCertificate{Certificate: &cert}
}

// certificateProblems says if the node has started without the certificate.
func certificateProblems(c *ownCertificate) []string {
	if c.err == nil {
		return nil
	}
	return []string{fmt.Sprintf("browsers get the cluster's certificate, since that of petal.toml can't be read: %v; mend that, and `systemctl reload petal`", c.err)}
}

// readKeyPair is like tls.LoadX509KeyPair, but also takes files that an editor has begun with a
// byte order mark.
func readKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	var texts [2][]byte
	for i, file := range []string{certFile, keyFile} {
		text, err := os.ReadFile(file)
		if err != nil {
			return tls.Certificate{}, err
		}
		texts[i] = bytes.ReplaceAll(text, []byte("\ufeff"), nil)
	}
	return tls.X509KeyPair(texts[0], texts[1])
}

// withCertificate returns a configuration that shows the operator's certificate, if there is one,
// to browsers, and the cluster's to all others. Petal's own clients trust nothing but the cluster's
// authority, whatever release they are of. They are told apart by not offering HTTP/2.
func (d *adminListeners) withCertificate(cluster *tls.Config) *tls.Config {
	c := cluster.Clone()
	c.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if own := d.certificate.Load(); own.Certificate != nil && slices.Contains(hello.SupportedProtos, "h2") {
			return own.Certificate, nil
		}
		return cluster.GetCertificate(hello)
	}
	return c
}
