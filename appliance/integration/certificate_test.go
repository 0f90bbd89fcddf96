package integration

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestOwnCertificate checks that browsers get the administrator's certificate, that petal's clients still get
// the cluster's, and that an unusable certificate file does not stop the node.
func TestOwnCertificate(t *testing.T) {
	testenv.Long(t)
	n, ctx := startNode(t, ""), context.Background()
	address, file := fmt.Sprintf("127.0.0.1:%d", freePort(t)), filepath.Join(n.dir, "dashboard.pem")
	lender := httptest.NewUnstartedServer(nil) // has a certificate for 127.0.0.1, and a client that trusts it
	lender.EnableHTTP2 = true
	lender.StartTLS()
	defer lender.Close()
	key, err := x509.MarshalPKCS8PrivateKey(lender.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	whole := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE",
		Bytes: lender.Certificate().Raw})) + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
	n.edit(t, "", fmt.Sprintf("listen = %q\ncertificate = %q\n", address, file))
	for i, text := range []string{"\ufeff" + strings.ReplaceAll(whole, "\n", "\r\n"), whole[:len(whole)/2]} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := n.client().Reload(ctx); i == 0 && err != nil || i == 1 && !strings.Contains(fmt.Sprint(err), file) {
			t.Fatalf("file %d: %v", i, err)
		}
		lender.Client().CloseIdleConnections()
		answer, err := lender.Client().Get("https://" + address + "/ui/login")
		if err != nil || answer.StatusCode != http.StatusOK {
			t.Fatalf("file %d: %v, %v", i, answer, err)
		}
		answer.Body.Close()
	}
	n.stop()
	n.start(t)
	if problems := fmt.Sprint(n.status(t).Problems); !strings.Contains(problems, file) {
		t.Errorf("after a start with half a file: %s", problems)
	}
	access, err := n.client().CreateAccess(ctx, api.NewAccess{Name: "ci", Role: api.Viewer})
	if err != nil {
		t.Fatal(err)
	}
	c, _ := api.NewRemoteClient(address, access.Token)
	if _, err := c.Status(ctx); err != nil {
		t.Error(err)
	}
}
