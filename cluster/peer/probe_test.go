package peer

import (
	"context"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"petal/tools/testenv"
)

var packetLength = unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_LEN}

// dropping returns a function that makes a socket drop each packet for which the value that load reads exceeds limit.
func dropping(t *testing.T, load unix.SockFilter, limit uint32) func(_, _ string, c syscall.RawConn) error {
	program := []unix.SockFilter{load, {Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: limit, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 20}, {Code: unix.BPF_RET | unix.BPF_K}}
	return func(_, _ string, c syscall.RawConn) (err error) {
		c.Control(func(fd uintptr) {
			err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 4, Filter: &program[0]})
		})
		if err == unix.EPERM {
			testenv.Lacks(t, "on this kernel, a filter on a TCP socket needs root")
		}
		return err
	}
}

// probeThrough probes a listener that drops packets.
func probeThrough(t *testing.T, load unix.SockFilter, limit uint32, timeout time.Duration) Path {
	config := net.ListenConfig{Control: dropping(t, load, limit)}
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
	t.Run("sound", func(t *testing.T) {
		t.Parallel()
		if p := probeThrough(t, packetLength, 1<<20, time.Minute); p.Blocked || p.Sent == 0 || p.Lost > 2 || p.Packet != probeLargest || p.Bytes < probeBurst {
			t.Errorf("got %+v, want no loss", p)
		}
	})
	t.Run("small MTU", func(t *testing.T) {
		t.Parallel()
		if p := probeThrough(t, packetLength, 1500, 2*time.Second); !p.Blocked {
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

// TestProbeOfTheWayBack checks that a probe notices when large packets are dropped only on their way to the prober.
func TestProbeOfTheWayBack(t *testing.T) {
	testenv.SlowRace(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			serveProbe(conn)
		}
	}()
	dialer := net.Dialer{Control: dropping(t, packetLength, 1500)}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	conn, err := dialer.DialContext(ctx, "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	// A machine that is too slow to send all packets in time gets no result.
	if p, err := probe(ctx, conn); err != nil || !p.Blocked && p.Bytes >= probeBurst {
		t.Errorf("got %+v and %v, want it blocked", p, err)
	}
}
