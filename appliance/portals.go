package appliance

import (
	"cmp"
	"errors"
	"net"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"petal/appliance/config"
	"petal/appliance/export"
)

// listeners holds the sockets of the portals, in the order of the portals.
type listeners []export.Socket

func (ls listeners) close() {
	for _, s := range ls {
		if s.Err == nil {
			s.Listener.Close()
		}
	}
}

// bindPortals binds the addresses of the portals. The sockets do not listen, so hosts are refused until the
// node has a lease and the target opens its own sockets. Connections in the queue of a listening socket would be reset
// before that, and open-iscsi before version 2.1.9 may never log in again after such a reset.
func bindPortals(portals []config.Portal) (ls listeners) {
	for _, p := range portals {
		l, err := bindTCP(p.Listen)
		ls = append(ls, export.Socket{Listener: l, Err: err})
	}
	return ls
}

// bindTCP is like target.ListenTCP, but omits listen(2). Only the methods Addr and Close of the result work.
func bindTCP(address string) (net.Listener, error) {
	at, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, err
	}
	if ip := at.IP.To4(); ip != nil {
		return bindSocket(unix.AF_INET, &unix.SockaddrInet4{Port: at.Port, Addr: [4]byte(ip)})
	}
	zone, _ := strconv.Atoi(at.Zone)
	if device, err := net.InterfaceByName(at.Zone); err == nil {
		zone = device.Index
	}
	local := &unix.SockaddrInet6{Port: at.Port, ZoneId: uint32(zone)}
	copy(local.Addr[:], at.IP)
	l, err := bindSocket(unix.AF_INET6, local)
	if errors.Is(err, unix.EAFNOSUPPORT) && local.Addr == [16]byte{} { // all addresses of a machine without IPv6
		return bindSocket(unix.AF_INET, &unix.SockaddrInet4{Port: at.Port})
	}
	return l, err
}

// bindSocket binds a TCP socket. The unspecified IPv6 address includes all IPv4 addresses.
func bindSocket(family int, at unix.Sockaddr) (net.Listener, error) {
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), "portal")
	defer f.Close() // the listener has a copy of the descriptor
	if family == unix.AF_INET6 {
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 0)
	}
	// SO_REUSEADDR lets bind ignore the connections of an earlier process. If it stayed on, another program could listen at the address.
	reuse := func(on int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, on) }
	if err := cmp.Or(err, reuse(1), unix.Bind(fd, at), reuse(0)); err != nil {
		return nil, err
	}
	return net.FileListener(f)
}
