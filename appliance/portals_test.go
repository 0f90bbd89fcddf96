package appliance

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"petal/target"
)

// TestBindTCP checks that bindTCP has the addresses and the errors of target.ListenTCP, and that its socket does not listen.
func TestBindTCP(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "::1", "::ffff:127.0.0.1", "192.0.2.77", "fe80::77%lo", "fe80::77%1"} {
		l, want := target.ListenTCP(net.JoinHostPort(host, "0"))
		if errno, failed := errors.AsType[syscall.Errno](want); failed {
			if _, err := bindTCP(net.JoinHostPort(host, "0")); !errors.Is(err, errno) {
				t.Errorf("%s: got %v, want %v", host, err, errno)
			}
			continue
		} else if want != nil {
			t.Fatal(want)
		}
		defer l.Close()
		ip, port, _ := net.SplitHostPort(l.Addr().String())
		for _, other := range []string{host, "", "::"} {
			if _, err := bindTCP(net.JoinHostPort(other, port)); !errors.Is(err, syscall.EADDRINUSE) {
				t.Errorf("%q beside a listener at %v: %v", other, l.Addr(), err)
			}
		}
		bound, err := bindTCP(net.JoinHostPort(host, "0"))
		if err != nil {
			t.Fatal(err)
		}
		defer bound.Close()
		if got := bound.Addr().(*net.TCPAddr); got.IP.String() != ip || got.Port == 0 {
			t.Errorf("%s is bound at %v, want %s", host, got, ip)
		}
		if _, err := target.ListenTCP(bound.Addr().String()); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("listening at the bound address %v: %v", bound.Addr(), err)
		}
		if !net.ParseIP(ip).IsLoopback() { // the machine allows binding to foreign addresses
			continue
		}
		if _, err := net.Dial("tcp", bound.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("connecting to %v: %v", bound.Addr(), err)
		}
	}
}
