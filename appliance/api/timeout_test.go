package api

import (
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// serveSocket serves handler on a Unix socket, and returns a client with a very short timeout.
func serveSocket(t *testing.T, handler http.HandlerFunc) *Client {
	path := filepath.Join(t.TempDir(), "admin.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	c := NewClient(path)
	c.timeout = time.Millisecond
	return c
}

// TestSilentNode checks that a read-only request times out if the node does not respond.
func TestSilentNode(t *testing.T) {
	c := serveSocket(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	_, err := c.Status(t.Context())
	if e, ok := err.(*Error); !ok || e.Kind != Unreachable || e.Advice == "" || !strings.Contains(e.Message, "has not answered for 1ms") {
		t.Errorf("%#v", err)
	}
}

// TestChangesAreWaitedFor checks that the timeout does not apply to changes. If the client gave
// up, the caller would not know whether the change took effect.
func TestChangesAreWaitedFor(t *testing.T) {
	started, finish := make(chan struct{}), make(chan struct{})
	c := serveSocket(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			<-r.Context().Done()
			return
		}
		close(started)
		<-finish
		io.WriteString(w, "{}")
	})
	done := make(chan error, 1)
	go func() {
		_, err := c.CreateDisk(t.Context(), NewDisk{Name: "data", Size: 1 << 20})
		done <- err
	}()
	select {
	case <-started:
	case err := <-done:
		t.Fatalf("the change ended before it reached the node: %v", err)
	}
	_, err := c.Status(t.Context()) // takes the whole timeout
	if e, ok := errors.AsType[*Error](err); !ok || e.Kind != Unreachable {
		t.Errorf("read-only request to a silent node: %#v", err)
	}
	close(finish)
	if err := <-done; err != nil {
		t.Errorf("change that took longer than the timeout: %v", err)
	}
}
