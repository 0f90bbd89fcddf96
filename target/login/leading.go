package login

import "petal/target/iscsi"

// lead checks the leading request, which is the first of a login. It checks the initiator's name, the
// requested session, and the authorization (sections 6.3.1 and 11.13.5). On success the Machine enters the
// stage that the request gives as CSG.
func (m *Machine) lead(pairs []iscsi.Pair) *refusal {
	if no := m.identify(pairs); no != nil {
		return no
	}
	m.authorization = m.cfg.Authority.Authorize(m.result.Initiator, m.result.Target)
	if no := m.authorizationError(); no != nil {
		return no
	}
	l := m.first.LoginRequest()
	m.result.ISID, m.result.CID, m.result.PortalGroup = l.ISID(), l.CID(), m.authorization.PortalGroup
	if no := m.findSession(l.TSIH(), l.CID()); no != nil {
		return no
	}
	m.keys.init(m.result.Discovery)
	m.auth.accounts = m.authorization.CHAP
	for _, c := range m.auth.accounts {
		if err := c.Validate(); err != nil {
			return refuse(iscsi.LoginTargetError, "configured CHAP: %v", err)
		}
	}
	if l.CSG() == iscsi.StageSecurity {
		m.become(security)
		return nil
	}
	if m.auth.required() {
		return refuse(iscsi.LoginAuthFailure, noCHAP)
	}
	m.become(operational)
	return nil
}

// identify reads the names and the session type.
func (m *Machine) identify(pairs []iscsi.Pair) *refusal {
	name, ok := iscsi.Lookup(pairs, "InitiatorName")
	if !ok {
		return refuse(iscsi.LoginMissingParameter, "no InitiatorName")
	}
	initiator, err := iscsi.InitiatorName(name)
	if err != nil {
		return refuse(iscsi.LoginInitiatorError, "InitiatorName: %v", err)
	}
	m.result.Initiator = initiator
	m.result.InitiatorAlias, _ = iscsi.Lookup(pairs, "InitiatorAlias")

	// "The default is Normal" (section 13.21).
	switch kind, ok := iscsi.Lookup(pairs, "SessionType"); {
	case !ok || kind == "Normal":
	case kind == "Discovery":
		m.result.Discovery = true
		return nil // TargetName has no meaning in a discovery session
	default:
		return refuse(iscsi.LoginSessionType, "SessionType %q", kind)
	}
	name, ok = iscsi.Lookup(pairs, "TargetName")
	if !ok {
		return refuse(iscsi.LoginMissingParameter, "no TargetName in a normal session")
	}
	if m.result.Target, err = iscsi.FoldName(name); err != nil {
		return refuse(iscsi.LoginNotFound, "TargetName: %v", err)
	}
	return nil
}

// authorizationError turns the Authority's decision into a refusal, or nil.
func (m *Machine) authorizationError() *refusal {
	a := &m.authorization
	if a.Status == iscsi.LoginSuccess {
		return nil
	}
	no := refuse(a.Status, "%s", a.Why)
	if a.Status.Class() != iscsi.LoginMovedTemporarily.Class() {
		return no
	}
	if a.Redirect == "" {
		return refuse(iscsi.LoginTargetError, "redirection without an address")
	}
	no.text = []iscsi.Pair{{Key: "TargetAddress", Value: a.Redirect}}
	return no
}

// findSession implements the table of section 6.3.1:
//
//	ISID      TSIH      CID       action
//	--------  --------  --------  ------------------------------------------
//	new       zero      any       new session
//	existing  zero      any       session reinstatement
//	any       unknown   any       fail: session does not exist
//	existing  matching  new       fail: too many connections (one is allowed)
//	existing  matching  existing  fail: connection reinstatement requires
//	                              ErrorRecoveryLevel 2
func (m *Machine) findSession(tsih, cid uint16) *refusal {
	existing, ok := m.cfg.Sessions.Connection(m.result.Nexus(), tsih)
	switch {
	case tsih == 0:
		m.result.Reinstates = ok
		return nil
	case !ok:
		return refuse(iscsi.LoginNoSession, "TSIH %d", tsih)
	case existing == cid:
		return refuse(iscsi.LoginCantInclude, "cannot reinstate connection %d of session %d", cid, tsih)
	}
	return refuse(iscsi.LoginTooManyConnections, "cannot add connection %d to session %d; only one is supported", cid, tsih)
}
