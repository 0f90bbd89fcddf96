package appliance

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"petal/appliance/config"
)

// TestFewConnections checks that connections beyond the limit are closed, and that a closed one makes room.
func TestFewConnections(t *testing.T) {
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &limitedListener{Listener: raw, free: make(chan struct{}, 2)}
	accepted := make(chan net.Conn, 8)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				close(accepted)
				return
			}
			accepted <- c
		}
	}()
	dial := func() net.Conn {
		t.Helper()
		c, err := net.Dial("tcp", raw.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	dial()
	dial()
	first, second := <-accepted, <-accepted
	third := dial()
	third.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := third.Read(make([]byte, 1)); err == nil || len(accepted) > 0 {
		t.Errorf("a third connection is kept: %v", err)
	}
	first.Close()
	first.Close() // counts once
	dial()
	fourth := <-accepted
	fourth.Close()
	second.Close()
	if len(l.free) != 0 {
		t.Errorf("%d connections count and none is open", len(l.free))
	}
	raw.Close()
	if _, open := <-accepted; open {
		t.Error("accepts after it was closed")
	}
}

// TestMetricsListenerReopens checks that a reload reopens a metrics listener that an earlier failure left
// closed.
func TestMetricsListenerReopens(t *testing.T) {
	var d adminListeners
	at := config.Admin{Socket: filepath.Join(t.TempDir(), "admin.sock"), Metrics: "127.0.0.1:0"}
	if err := d.open(at); err != nil {
		t.Fatal(err)
	}
	defer d.close()
	d.serve(adminHandlers{metrics: http.NotFoundHandler(), tls: &tls.Config{}}, slog.New(slog.DiscardHandler))
	d.metrics.close()
	if err := d.move(at); err != nil {
		t.Fatal(err)
	}
	if d.metrics.l == nil {
		t.Fatal("the listener is closed")
	}
	c, err := net.Dial("tcp", d.metrics.l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// TestListenersSwapAddresses checks that listeners can swap addresses, and that a failed move changes
// neither.
func TestListenersSwapAddresses(t *testing.T) {
	one, two := freeAddress(t), freeAddress(t)
	at := config.Admin{Socket: filepath.Join(t.TempDir(), "admin.sock"), Metrics: one, Listen: two}
	var d adminListeners
	if err := d.open(at); err != nil {
		t.Fatal(err)
	}
	defer d.close()
	d.serve(adminHandlers{metrics: http.NotFoundHandler(), tls: &tls.Config{}}, slog.New(slog.DiscardHandler))
	at.Metrics, at.Listen = two, one
	if err := d.move(at); err != nil {
		t.Fatal(err)
	}
	if err := d.move(config.Admin{Socket: at.Socket, Metrics: one, Listen: one}); err == nil {
		t.Error("two listeners share an address")
	}
	if d.metrics.l.Addr().String() != two || d.remote.l.Addr().String() != one {
		t.Errorf("the metrics are at %v, the API at %v", d.metrics.l.Addr(), d.remote.l.Addr())
	}
}

// freeAddress returns an unused loopback address. It avoids 127.0.0.1, whose ports outgoing connections use.
func freeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.77.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}
