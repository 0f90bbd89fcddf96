package cli

import (
	"bytes"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
)

// answering starts a fake node that returns fixed responses by method and path, and returns its admin socket.
func answering(t *testing.T, answers map[string]string) (socket string) {
	t.Helper()
	socket = filepath.Join(t.TempDir(), "admin.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	for pattern, text := range answers {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(text)) })
	}
	server := &http.Server{Handler: mux}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return socket
}

// TestNodeOfVersion01 checks that the commands work with a node that runs petal 0.1, which has no /logins and no
// wwid.
func TestNodeOfVersion01(t *testing.T) {
	socket := answering(t, map[string]string{
		"GET /v1/targets/iqn.2026-11.petal:x":     `{"name":"iqn.2026-11.petal:x"}`,
		"PUT /v1/targets/iqn.2026-11.petal:x/acl": `{"name":"iqn.2026-11.petal:x","initiators":["iqn.2026-11.host:a"]}`,
		"GET /v1/disks/x":                         `{"name":"x"}`,
	})
	for _, c := range []struct{ line, want, not string }{
		{"target acl iqn.2026-11.petal:x --add iqn.2026-11.host:a", "iqn.2026-11.host:a", "all"},
		{"disk show x", "name", "wwn-0x"},
	} {
		var out, stderr bytes.Buffer
		args := append([]string{"petal", "--admin", socket}, strings.Fields(c.line)...)
		if status := Run(args, strings.NewReader(""), &out, &stderr); status != 0 ||
			!strings.Contains(out.String(), c.want) || strings.Contains(out.String(), c.not) {
			t.Errorf("%s: exit status %d\n%s%s", c.line, status, &out, &stderr)
		}
	}
}

// TestNewCommandsAtAnOldNode checks that a command that the node's release does not support is
// refused with one clear sentence.
func TestNewCommandsAtAnOldNode(t *testing.T) {
	socket := answering(t, map[string]string{
		"GET /v1/status": `{"node":"n1","cluster":{"release":2}}`,
		"GET /v1/nodes":  `[{"id":1,"name":"n1","self":true,"release":2}]`,
	})
	for _, line := range []string{"node drain n1", "node maintenance n1 on", "cluster rebalance off", "brick list", "brick drain n1 0",
		"brick remove n1 0", "brick add /b", "snapshot list", "snapshot create data", "scrub status", "disk seal data"} {
		var out, stderr bytes.Buffer
		args := append([]string{"petal", "--admin", socket}, strings.Fields(line)...)
		if status := Run(args, strings.NewReader(""), &out, &stderr); status == 0 || !strings.Contains(stderr.String(), "this node runs an older version") {
			t.Errorf("%s: exit status %d\n%s%s", line, status, &out, &stderr)
		}
	}
}

// TestHalfUpgraded checks that the status mentions an incomplete upgrade but is still healthy,
// because operators wait for a healthy status after each node.
func TestHalfUpgraded(t *testing.T) {
	socket := answering(t, map[string]string{
		"GET /v1/status": `{"node":"n1","cluster":{"release":2}}`,
		"GET /v1/disks":  `[]`,
		"GET /v1/nodes": `[{"id":1,"name":"n1","self":true,"release":3,"bricks":[]},
			{"id":2,"name":"n2","release":2,"bricks":[]},{"id":3,"name":"n3","release":2,"bricks":[]}]`,
	})
	for line, want := range map[string]string{
		"cluster status":        "1 of 3 nodes run petal 0.2; upgrade the others: n2 n3",
		"cluster status --json": `"left": [`,
		"node list":             "RELEASE",
	} {
		var out, stderr bytes.Buffer
		args := append([]string{"petal", "--admin", socket}, strings.Fields(line)...)
		if status := Run(args, strings.NewReader(""), &out, &stderr); status != 0 || !strings.Contains(out.String(), want) {
			t.Errorf("%s: exit status %d, want %q\n%s%s", line, status, want, &out, &stderr)
		}
	}
	var out, stderr bytes.Buffer
	if Run([]string{"petal", "--admin", socket, "brick", "add", "/b"}, strings.NewReader(""), &out, &stderr) == 0 ||
		!strings.Contains(stderr.String(), "upgrade the others: n2 n3") {
		t.Errorf("a further brick:\n%s%s", &out, &stderr)
	}
}
