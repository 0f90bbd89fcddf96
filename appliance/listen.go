package appliance

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petal/appliance/api/server"
	"petal/appliance/config"
	"petal/appliance/keypair"
	"petal/target"
)

func listenProblem(key, address string, err error) error {
	host, port, _ := net.SplitHostPort(address)
	advice := "choose another address"
	var errno syscall.Errno
	if errors.As(err, &errno) {
		switch errno {
		case syscall.EADDRINUSE:
			advice = fmt.Sprintf("another process listens there (`ss -ltnp sport = :%s` shows it); stop it or choose another port", port)
		case syscall.EADDRNOTAVAIL, syscall.ENODEV:
			advice = fmt.Sprintf("this machine has no address %s (`ip addr` lists its addresses); check its cable and its network settings", host)
		case syscall.EACCES:
			advice = "ports below 1024 need root or CAP_NET_BIND_SERVICE"
		}
		err = errno
	}
	return config.WithHint(fmt.Errorf("%s: cannot listen on %s: %w", key, address, err), advice)
}

// adminListeners holds the admin socket and the TCP listeners for metrics and for the API and dashboard. Only
// one goroutine at a time may use it.
type adminListeners struct {
	socketAt string
	socket   net.Listener
	admin    *http.Server
	metrics  tcpListener
	remote   tcpListener
	log      *slog.Logger

	certificate atomic.Pointer[keypair.Certificate]
}

// tcpListener is a listener that other machines can reach.
type tcpListener struct {
	key       string // the key of petal.toml that sets it
	at        string // the address; empty if the listener should be closed
	l         net.Listener
	server    *http.Server
	newServer func(net.Listener) (*http.Server, net.Listener) // nil until adminListeners.serve
}

// open opens the listeners. They answer no requests until serve is called. Only the socket is required; see retry.
func (d *adminListeners) open(at config.Admin) error {
	d.metrics.key, d.remote.key = "admin.metrics", "admin.listen"
	d.certificate.Store(keypair.Load(at)) // a bad certificate must not keep the node from serving disks
	if err := d.openSocket(at.Socket); err != nil {
		return err
	}
	d.metrics.at, d.remote.at = at.Metrics, at.Listen
	d.retry()
	return nil
}

