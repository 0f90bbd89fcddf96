package login

import (
	"fmt"
	"io"

	"petal/target/iscsi"
	"petal/target/serial"
)

// Config configures a Machine.
type Config struct {
	Authority Authority
	Sessions  Sessions
	Random    io.Reader     // source of challenges and identifiers; must be cryptographic except in simulation
	StatSN    serial.StatSN // StatSN of the first response
	Window    uint32        // how many commands a new session may have in flight, at least 1
}

// Result is the result of a successful login.
type Result struct {
	Discovery      bool
	Initiator      string // normalized
	InitiatorAlias string
	Target         string // normalized; empty in a discovery session
	PortalGroup    uint16
	ISID           iscsi.ISID
	TSIH           uint16
	CID            uint16
	User           string // the CHAP user name of the initiator; empty without CHAP
	Account        string // CHAP.Account of the credentials used
	// Reinstates means that a session with the same nexus existed when the login began (section 6.3.5). The
	// caller must end that session before it sends the final response. The caller must check for such a
	// session even if Reinstates is false, because a concurrent login may have created one in the meantime.
	Reinstates bool
	CmdSN      serial.CmdSN  // CmdSN of the first command (ExpCmdSN)
	StatSN     serial.StatSN // StatSN of the next response
	Params     Params

	// Proof is a hash of the CHAP user and secret that the initiator has used; zero without CHAP.
	Proof [32]byte
}

// Nexus returns the session's identity.
func (r *Result) Nexus() Nexus {
	return Nexus{Initiator: r.Initiator, ISID: r.ISID, Target: r.Target}
}

// Verdict determines what the caller does with an Output.
type Verdict uint8

const (
	// More means that the caller sends the response and then reads the next request.
	More Verdict = iota
	// Done means that the response completes the login (see Machine.Result). The caller ends the reinstated
	// session, if any, sends the response, and enters the full-feature phase with the negotiated digests.
	Done
	// Failed means that the caller sends the response and then closes the connection.
	Failed
)

var verdictNames = [...]string{More: "more", Done: "done", Failed: "failed"}

func (v Verdict) String() string { return verdictNames[v] }

// Output is the result of a Step: one response for each request.
type Output struct {
	Header  iscsi.BHS
	Data    []byte
	Verdict Verdict
	Status  iscsi.LoginStatus
	Why     string // why the login failed; logged but never sent
}

// state is the state of a Machine; see the package comment.
type state uint8

const (
	leading state = iota // no request yet
	security
	operational
	done
	failed
)

var stateNames = [...]string{"leading", "security", "operational", "done", "failed"}

func (s state) String() string { return stateNames[s] }

// Machine is the state machine for the login phase of one connection. It is not safe for concurrent use.
type Machine struct {
	cfg   Config
	state state

	first  iscsi.BHS // the leading request; its identity and version must not change later
	statSN serial.StatSN
	rounds int // number of requests so far
	bytes  int // length of the text so far
	text   iscsi.TextBuffer

	authorization Authorization
	auth          authenticator
	keys          negotiation
	greeted       bool // the first response, which carries the portal group tag, has been created
	result        Result
}

// New returns a Machine for a new connection.
func New(cfg Config) *Machine {
	return &Machine{cfg: cfg, statSN: cfg.StatSN}
}

// Result returns the result of the login, or nil if no Step has returned Done.
func (m *Machine) Result() *Result {
	if m.state != done {
		return nil
	}
	return &m.result
}

// Peer returns the name that the initiator has given, for logs. It is empty if there is none yet.
func (m *Machine) Peer() string { return m.result.Initiator }

// refusal is the reason why a login fails or is redirected.
type refusal struct {
	status iscsi.LoginStatus
	why    string
	text   []iscsi.Pair // the keys of a redirection
}

func refuse(status iscsi.LoginStatus, format string, args ...any) *refusal {
	return &refusal{status: status, why: fmt.Sprintf(format, args...)}
}

