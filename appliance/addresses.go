package appliance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"petal/appliance/config"
	"petal/appliance/export"
	"petal/cluster/phrase"
	"petal/target"
)

// An address may be unavailable when the node starts: its cable is dead, the switch is still booting, an IPv6 address is tentative,
// or another program uses the port. The node then serves at the addresses that it has, and keeps trying the others.

// addressRetry is the interval between those attempts.
const addressRetry = time.Second

// refuseMistake returns an error if a node that has never run can bind none of its portals, so that it writes nothing. A node with a
// configuration file still waits for an address that the machine lacks, because this may be the machine's first boot.
func refuseMistake(conf *config.Config, portals listeners) error {
	usable := func(s export.Socket) bool {
		return s.Err == nil || conf.Source.File != "" && !errors.Is(s.Err, syscall.EADDRINUSE)
	}
	_, err := os.Stat(filepath.Join(conf.Node.Dir, "meta"))
	if !errors.Is(err, fs.ErrNotExist) || len(portals) == 0 || slices.ContainsFunc(portals, usable) {
		return nil
	}
	return listenProblem("portal[0]", conf.Portals[0].Listen, portals[0].Err)
}

// retryAddresses tries to listen on the addresses that are missing, and records the errors for the status. The exporter
// opens the portals. Only the goroutine that may use a.admin may call retryAddresses.
func (a *appliance) retryAddresses() {
	var errs []error
	if a.peers != nil {
		if err := a.peers.listen(); err != nil {
			errs = append(errs, err)
		}
	}
	for _, p := range a.server.Portals() {
		if p.Err != nil && !a.node.Leased() { // the exporter does not try without a lease, so its error may be out of date
			var l net.Listener
			if l, p.Err = bindTCP(p.Address); p.Err == nil {
				l.Close()
			}
		}
		if p.Err != nil {
			errs = append(errs, listenProblem("portal", p.Address, p.Err))
		}
	}
	errs = append(errs, a.admin.retry()...)
	if before := *a.unbound.Swap(&errs); fmt.Sprint(before) == fmt.Sprint(errs) {
		return
	}
	for _, err := range errs {
		a.log.Warn("the node continues without an address, and keeps trying it", "err", err, "hint", phrase.HintOf(err))
	}
	if len(errs) == 0 {
		a.log.Info("the node has all its addresses")
	}
}

// hasNewAddress reports whether a portal at all addresses has gained one that the cluster has not been told. The loss of
// an address is no reason to tell the cluster, because hosts would forget the path.
func (a *appliance) hasNewAddress() bool {
	return slices.ContainsFunc(export.Announce(a.live.Load().Portals), func(p string) bool { return !slices.Contains(a.announced, p) })
}

// lateListener is the listener for cluster.listen. Accept waits until listen has succeeded. It is safe for concurrent use.
type lateListener struct {
	address string
	settled chan struct{} // closed when l is set, or by Close

	mu     sync.Mutex
	l      net.Listener
	closed bool
}

// newLateListener makes the first attempt to listen.
func newLateListener(address string) *lateListener {
	x := &lateListener{address: address, settled: make(chan struct{})}
	_ = x.listen() // retryAddresses reports the error
	return x
}

func (x *lateListener) listen() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.l != nil || x.closed {
		return nil
	}
	l, err := target.ListenTCP(x.address)
	if err != nil {
		return listenProblem("cluster.listen", x.address, err)
	}
	x.l = l
	close(x.settled)
	return nil
}

func (x *lateListener) listens() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.l != nil
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// gate returns a function that refuses to dial until x listens. A process that lacks the node's address may be a copy of the
// node, which must not vote in its name. A nil argument means plain TCP.
func (x *lateListener) gate(dial dialFunc) dialFunc {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if !x.listens() {
			return nil, errors.New("this node cannot listen on " + x.address + " yet")
		}
		return dial(ctx, network, address)
	}
}

func (x *lateListener) Accept() (net.Conn, error) {
	if <-x.settled; x.l == nil {
		return nil, net.ErrClosed
	}
	return x.l.Accept()
}

func (x *lateListener) Addr() net.Addr {
	at, _ := net.ResolveTCPAddr("tcp", x.address) // the configuration has only numeric addresses
	return at
}

func (x *lateListener) Close() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.l != nil {
		return x.l.Close()
	}
	if !x.closed {
		x.closed = true
		close(x.settled)
	}
	return nil
}
