package session

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"petal/target/iscsi"
	"petal/target/login"
	"petal/target/lun"
	"petal/target/serial"
)

// Nexus is the part of the device server that a session uses. *lun.Nexus implements it, and
// package lun describes the contract.
type Nexus interface {
	Begin(*lun.Command) lun.Verdict
	Run(*lun.Command)
	Finish(*lun.Command)
	Abort(*lun.Command)
	Manage(f lun.Function, lu uint64, done func(lun.Response))
	EndCopies(done func())
	Detach(lost bool) (inDoubt bool)
}

// arrivals is implemented by a Nexus that wants to know of commands that must wait before they begin.
type arrivals interface{ Arrive(lu uint64) lun.Arrival }

// Observer is called for every command when its response has been queued. It gets the LUN field,
// the number of bytes of Data-In and Data-Out, and the time since the command arrived. Command is
// called with the session's lock held, so it must be quick, and must neither block nor call the
// session.
type Observer interface {
	Command(lu uint64, opcode byte, in, out int, status byte, took time.Duration)
}

// Config configures a session. Conn, In and Params are required. Nexus is required too, except for a
// discovery session, which has none. All other fields are optional.
type Config struct {
	Conn   net.Conn
	In     *iscsi.Reader // reads from Conn, after the last login request
	Params login.Params
	CID    uint16
	Nexus  Nexus

	ExpCmdSN serial.CmdSN  // the next CmdSN of the initiator
	StatSN   serial.StatSN // the next StatSN of the target

	// Text answers text requests such as SendTargets.
	Text *login.Text
	// Reset is called when the session has ended because of a TARGET COLD RESET. All sessions of the
	// target must then be dropped.
	Reset func()

	// Reader and Pump run the two activities of the session (see the package comment). If they are nil, each is a
	// goroutine. A Read of Conn that has to wait must do so as the Reader.
	Reader, Pump Runner

	Observer Observer
	Log      *slog.Logger

	Depth       int           // zero selects DefaultDepth
	Budget      int           // zero selects DefaultBudget
	Shared      *Shared       // shared with other sessions; nil means no limit
	Ping        time.Duration // zero selects DefaultPing; negative means never
	PingTimeout time.Duration // zero selects DefaultPingTimeout

	// ProofWindow is lun.PresenceConfig.Window. If it is nil, the session has no Presence.
	ProofWindow func() time.Duration
	// HoldPings delays each ping until the initiator has sent all data that is due. An initiator that stays silent
	// meanwhile counts as dead, as if it had ignored the ping.
	HoldPings bool
}

// Stats holds the counters of a session since its start.
type Stats struct {
	Commands, BytesIn, BytesOut uint64 // BytesIn counts data received from the initiator, BytesOut data sent to it
	InFlight                    int
}

// Session is one session in its full-feature phase. Serve runs it. The other methods may be
// called from any goroutine.
type Session struct {
	cfg   Config
	par   login.Params
	nexus Nexus
	conn  net.Conn
	in    *iscsi.Reader
	log   *slog.Logger
	epoch time.Time // times are nanoseconds since epoch

	reader, pump Runner
	presence     *lun.Presence // may be nil

	completed completions
	calls     calls
	// busy is set while the holder of the session lock is certain to check the two queues above, s.completed and
	// s.calls, before it unlocks. A goroutine that adds to these queues then need not wake the pump.
	busy     atomic.Bool
	inFlight atomic.Int32
	woken    atomic.Bool // the pump has been woken, and has not run yet
	commands atomic.Uint64
	bytesIn  atomic.Uint64
	bytesOut atomic.Uint64
	bursts   atomic.Uint32 // counts the batches of PDUs received, for keepalive
	taken    atomic.Uint32 // incremented whenever a socket that was full accepts more data
	broken   atomic.Bool   // after a panic the state can't be trusted
	inDoubt  atomic.Bool   // see InDoubt
	closing  atomic.Bool   // see Closing
	ended    chan struct{}
	endOnce  sync.Once

	sessionLock sync.Mutex
	// The fields below belong to the holder of the session lock.
	awaiting  bool // the reader is in await
	window    window
	statSN    serial.StatSN
	firstPing firstPing
	heldPing  heldPing
	tasks     taskTable
	immediate int // number of immediate tasks, which the window does not count
	heldTasks []*task
	lent      int   // bytes of the budget that are in use
	share     share // this session's share of Shared
	sets      []*taskSet
	idle      []*task
	enabled   []*task    // scratch space for taskSet.leave
	vec       [][]byte   // scatter list of the PDU being built
	placing   [][]byte   // destination of the data being received; the reader uses it without the session lock
	oneBuffer [1][]byte  // like placing, for a single buffer
	header    *iscsi.BHS // header of the current PDU
	managing  int        // task management functions in progress
	nextTTT   uint32
	now       int64
	dataAt    int64 // when Data-Out last arrived; see starved

	out       output
	keepalive keepalive

	dead  bool  // nothing is sent or accepted any more
	err   error // why the session is dead
	why   error // the reason for closing the session; becomes err once the final PDUs are sent
	reset bool  // cfg.Reset must be called
	lost  bool  // the session ended without a logout, so the nexus was lost
	leave leaving
}