// Step processes a request and its data segment, and returns the response. It does not retain data. It must
// not be called again after Done or Failed.
func (m *Machine) Step(h *iscsi.BHS, data []byte) Output {
	if m.state == done || m.state == failed {
		panic("login: Step in state " + m.state.String())
	}
	l := h.LoginRequest()
	if no := m.admissible(l, data); no != nil {
		return m.fail(l, no)
	}
	if l.Continue() {
		return m.respond(l, nil, false)
	}
	pairs, err := iscsi.ParseText(m.text.Take())
	if err != nil {
		return m.fail(l, refuse(iscsi.LoginInitiatorError, "%v", err))
	}
	if m.state == leading {
		if no := m.lead(pairs); no != nil {
			return m.fail(l, no)
		}
	}
	answers, no := m.negotiate(l, pairs)
	if no != nil {
		return m.fail(l, no)
	}
	return m.respond(l, answers, m.mayLeave(l))
}

// admissible checks the rules that apply to every login request, and buffers the request's text.
func (m *Machine) admissible(l iscsi.LoginRequest, data []byte) *refusal {
	m.rounds++
	m.bytes += len(data)
	if m.rounds == 1 {
		m.first = *l.BHS
	}
	switch {
	case l.Opcode() != iscsi.OpLoginRequest:
		return refuse(iscsi.LoginInvalidRequest, "%v in the login phase", l.Opcode())
	case l.VersionMin() > 0:
		return refuse(iscsi.LoginUnsupportedVersion, "the initiator supports versions %d to %d, but the target only version 0", l.VersionMin(), l.VersionMax())
	case m.rounds > iscsi.LoginRequests || m.bytes > iscsi.LoginBytes:
		return refuse(iscsi.LoginInitiatorError, "the login exceeds %d requests or %d bytes", iscsi.LoginRequests, iscsi.LoginBytes)
	}
	if f := m.first.LoginRequest(); l.ISID() != f.ISID() || l.TSIH() != f.TSIH() || l.CID() != f.CID() || l.VersionMax() != f.VersionMax() {
		return refuse(iscsi.LoginInitiatorError, "ISID, TSIH, CID or version changed during login")
	}
	if no := m.stageFits(l); no != nil {
		return no
	}
	if err := m.text.Add(data); err != nil {
		return refuse(iscsi.LoginInitiatorError, "%v", err)
	}
	return nil
}

// stageFits checks CSG, NSG, T and C (sections 11.12.2, 11.12.3 and 6.3).
func (m *Machine) stageFits(l iscsi.LoginRequest) *refusal {
	csg, nsg := l.CSG(), l.NSG()
	legal := csg == iscsi.StageSecurity || csg == iscsi.StageOperational
	switch m.state {
	case leading:
		// The stage must not change while a request is continued.
		legal = legal && csg == m.first.LoginRequest().CSG()
	case security:
		legal = csg == iscsi.StageSecurity
	case operational:
		legal = csg == iscsi.StageOperational
	}
	switch {
	case !legal:
		return refuse(iscsi.LoginInitiatorError, "request for %v in state %v", csg, m.state)
	case l.Transit() && l.Continue():
		return refuse(iscsi.LoginInitiatorError, "the T and C bits are both set")
	case l.Transit() && (nsg <= csg || nsg == 2):
		return refuse(iscsi.LoginInitiatorError, "invalid transition from %v to %v", csg, nsg)
	}
	return nil
}

// negotiate computes the answers to the keys of a request.
func (m *Machine) negotiate(l iscsi.LoginRequest, pairs []iscsi.Pair) ([]iscsi.Pair, *refusal) {
	var answers []iscsi.Pair
	if !m.greeted {
		m.greeted = true
		answers = m.greeting()
	}
	now := inOperational
	if m.state == security {
		now = inSecurity
		mine, rest, no := m.auth.step(pairs, l.Transit(), m.cfg.Random)
		if no != nil {
			return nil, no
		}
		answers, pairs = append(answers, mine...), rest
	}
	theirs, no := m.keys.answer(pairs, now)
	if no != nil {
		return nil, no
	}
	answers = append(answers, theirs...)
	if m.state == operational && !m.keys.declared && !m.result.Discovery {
		m.keys.declared = true
		answers = append(answers, iscsi.Pair{Key: "MaxRecvDataSegmentLength", Value: fmt.Sprint(iscsi.RecvDataSegment)})
	}
	return answers, nil
}

