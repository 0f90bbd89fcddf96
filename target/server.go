package target

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"petal/target/login"
	"petal/target/session"
)

// Config configures a Server. The zero Config is usable.
type Config struct {
	Log *slog.Logger
	// NopInterval is how long a connection may be silent before the server pings the initiator, and
	// NopTimeout how long the answer may take. Zero selects the defaults of package session. A
	// negative NopInterval disables pings.
	NopInterval, NopTimeout time.Duration
	// ProofWindow returns how recently an initiator must have been heard for a command to start a change of data (see
	// lun.Presence). It must not block. If it is nil, commands run for as long as their session lasts.
	ProofWindow func() time.Duration
	// LoginTimeout limits each stage of a login. Zero selects DefaultLoginTimeout.
	LoginTimeout time.Duration
	// Depth is how many commands a session may have in flight, and Budget is how many bytes of buffer memory
	// these commands may use. Zero selects session.DefaultDepth and session.DefaultBudget.
	Depth, Budget int
	// TotalBudget is how many bytes of buffer memory the commands of all sessions may use together. Each
	// session may run one command even if this budget is exhausted. Zero selects DefaultTotalBudget.
	TotalBudget int
	// Current waits until the server's configuration includes every change that was committed before the
	// call. It returns an error if that is impossible at present. If Current is nil, the configuration is
	// assumed to be up to date.
	//
	// The server calls Current before it refuses a login with a status that the initiator will not retry.
	// Unauthenticated clients can thus cause as many concurrent calls as there are logins in progress, so
	// concurrent calls should share their work.
	Current func(context.Context) error
	// Refused is called when a login is refused because of the configuration, but not for each
	// repeated attempt. It must not block. It may be nil.
	Refused func(Refusal)
	// Observe is called once for each session. It returns the observer of the session's commands, or
	// nil if there is none. Observe itself may be nil.
	Observe func(target, initiator string) SessionObserver
	// Moving lets the server move sessions to other nodes before it stops.
	Moving Moving
	// Hosts lets the next server know the hosts that have not logged out from this one.
	Hosts HostRecord
	// Adopt lets sessions run on an event loop. The server calls it after each successful login. It returns the
	// connection that replaces c, and the session's runners (see session.Config). To decline, it returns c and no
	// runners. A replacement should implement iscsi.VectorReader and syscall.Conn. Adopt may be nil.
	Adopt func(c net.Conn) (replacement net.Conn, reader, pump session.Runner)
}

// SessionObserver observes one session. Command is called when the response to a command has been
// queued, by one goroutine at a time (see session.Observer).
type SessionObserver interface {
	session.Observer
	// Closed is called when the session has ended.
	Closed()
}

// Portal is an address at which targets are served.
type Portal struct {
	// Listen is the address to listen on, as host:port. Port 0 selects a free port. When the portal is passed
	// to Serve, Listen only identifies it for ReplacePortals.
	Listen string
	// Advertise is the address, as host:port, that SendTargets reports. If it is empty, SendTargets reports
	// the address that the portal listens on.
	Advertise string
	// TPGT is the target portal group tag.
	TPGT uint16
	// Port is the SCSI relative target port identifier of this portal group, in every target. Zero selects
	// TPGT.
	Port uint16
}

type portal struct {
	Portal
	address  string       // the advertised address
	bound    string       // the listening address
	listener net.Listener // nil while suspended
	err      error        // why the portal could not be reopened
}

// SessionInfo describes a session.
type SessionInfo struct {
	Target       string // empty for a discovery session
	Initiator    string
	ISID         [6]byte
	TSIH         uint16
	TPGT         uint16
	User         string // the CHAP user name of the initiator; empty without CHAP
	Remote       string // address of the initiator
	Portal       string // local address
	HeaderDigest bool
	DataDigest   bool
	Params       login.Params
	Since        time.Time
	Outstanding  int // commands in flight
	Commands     uint64
	BytesRead    uint64
	BytesWritten uint64
}

// state is the phase of a server's life: serving, then draining, then closed. A suspended server remains in
// the state serving.
type state uint8

