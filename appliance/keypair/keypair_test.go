package keypair

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/config"
	"petal/cluster/phrase"
)

// issued is a certificate with its key.
type issued struct {
	*x509.Certificate
	key    *ecdsa.PrivateKey
	keyDER []byte
}

// issue returns a certificate that is valid for the ten years before until. Without a parent it signs itself.
func issue(t testing.TB, name string, parent *issued, until time.Time) *issued {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &issued{key: key, Certificate: &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name},
		NotBefore: until.AddDate(-10, 0, 0), NotAfter: until, IsCA: true, BasicConstraintsValid: true}}
	if parent == nil {
		parent = c
	}
	der, err := x509.CreateCertificate(rand.Reader, c.Certificate, parent.Certificate, key.Public(), parent.key)
	if err == nil {
		c.Certificate, err = x509.ParseCertificate(der)
	}
	if err == nil {
		c.keyDER, err = x509.MarshalPKCS8PrivateKey(key)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func inPEM(label string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}))
}

func (c *issued) pem() string    { return inPEM("CERTIFICATE", c.Raw) }
func (c *issued) keyPEM() string { return inPEM("PRIVATE KEY", c.keyDER) }

func inUTF16(ascii string) string {
	return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00"
}

// TestCertificateFiles checks that config check accepts the files that the node can use, and
// names the cause for all others.
func TestCertificateFiles(t *testing.T) {
	later := time.Now().AddDate(1, 0, 0)
	root := issue(t, "root", nil, later)
	middle := issue(t, "middle", root, later)
	leaf, expired := issue(t, "leaf", middle, later), issue(t, "leaf", middle, later.AddDate(-2, 0, 0))
	early := issue(t, "leaf", middle, later.AddDate(20, 0, 0))
	chain, key := leaf.pem()+middle.pem()+root.pem(), leaf.keyPEM()
	for name, x := range map[string]struct{ certificate, key, refusal string }{
		"in order":       {chain, key, ""},
		"reversed":       {root.pem() + middle.pem() + leaf.pem(), key, ""},
		"one file":       {"Bag Attributes\n" + key + middle.pem() + chain, "", ""},
		"DER":            {string(slices.Concat(middle.Raw, leaf.Raw, root.Raw)), string(leaf.keyDER), ""},
		"UTF-16":         {inUTF16(strings.ReplaceAll(chain, "\n", "\r\n")), inUTF16(key), ""},
		"joined":         {strings.ReplaceAll(chain, "-\n-", "-\ufeff-"), key, ""},
		"indented":       {strings.ReplaceAll(chain, "\n", " \n   "), key, ""},
		"locked copy":    {inPEM("ENCRYPTED PRIVATE KEY", []byte{1}) + chain, key, ""}, // as `openssl pkcs12` writes it
		"other blocks":   {chain + inPEM("X509 CRL", []byte{1}), inPEM("PUBLIC KEY", []byte{1}) + key, ""},
		"damaged chain":  {chain + inPEM("CERTIFICATE", []byte{1}), key, "neither a certificate"},
		"missing":        {"", "", "no such file"},
		"cut off":        {chain[:len(chain)-40], key, "truncated"},
		"without key":    {chain, "", "key is missing"},
		"another key":    {chain, expired.keyPEM(), "does not belong"},
		"request":        {inPEM("CERTIFICATE REQUEST", []byte{1}), key, "signing request"},
		"password":       {chain, inPEM("ENCRYPTED PRIVATE KEY", []byte{1}), "openssl pkey"},
		"PKCS #7":        {inPEM("PKCS7", []byte("\x30\x0b\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02")), key, "openssl pkcs7"},
		"PKCS #12":       {"\x30\x05\x02\x01\x03\x30\x00", "", "openssl pkcs12"},
		"something else": {"hello!", key, "neither a certificate"},
		"expired":        {expired.pem(), expired.keyPEM(), "expired at"},
		"not yet valid":  {early.pem(), early.keyPEM(), "not valid before"},
	} {
		dir := t.TempDir()
		text := fmt.Sprintf("[node]\ndir = %q\n[[brick]]\npath = %q\njournal = \"256MiB\"\n[admin]\nlisten = \"127.0.0.1:3261\"\n", dir, dir+"/b")
		for setting, contents := range map[string]string{"certificate": x.certificate, "key": x.key} {
			file := filepath.Join(dir, setting)
			if contents != "" || setting == "certificate" {
				text += fmt.Sprintf("%s = %q\n", setting, file)
			}
			if contents != "" {
				if err := os.WriteFile(file, []byte(contents), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		conf, err := config.Parse("petal.toml", text)
		if err != nil {
			t.Fatal(err)
		}
		own := Load(conf.Admin)
		err = own.Check(time.Now())
		if x.refusal == "" {
			if err != nil || !slices.EqualFunc(own.Certificate.Certificate, [][]byte{leaf.Raw, middle.Raw, root.Raw}, bytes.Equal) {
				t.Errorf("%s: the chain is refused or out of order: %v", name, err)
			}
			continue
		}
		if got := fmt.Sprint(err, phrase.HintOf(err)); !strings.Contains(got, x.refusal) {
			t.Errorf("%s: %s; want %q", name, got, x.refusal)
		}
	}
}

func FuzzKeyPair(f *testing.F) {
	c := issue(f, "self", nil, time.Now())
	f.Add([]byte(c.pem() + c.keyPEM()))
	f.Add(c.Raw)
	f.Fuzz(func(t *testing.T, data []byte) {
		var p keyPair
		err := p.add("file", data)
		if err == nil {
			_, err = p.assemble()
		}
		if err != nil && phrase.HintOf(err) == "" {
			t.Errorf("no hint: %v", err)
		}
	})
}