// greeting returns the keys that the target declares about itself. Section 13.9: "the target MUST
// return the TargetPortalGroupTag key in the first Login Response PDU" of a normal session.
func (m *Machine) greeting() []iscsi.Pair {
	if m.result.Discovery {
		return nil
	}
	g := []iscsi.Pair{{Key: "TargetPortalGroupTag", Value: fmt.Sprint(m.authorization.PortalGroup)}}
	if a := m.authorization.Alias; a != "" && len(a) <= iscsi.MaxAlias {
		g = append(g, iscsi.Pair{Key: "TargetAlias", Value: a})
	}
	return g
}

// mayLeave reports whether the stage ends with this request.
func (m *Machine) mayLeave(l iscsi.LoginRequest) bool {
	return l.Transit() && (m.state != security || m.auth.passed())
}

// respond creates the response and, if transit is set, moves to the next stage.
func (m *Machine) respond(l iscsi.LoginRequest, answers []iscsi.Pair, transit bool) Output {
	out := Output{Data: iscsi.AppendText(nil, answers)}
	tsih := l.TSIH()
	if transit && l.NSG() == iscsi.StageFullFeature {
		var ok bool
		if tsih, ok = m.cfg.Sessions.NewTSIH(); !ok {
			return m.fail(l, refuse(iscsi.LoginOutOfResources, "no TSIH is free"))
		}
		m.finish(tsih)
		out.Verdict = Done
	} else if transit {
		m.become(operational)
	}
	r := m.response(&out.Header, l)
	r.SetTransit(transit)
	r.SetTSIH(tsih)
	if transit {
		r.SetNSG(l.NSG())
	}
	m.statSN++
	m.result.StatSN = m.statSN
	return out
}

func (m *Machine) finish(tsih uint16) {
	m.result.TSIH = tsih
	if c := m.auth.proven; c != nil {
		m.result.User, m.result.Account = c.User, c.Account
	}
	m.result.CmdSN = m.first.LoginRequest().CmdSN()
	m.result.Params = m.keys.params()
	m.result.Proof = m.auth.proven.proof()
	m.become(done)
}

func (m *Machine) fail(l iscsi.LoginRequest, no *refusal) Output {
	m.become(failed)
	out := Output{Data: iscsi.AppendText(nil, no.text), Verdict: Failed, Status: no.status, Why: no.why}
	m.response(&out.Header, l).SetStatus(no.status)
	return out
}

// response fills in the fields that all responses have.
func (m *Machine) response(h *iscsi.BHS, l iscsi.LoginRequest) iscsi.LoginResponse {
	h.Reset(iscsi.OpLoginResponse)
	r := h.LoginResponse()
	r.SetITT(l.ITT())
	r.SetStatSN(m.statSN)
	if l.Opcode() == iscsi.OpLoginRequest {
		r.SetCSG(l.CSG())
		r.SetISID(l.ISID())
		r.SetTSIH(l.TSIH())
	}
	cmdSN := m.first.LoginRequest().CmdSN()
	r.SetWindow(serial.CmdWindow{First: cmdSN, Last: cmdSN + serial.CmdSN(m.cfg.Window) - 1})
	return r
}

// become performs every state transition, and panics on an illegal one.
func (m *Machine) become(next state) {
	legal := false
	switch m.state {
	case leading:
		legal = next == security || next == operational || next == failed
	case security:
		legal = next == operational || next == done || next == failed
	case operational:
		legal = next == done || next == failed
	}
	if !legal {
		panic(fmt.Sprintf("login: from %v to %v", m.state, next))
	}
	m.state = next
}