const (
	serving state = iota
	draining
	closed
)

// Server is an iSCSI target server. Its methods are safe for concurrent use.
type Server struct {
	cfg           Config
	log           *slog.Logger
	sessions      registry
	halfOpen      halfOpen
	refusals      refusals
	attempts      attempts
	lostHosts     absentHosts
	expectedHosts absentHosts
	// retryingHosts has the hosts that were lately refused when they tried to resume a session.
	retryingHosts absentHosts
	recorder      hostRecorder
	rivalries     rivalries
	moves         moves
	shared        *session.Shared
	busy          sync.WaitGroup // counts accept loops and connections
	stopUpkeep    context.CancelFunc

	noNetworks sync.Once // logs the first failure of networkOf

	mu        sync.RWMutex // guards the fields below
	state     state
	targets   map[string]*served
	suspended bool
	portals   []*portal
	peers     []Peer
	discovery []*login.CHAP
}

// These are the reasons for which the server ends sessions.
var (
	errReinstated    = errors.New("reinstated by a new login of the initiator")
	errAccessLost    = errors.New("the initiator may no longer use the target")
	errTargetRemoved = errors.New("target removed")
	errTargetReset   = errors.New("TARGET COLD RESET")
	errKilled        = errors.New("ended by the administrator")
	errCrowded       = errors.New("too many discovery sessions")
	errPortalRemoved = errors.New("portal removed")
	errServerClosed  = errors.New("server closed")
)

// New returns a server that has no portals and no targets.
func New(cfg Config) *Server {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	cfg.LoginTimeout = cmp.Or(cfg.LoginTimeout, DefaultLoginTimeout)
	cfg.Depth = cmp.Or(cfg.Depth, session.DefaultDepth)
	cfg.Depth = min(cfg.Depth, session.MaxDepth)
	cfg.TotalBudget = cmp.Or(cfg.TotalBudget, DefaultTotalBudget)
	s := &Server{cfg: cfg, log: cfg.Log, targets: map[string]*served{}, shared: session.NewShared(cfg.TotalBudget)}
	s.sessions.init()
	s.halfOpen.limit = maxHalfOpen
	s.retryingHosts.limit = maxRetryingHosts
	s.moves.guests, s.moves.due = map[login.Nexus]*guest{}, map[nexus]*entry{}
	if err := s.moves.redirections.open(cfg.Moving); err != nil {
		s.log.Warn("cannot read the list of sessions that were moved to other nodes; "+
			"logins will be slower until every node confirms that it has none of them", "err", err)
	}
	var ctx context.Context
	ctx, s.stopUpkeep = context.WithCancel(context.Background())
	s.expectedHosts.pause() // no portal is open yet
	s.recorder.open(ctx, s)
	if cfg.Moving.Ask != nil {
		s.busy.Go(func() { s.reconcileLoop(ctx) })
	}
	return s
}

// Listen binds a portal and serves it. An error wraps the syscall.Errno.
func (s *Server) Listen(p Portal) (net.Addr, error) {
	l, err := ListenTCP(p.Listen)
	if err != nil {
		return nil, err
	}
	s.Serve(l, p)
	return l.Addr(), nil
}

// ListenTCP listens at host:port. The host 0.0.0.0 means all IPv4 addresses only. An empty host or [::] means
// all IPv4 and IPv6 addresses.
func ListenTCP(address string) (net.Listener, error) {
	network := "tcp"
	if at, err := netip.ParseAddrPort(address); err == nil && at.Addr().Is4() {
		network = "tcp4" // package net would treat 0.0.0.0 like [::]
	}
	return net.Listen(network, address)
}

// Serve serves a portal on l in the background. The server closes l when it stops.
func (s *Server) Serve(l net.Listener, p Portal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state != serving {
		l.Close()
		return
	}
	s.add(l, p)
}