// leaving is the progress of an orderly shutdown of a session.
type leaving uint8

const (
	staying     leaving = iota
	requested           // the initiator was asked to log out
	quiescing           // accepts no more commands; ends when none is in flight
	loggingOut          // like quiescing, and a Logout Response must be sent
	sendingLast         // ends when everything has been sent
)

// New creates a session. The caller must then call Serve.
func New(cfg Config) *Session {
	cfg.Depth = cmp.Or(cfg.Depth, DefaultDepth)
	cfg.Depth = min(cfg.Depth, MaxDepth)
	cfg.Budget = cmp.Or(cfg.Budget, DefaultBudget)
	cfg.Ping = cmp.Or(cfg.Ping, DefaultPing)
	cfg.PingTimeout = cmp.Or(cfg.PingTimeout, DefaultPingTimeout)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s := &Session{
		cfg: cfg, par: cfg.Params, nexus: cfg.Nexus, conn: cfg.Conn, in: cfg.In, log: cfg.Log,
		epoch: time.Now(), ended: make(chan struct{}), reader: orGoroutine(cfg.Reader), pump: orGoroutine(cfg.Pump),
		statSN: cfg.StatSN, lost: true,
	}
	s.share.of = cfg.Shared
	last := cfg.ExpCmdSN + serial.CmdSN(cfg.Depth) - 1
	s.window = window{CmdWindow: serial.CmdWindow{First: cfg.ExpCmdSN, Last: last}, depth: cfg.Depth, announced: last}
	s.in.MaxData = s.par.MaxRecv
	s.in.HeaderDigest, s.in.DataDigest = s.par.HeaderDigest, s.par.DataDigest
	s.out.init(s)
	if cfg.ProofWindow != nil {
		s.presence = lun.NewPresence(lun.PresenceConfig{
			Window: cfg.ProofWindow, Now: s.elapsed, Ping: func(tag uint32) { s.post(func() { s.ping(tag) }) },
		})
	}
	return s
}

// SetNexus sets the device server. It must be called before Serve. It is separate from New because attaching
// the nexus requires the session's AbortAll method.
func (s *Session) SetNexus(n Nexus) { s.nexus = n }

// Presence returns the value for lun.NexusConfig.Presence.
func (s *Session) Presence() *lun.Presence { return s.presence }

// SetObserver sets the observer of commands. It must be called before Serve.
func (s *Session) SetObserver(o Observer) { s.cfg.Observer = o }

// Serve runs the session until it has ended and none of its tasks can have an effect any more. It
// returns nil after a logout, and otherwise the reason for the end.
func (s *Session) Serve() (err error) {
	defer func() {
		if s.broken.Load() {
			err = errBug
		}
	}()
	defer s.recoverSession(true)
	go s.pump.Run(s.runPump)
	s.lock()
	s.keepalive.start(s)
	s.unlock()
	s.reader.Run(func() { err = s.read() })
	s.finish(err) // not on the loop, because detaching from the device server may block
	return s.err
}

// Done returns a channel that is closed when Serve is about to return.
func (s *Session) Done() <-chan struct{} { return s.ended }

// InDoubt reports whether a task has ended with an unknown outcome, so that it may still take effect. This
// can happen however the session ended, even by a logout. It is safe for concurrent use.
func (s *Session) InDoubt() bool { return s.inDoubt.Load() || s.broken.Load() }

func (s *Session) Stats() Stats {
	return Stats{
		Commands: s.commands.Load(), BytesIn: s.bytesIn.Load(), BytesOut: s.bytesOut.Load(),
		InFlight: int(s.inFlight.Load()),
	}
}

// Close ends the session. The parameter why is the error that Serve then returns. Close does not wait. The Done
// channel is closed when the last task has ended.
func (s *Session) Close(why error) {
	s.closing.Store(true)
	s.post(func() { s.fail(why) })
}

// Closing reports whether Close or Drop has been called, or the connection has ended. The session may still
// begin the commands that it has received. It is safe for concurrent use.
func (s *Session) Closing() bool { return s.closing.Load() }

// AbortAll ends all tasks of the session on a logical unit. The device server calls it for a reset or a
// preemption by another nexus. It calls done when none of the tasks can take effect any more. If notify is
// set, the tasks are answered with status TASK ABORTED.
func (s *Session) AbortAll(lu uint64, notify bool, done func()) {
	if !s.post(func() { s.abortAll(resetMatch(lu), notify, done) }) {
		done()
	}
}

