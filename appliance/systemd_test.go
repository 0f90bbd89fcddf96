package appliance

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"testing"
	"time"
)

// TestLongStart checks that the node asks the service manager for more time until its start is complete.
func TestLongStart(t *testing.T) {
	address := net.UnixAddr{Name: filepath.Join(t.TempDir(), "notify"), Net: "unixgram"}
	manager, err := net.ListenUnixgram("unixgram", &address)
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	t.Setenv("NOTIFY_SOCKET", address.Name)
	heard := func() string {
		buf := make([]byte, 256)
		n, err := manager.Read(buf)
		if err != nil {
			t.Fatal(err)
		}
		return string(buf[:n])
	}
	over, ended := make(chan struct{}), make(chan error)
	go func() { ended <- awaitStart(t.Context(), over, time.Millisecond) }()
	const wait = "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=opening the bricks"
	for range 2 {
		if got := heard(); got != wait {
			t.Errorf("heard %q", got)
		}
	}
	close(over)
	last := wait
	for last == wait {
		last = heard()
	}
	if err := <-ended; err != nil || last != "STATUS=" {
		t.Errorf("in the end %q, and %v", last, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := awaitStart(ctx, nil, time.Hour); !errors.Is(err, context.Canceled) {
		t.Errorf("stopped: %v", err)
	}
}
