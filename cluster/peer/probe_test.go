package peer

import (
	"context"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// probeThrough probes a listener whose socket drops each packet for which the value that load reads exceeds limit.
func probeThrough(t *testing.T, load unix.SockFilter, limit uint32, timeout time.Duration) Path {
	program := []unix.SockFilter{load, {Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: limit, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 20}, {Code: unix.BPF_RET | unix.BPF_K}}
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		c.Control(func(fd uintptr) {
			err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 4, Filter: &program[0]})
		})
		return err
	}}
	config.SetMultipathTCP(false) // such sockets take no filter
	l, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			defer context.AfterFunc(t.Context(), func() { conn.Close() })()
			serveProbe(conn)
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	p, err := Probe(ctx, l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// TestProbe checks that a probe distinguishes a sound network from one that loses packets, and from one that drops all
// large packets.
func TestProbe(t *testing.T) {
	random := unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 1<<32 - 0x1000 + 56} // SKF_AD_OFF + SKF_AD_RANDOM
	length := unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_LEN}
	t.Run("sound", func(t *testing.T) {
		t.Parallel()
		if p := probeThrough(t, length, 1<<20, time.Minute); p.Blocked || p.Sent == 0 || p.Lost > 2 || p.Packet != probeLargest {
			t.Errorf("got %+v, want no loss", p)
		}
	})
	t.Run("small MTU", func(t *testing.T) {
		t.Parallel()
		if p := probeThrough(t, length, 1500, 2*time.Second); !p.Blocked {
			t.Errorf("got %+v, want it blocked", p)
		}
	})
	t.Run("lossy", func(t *testing.T) {
		t.Parallel()
		if p := probeThrough(t, random, 1<<32/100*85, time.Minute); p.Blocked || p.Lost == 0 {
			t.Errorf("got %+v, want lost packets", p)
		}
	})
}
