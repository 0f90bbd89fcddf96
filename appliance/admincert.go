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

// loadCertificate reads the operator's certificate for browsers. It is nil if there is none.
func loadCertificate(at config.Admin) (*tls.Certificate, error) {
	if at.Certificate == "" {
		return nil, nil
	}
	cert, err := readKeyPair(at.Certificate, cmp.Or(at.Key, at.Certificate))
	if err != nil {
		return nil, problem{fmt.Errorf("admin.certificate %s: %w", at.Certificate, err),
			"name a PEM file with the certificate and then its chain, and in admin.key the one with its key, without a password; the user that runs petal has to be able to read both"}
	}
	return &cert, nil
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
		if own := d.certificate.Load(); own != nil && slices.Contains(hello.SupportedProtos, "h2") {
			return own, nil
		}
		return cluster.GetCertificate(hello)
	}
	return c
}
