package appliance

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"petal/appliance/config"
	"petal/target"
)

// listeners holds the sockets of the portals, in the order of the portals.
type listeners []net.Listener

func (ls listeners) close() {
	for _, l := range ls {
		l.Close()
	}
}

// bindPortals opens all portals or none. No connection is accepted yet. The kernel lets early
// initiators wait.
func bindPortals(portals []config.Portal) (ls listeners, err error) {
	for i, p := range portals {
		l, err := target.ListenTCP(p.Listen)
		if err != nil {
			ls.close()
			return nil, listenProblem(fmt.Sprintf("portal[%d]", i), p.Listen, err)
		}
		ls = append(ls, l)
	}
	return ls, nil
}

func listenProblem(key, address string, err error) error {
	host, port, _ := net.SplitHostPort(address)
	advice := "choose another address"
	var errno syscall.Errno
	if errors.As(err, &errno) {
		switch errno {
		case syscall.EADDRINUSE:
			advice = fmt.Sprintf("another process listens there (`ss -ltnp sport = :%s` shows it); stop it or choose another port", port)
		case syscall.EADDRNOTAVAIL:
			advice = fmt.Sprintf("this machine has no address %s (`ip addr` shows those it has)", host)
		case syscall.EACCES:
			advice = "ports below 1024 need root or CAP_NET_BIND_SERVICE"
		}
		err = errno
	}
	return config.WithHint(fmt.Errorf("%s: cannot listen on %s: %w", key, address, err), advice)
}