// add does the work of Serve. The caller holds mu, and the server must not have been stopped.
func (s *Server) add(l net.Listener, p Portal) {
	p.Port = cmp.Or(p.Port, p.TPGT)
	v := &portal{Portal: p, address: cmp.Or(p.Advertise, l.Addr().String()), bound: l.Addr().String()}
	s.portals = append(s.portals, v)
	if s.suspended {
		l.Close()
		return
	}
	s.open(v, l)
}

// accept accepts connections until the listener is closed. After an error such as EMFILE it
// closes the oldest connection that has not logged in, to free a descriptor.
func (s *Server) accept(p *portal, l net.Listener) {
	defer s.busy.Done()
	for {
		c, err := l.Accept()
		if err == nil {
			s.busy.Add(1)
			go s.serve(c, p)
			continue
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		s.log.Error("cannot accept connections; try raising the limit on open files (LimitNOFILE=)", "portal", p.bound, "error", err)
		s.halfOpen.makeRoom()
		<-time.After(acceptPause)
	}
}

// Sessions describes all sessions, including discovery sessions, in no particular order.
func (s *Server) Sessions() []SessionInfo {
	es := s.sessions.all(func(e *entry) bool { return e.begun.Load() })
	infos := make([]SessionInfo, 0, len(es))
	for _, e := range es {
		i, stats := e.info, e.session.Stats()
		i.Outstanding, i.Commands = stats.InFlight, stats.Commands
		i.BytesRead, i.BytesWritten = stats.BytesOut, stats.BytesIn
		infos = append(infos, i)
	}
	return infos
}

// SessionCount returns the number that MaxSessions limits. It includes logins that are about to succeed.
func (s *Server) SessionCount() int { return s.sessions.count() }

// KillSession ends a session and reports whether it existed. The initiator is notified and may log in again.
// KillSession returns when none of the session's commands is running any more.
func (s *Server) KillSession(tsih uint16) bool {
	es := s.sessions.all(func(e *entry) bool { return e.tsih == tsih })
	for _, e := range es {
		e.session.Drop(errKilled, 2*time.Second, 0)
		<-e.gone
	}
	return len(es) > 0
}

// endSessions closes the sessions that match and returns them.
func (s *Server) endSessions(match func(*entry) bool, why error) []*entry {
	es := s.sessions.all(match)
	for _, e := range es {
		e.session.Close(why)
	}
	return es
}

// Drain stops accepting sessions, asks all initiators to log out, completes the commands in flight and closes
// the connections. The portals stay open for at most Moving.Patience, so that single-path hosts can be
// redirected to other nodes. Drain returns nil when all sessions have ended. If ctx is done first, it drops
// the remaining sessions and returns ctx.Err().
func (s *Server) Drain(ctx context.Context) error {
	s.moves.setMode(stopping)
	var ended, moved sync.WaitGroup
	for _, e := range s.moves.expectedBack() {
		moved.Go(func() { s.awaitMove(ctx, e) })
	}
	for _, e := range s.sessions.all(func(*entry) bool { return true }) {
		s.moves.expectBack(e)
		moved.Go(func() { s.awaitMove(ctx, e) })
		ended.Go(func() {
			e.drain(ctx)
			<-e.gone
		})
	}
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		moved.Wait()
		s.stop(draining)
	}()
	ended.Wait()
	err := ctx.Err()
	<-closed
	s.Close()
	return err
}

// Close closes all connections immediately. It returns when no command can take effect any more and every
// goroutine has exited.
func (s *Server) Close() {
	s.stop(closed)
	s.endSessions(func(*entry) bool { return true }, errServerClosed)
	s.busy.Wait()
	s.recorder.closed.Do(s.recorder.store)
}

// stop closes listeners and half-open connections.
func (s *Server) stop(to state) {
	s.stopUpkeep()
	s.mu.Lock()
	s.state = max(s.state, to)
	portals := s.portals
	s.portals = nil
	s.mu.Unlock()
	for _, p := range portals {
		if p.listener != nil {
			p.listener.Close()
		}
	}
	s.halfOpen.closeAll()
}

// window returns the command window that the server announces at login.
func (s *Server) window() uint32 { return uint32(s.cfg.Depth) }