// retry opens the TCP listeners that should be open and are not. It returns the errors of those that are still closed.
func (d *adminListeners) retry() (errs []error) {
	for _, l := range []*tcpListener{&d.metrics, &d.remote} {
		if err := l.open(l.at); err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

func (d *adminListeners) openSocket(path string) error {
	const advice = "run the command as root, which creates the directory and then switches to the node's user; or change admin.socket"
	if dir := filepath.Dir(path); os.MkdirAll(dir, 0o700) != nil {
		return config.WithHint(fmt.Errorf("directory %s: %w", dir, os.MkdirAll(dir, 0o700)), advice)
	}
	l, err := server.Listen(path)
	if errors.Is(err, fs.ErrPermission) {
		return config.WithHint(err, advice)
	}
	if err == nil {
		d.socket, d.socketAt = l, path
	}
	return err
}

type adminHandlers struct {
	admin, metrics, remote http.Handler
	tls                    *tls.Config // TLS configuration for the remote handler
}

func (d *adminListeners) serve(b adminHandlers, log *slog.Logger) {
	d.log = log
	warn := slog.NewLogLogger(log.Handler(), slog.LevelWarn)
	d.admin = &http.Server{Handler: b.admin, ConnContext: server.ConnContext, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: scrapeLimit, ErrorLog: warn}
	go d.admin.Serve(d.socket)
	// Anyone who reaches the address may read the metrics. The number of connections is therefore limited, so
	// that clients cannot use up the node's file descriptors.
	d.metrics.newServer = func(l net.Listener) (*http.Server, net.Listener) {
		mux := http.NewServeMux()
		mux.Handle("GET /metrics", b.metrics)
		return &http.Server{Handler: mux, ReadTimeout: scrapeLimit, WriteTimeout: 3 * scrapeLimit, IdleTimeout: scrapeLimit, MaxHeaderBytes: maxHeader,
			ErrorLog: warn}, &limitedListener{l, make(chan struct{}, maxScrapes)}
	}
	d.remote.newServer = func(l net.Listener) (*http.Server, net.Listener) {
		quiet := slog.NewLogLogger(log.Handler(), slog.LevelDebug) // anybody can cause handshake errors, so log them only at the debug level
		l = tls.NewListener(&limitedListener{l, make(chan struct{}, maxRemote)}, d.withCertificate(b.tls))
		return &http.Server{Handler: b.remote, ReadHeaderTimeout: scrapeLimit, ReadTimeout: 3 * scrapeLimit,
			WriteTimeout: changeLimit, IdleTimeout: scrapeLimit, MaxHeaderBytes: maxHeader, ErrorLog: quiet}, l
	}
	d.metrics.serve()
	d.remote.serve()
}

// move reopens the listeners at new addresses. If that fails, the old addresses stay open.
func (d *adminListeners) move(to config.Admin) error {
	old := config.Admin{Socket: d.socketAt, Metrics: d.metrics.at, Listen: d.remote.at}
	if err := d.moveTCP(to); err != nil {
		if reopenErr := d.moveTCP(old); reopenErr != nil {
			d.log.Error("cannot reopen a TCP listener", "err", reopenErr)
		}
		return err
	}
	if to.Socket == old.Socket {
		return nil
	}
	was := d.socket
	if err := d.openSocket(to.Socket); err != nil {
		return errors.Join(err, d.move(old))
	}
	go d.admin.Serve(d.socket)
	was.Close()
	os.Remove(old.Socket)
	return nil
}

// moveTCP moves the TCP listeners to new addresses. It closes every listener whose address changes before it
// opens any, because the two listeners may be swapping ports.
func (d *adminListeners) moveTCP(to config.Admin) (err error) {
	d.metrics.closeUnlessAt(to.Metrics)
	d.remote.closeUnlessAt(to.Listen)
	return errors.Join(d.metrics.moveTo(to.Metrics), d.remote.moveTo(to.Listen))
}

// moveTo is like open, but fails only for a new address. One that was missing before must not block other changes.
func (d *tcpListener) moveTo(at string) error {
	unchanged := d.at == at
	if err := d.open(at); !unchanged {
		return err
	}
	return nil
}

func (d *tcpListener) closeUnlessAt(to string) {
	if d.at != to {
		d.close()
	}
}

func (d *tcpListener) open(at string) error {
	if d.at = at; at == "" || d.l != nil {
		return nil
	}
	l, err := target.ListenTCP(at)
	if err != nil {
		return listenProblem(d.key, at, err)
	}
	d.l = l
	d.serve()
	return nil
}

func (d *tcpListener) serve() {
	if d.l != nil && d.newServer != nil {
		server, l := d.newServer(d.l)
		d.server = server
		go server.Serve(l)
	}
}

func (d *tcpListener) close() {
	if d.server != nil {
		d.server.Close()
	}
	if d.l != nil {
		d.l.Close()
	}
	d.server, d.l = nil, nil
}

func (d *adminListeners) close() {
	d.metrics.close()
	d.remote.close()
	if d.admin != nil {
		d.admin.Close()
	}
	if d.socket != nil {
		d.socket.Close()
		os.Remove(d.socketAt)
	}
}

// These are the limits for TCP connections. scrapeLimit is the timeout for idle connections and for reading a
// request, and changeLimit is the timeout for an API operation. maxScrapes and maxRemote limit the
// connections to the metrics listener and to the API listener. maxHeader is in bytes.
const (
	scrapeLimit = 10 * time.Second
	changeLimit = 5 * time.Minute
	maxScrapes  = 32
	maxRemote   = 64
	maxHeader   = 16 << 10
)

// limitedListener closes new connections while too many are open.
type limitedListener struct {
	net.Listener
	free chan struct{}
}

func (l *limitedListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case l.free <- struct{}{}:
			return &countedConn{Conn: c, done: sync.OnceFunc(func() { <-l.free })}, nil
		default:
			c.Close()
		}
	}
}

type countedConn struct {
	net.Conn
	done func()
}

func (c *countedConn) Close() error {
	defer c.done()
	return c.Conn.Close()
}

// withCertificate returns a TLS configuration that presents admin.certificate, if that is set, to browsers.
// Petal's own clients get the cluster's certificate, because they trust only the cluster's authority. A
// browser is recognized by its offer of HTTP/2, which no version of petal's client makes.
func (d *adminListeners) withCertificate(cluster *tls.Config) *tls.Config {
	c := cluster.Clone()
	c.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if own := d.certificate.Load(); own.Certificate != nil && slices.Contains(hello.SupportedProtos, "h2") {
			return own.Certificate, nil
		}
		return cluster.GetCertificate(hello)
	}
	return c
}