// Drain asks the initiator to log out and waits until the session has ended. If the initiator has not logged out
// within the grace period, the session stops accepting commands, completes those in flight, and closes the
// connection. When ctx is done, Drain closes the session without completing the commands in flight.
func (s *Session) Drain(ctx context.Context, grace time.Duration) {
	if !s.post(func() { s.askLogout(grace) }) {
		<-s.ended
		return
	}
	select {
	case <-s.ended:
		return
	case <-ctx.Done():
	case <-time.After(grace):
	}
	s.post(s.quiesce)
	select {
	case <-s.ended:
	case <-ctx.Done():
		s.Close(ErrDrained)
		<-s.ended
	}
}

// Serve returns these errors, in addition to errors from the connection and from package iscsi.
var (
	ErrDrained     = errors.New("session: drained")
	ErrDeadPeer    = errors.New("session: the initiator does not answer pings")
	ErrNoData      = errors.New("session: the initiator has stopped sending the data for its commands")
	ErrReset       = errors.New("session: TARGET COLD RESET")
	ErrUnreachable = errors.New("session: the data cannot be reached")
	errLoggedOut   = errors.New("session: logged out")
)

// post queues f to be run with the session lock held. It returns false if the session has ended.
func (s *Session) post(f func()) bool {
	if !s.calls.add(f) {
		return false
	}
	s.poke()
	return true
}

// poke wakes the pump, unless the holder of the session lock is about to check s.completed and s.calls
// anyway.
func (s *Session) poke() {
	if !s.busy.Load() && s.woken.CompareAndSwap(false, true) {
		s.pump.Wake()
	}
}

// done is the Command.Done of every task.
func (s *Session) done(t *task) {
	s.completed.push(t)
	if s.busy.Load() {
		return
	}
	if s.inFlight.Load() == 1 && s.sessionLock.TryLock() {
		s.busy.Store(true)
		s.unlock()
		return
	}
	s.poke()
}

func (s *Session) lock() {
	s.sessionLock.Lock()
	s.busy.Store(true)
}

// unlock runs the work that other goroutines have queued, sends the pending PDUs, and releases the session
// lock. It does not block on the connection.
func (s *Session) unlock() {
	for {
		s.run()
		s.releasePing()
		s.out.flush()
		s.reopen()
		s.busy.Store(false)
		if s.completed.empty() && !s.calls.any.Load() && !s.startable() && s.out.idle() {
			break
		}
		s.busy.Store(true)
	}
	s.sessionLock.Unlock()
}

// run answers completed tasks and runs the calls that others have posted.
func (s *Session) run() {
	for {
		t, fs := s.completed.take(), s.calls.take()
		if t == nil && fs == nil && !s.startable() {
			break
		}
		if t != nil {
			s.now = s.clock()
		}
		for t != nil {
			next := t.next
			t.next = nil
			s.complete(t)
			t = next
		}
		for _, f := range fs {
			f()
		}
		s.startHeld()
	}
	s.closeIfDrained()
}

func (s *Session) elapsed() time.Duration { return time.Since(s.epoch) }

func (s *Session) clock() int64 { return int64(s.elapsed()) }

// runPump is the session's second activity. The package comment describes it.
func (s *Session) runPump() {
	defer s.recoverSession(false)
	for {
		s.pump.Wait()
		select {
		case <-s.ended:
			return
		default:
		}
		s.woken.Store(false)
		s.lock()
		s.unlock()
	}
}

// markEnded closes the channel of Done, and stops the pump.
func (s *Session) markEnded() {
	s.endOnce.Do(func() { close(s.ended) })
	s.pump.Wake()
}

// fail drops the connection. The reader then ends the session.
func (s *Session) fail(why error) {
	if s.dead {
		return
	}
	s.dead, s.err = true, why
	s.closing.Store(true)
	s.conn.Close()
	s.reportProgress()
}

// finish ends the session after the reader has stopped. It aborts all tasks and waits for them.
func (s *Session) finish(err error) {
	s.lock()
	s.fail(err)
	s.keepalive.stop()
	s.abortAll(func(*task) bool { return true }, false, func() {})
	s.run()
	for (s.tasks.count > 0 || s.out.sending) && !s.broken.Load() {
		s.await()
	}
	s.out.discard()
	for _, f := range s.calls.close() {
		f()
	}
	s.busy.Store(false)
	s.sessionLock.Unlock()
	if s.nexus != nil && s.nexus.Detach(s.lost) {
		s.inDoubt.Store(true)
	}
	if !s.lost { // after a logout it is no error if the host closed the connection first
		s.err = nil
	}
	s.markEnded()
	if s.reset && s.cfg.Reset != nil {
		s.cfg.Reset()
	}
}

// await releases the session lock until a batch has been sent or a task has ended. It may return earlier. Only
// the reader calls it.
func (s *Session) await() {
	s.busy.Store(false)
	if !s.completed.empty() || s.calls.any.Load() {
		s.busy.Store(true)
		s.run()
		return
	}
	s.awaiting = true
	s.sessionLock.Unlock()
	s.reader.Wait()
	s.lock()
	s.awaiting = false
	s.run()
}

// reportProgress ends await. The caller holds the session lock.
func (s *Session) reportProgress() {
	if s.awaiting {
		s.reader.Wake()
	}
}
