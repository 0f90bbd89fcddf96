package target

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"petal/target/iscsi"
	"petal/target/login"
	"petal/target/lun"
)

// Target describes what is served under an iSCSI name.
type Target struct {
	Device *lun.Device
	Alias  string
	// ACL lists the iSCSI names of the initiators that may log in. If it is empty, all may, or, with
	// Closed, none.
	ACL    []string
	Closed bool
	// Subnets lists the networks from which initiators may log in. If it is empty, any will do.
	Subnets []netip.Prefix
	// CHAP holds the credentials of the initiators that have none in Users. If it is zero, these need
	// none while Users is empty, and can't log in otherwise.
	CHAP  CHAP
	Users []User
	// Offered reports whether the target is served in a portal group, of this node or another one. A
	// login elsewhere is redirected. The function is pure. If it is nil, all groups serve the target.
	Offered func(tpgt uint16) bool
	// Redirect, if set, is a portal (host:port). Logins are temporarily redirected to it instead of
	// being served here.
	Redirect string
}

// CHAP holds the credentials of an initiator and, for mutual authentication, of the target.
type CHAP struct {
	User, Secret             string
	MutualUser, MutualSecret string
	// Algorithms lists the allowed algorithms. If it is empty, all supported ones are allowed.
	Algorithms []login.Algorithm
}

// account returns the credentials, under a name, as a list that is empty if none are required.
func (c CHAP) account(name string) ([]*login.CHAP, error) {
	if c.User == "" && c.Secret == "" {
		if c.MutualUser != "" || c.MutualSecret != "" {
			return nil, errors.New("mutual CHAP without the initiator's user and secret would let everybody in")
		}
		return nil, nil
	}
	l := &login.CHAP{Account: name, User: c.User, Secret: c.Secret, MutualUser: c.MutualUser, MutualSecret: c.MutualSecret, Algorithms: c.Algorithms}
	return []*login.CHAP{l}, l.Validate()
}

// SetTarget serves t under name, or changes the target that is served under it. Existing sessions
// go on, except those that t takes a right from: by its access list, its subnets or its portal
// groups, or because the account with which they logged in is no longer theirs. A new secret or a
// new account ends no session.
func (s *Server) SetTarget(name string, t Target) error { return s.ChangeTarget(name, t, func() {}) }

// ChangeTarget is SetTarget, and calls setLUNs to change the device in the same step. So nobody finds
// the new LUNs with the old rights, or the old LUNs with the new ones. setLUNs must neither block nor
// call the server. It is not called after an error.
func (s *Server) ChangeTarget(name string, t Target, setLUNs func()) error {
	if t.Device == nil {
		return errors.New("target without a device")
	}
	n, err := iscsi.NormalizeName(name)
	if err != nil {
		return err
	}
	v, err := newServed(t)
	if err != nil {
		return fmt.Errorf("target %s: %w", n, err)
	}
	s.mu.Lock() // no session begins meanwhile: see stillAllowed
	defer s.mu.Unlock()
	s.targets[n] = v
	s.endSessions(func(e *entry) bool { return e.target == n && !v.keeps(e) }, errAccessLost)
	setLUNs()
	return nil
}

// RemoveTarget stops serving a target and ends its sessions. It returns when
// none of their commands can have an effect any more.
func (s *Server) RemoveTarget(name string) {
	n, err := iscsi.NormalizeName(name)
	if err != nil {
		return
	}
	s.mu.Lock()
	delete(s.targets, n)
	s.mu.Unlock()
	for _, e := range s.endSessions(func(e *entry) bool { return e.target == n }, errTargetRemoved) {
		<-e.gone
	}
	s.cutOff.forget(n)
}

// SetDiscovery sets the credentials that discovery sessions require.
func (s *Server) SetDiscovery(c CHAP) error {
	account, err := c.account("")
	if err != nil {
		return fmt.Errorf("discovery: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.discovery = account
	return nil
}

// InitiatorName returns the normalized form of an initiator's name as an administrator types it
// or a host sends it: lower case, at most 223 bytes of printable text.
func InitiatorName(name string) (string, error) { return iscsi.InitiatorName(name) }

// authority implements login.Authority and login.Sessions for one connection. What an initiator
// may see depends on the portal that it uses.
type authority struct {
	server *Server
	portal *portal
	local  netip.AddrPort // of the connection
	source netip.Addr     // of the initiator

	initiator, target string              // of the login
	admitted          login.Authorization // the result of Authorize
}

// Authorize decides about a login by its names. A node gives an initiator a final refusal only if
// its state is up to date. If the node can't make sure of that, it answers that it can't serve at
// present, and the initiator tries again.
func (a *authority) Authorize(initiator, name string) login.Authorization {
	a.initiator, a.target = initiator, name
	if a.admitted = a.decide(initiator, name); a.admitted.Status.Class() == iscsi.LoginInitiatorError.Class() {
		a.admitted = a.decideAgain()
	}
	return a.admitted
}

// decideAgain calls decide after the node has learnt everything that was agreed on before.
func (a *authority) decideAgain() login.Authorization {
	if err := a.server.ensureCurrent(); err != nil {
		return login.Authorization{Status: iscsi.LoginUnavailable, Why: "this node may be behind the others, and can't make sure: " + err.Error()}
	}
	return a.decide(a.initiator, a.target)
}

// ensureCurrent returns nil when the node knows everything that was agreed on before the call. It
// returns an error if that takes longer than currentLimit.
func (s *Server) ensureCurrent() error {
	if s.cfg.Current == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), currentLimit)
	defer cancel()
	return s.cfg.Current(ctx)
}

// outdated reports whether the decision about the login was based on old state, or may have been,
// so that the login would have gone another way.
func (a *authority) outdated() bool { return a.differs(a.decideAgain()) }

// differs reports whether a decision is another one than that by which the login has gone.
func (a *authority) differs(now login.Authorization) bool {
	return now.Status != a.admitted.Status || !reflect.DeepEqual(now.CHAP, a.admitted.CHAP)
}

func (a *authority) decide(initiator, name string) login.Authorization {
	s := a.server
	s.mu.RLock()
	defer s.mu.RUnlock()
	ok := login.Authorization{Status: iscsi.LoginSuccess, PortalGroup: a.portal.TPGT}
	if !s.serves() {
		return login.Authorization{Status: iscsi.LoginUnavailable, Why: "this node does not serve now"}
	}
	if name == "" {
		ok.CHAP = s.discovery
		return ok
	}
	t := s.targets[name]
	if t == nil {
		return login.Authorization{Status: iscsi.LoginNotFound, Why: "there is no such target"}
	}
	switch why := t.forbids(initiator, a.source); {
	case why != "":
		return login.Authorization{Status: iscsi.LoginForbidden, Why: why}
	case !t.offers(a.portal.TPGT):
		return a.sendOn(initiator, name)
	case t.Redirect != "":
		return login.Authorization{Status: iscsi.LoginMovedTemporarily, Redirect: t.Redirect}
	}
	ok.CHAP, ok.Alias = t.accounts(initiator), t.Alias
	return ok
}

// sendOn redirects a login at a portal that does not offer the target to the first portal that
// SendTargets reports. If there is none, the initiator should try again: a node may get one. The
// caller holds mu.
func (a *authority) sendOn(initiator, name string) login.Authorization {
	to := a.addresses(initiator, name)
	if len(to) == 0 {
		return login.Authorization{Status: iscsi.LoginUnavailable, Why: whyNotOffered}
	}
	return login.Authorization{Status: iscsi.LoginMovedTemporarily, Redirect: fmt.Sprintf("%s,%d", to[0].Address, to[0].Group)}
}

// offering returns those of the portals that offer a target. The caller holds mu.
func (a *authority) offering(target string, all []*portal) []*portal {
	t := a.server.targets[target]
	return slices.DeleteFunc(slices.Clone(all), func(p *portal) bool { return t != nil && !t.offers(p.TPGT) })
}

// Targets returns the targets that the initiator may log in to, ordered by name, with the portals
// that it can reach.
func (a *authority) Targets(initiator string) []login.Target {
	s := a.server
	s.mu.RLock()
	defer s.mu.RUnlock()
	var ts []login.Target
	for _, name := range slices.Sorted(maps.Keys(s.targets)) {
		t := s.targets[name]
		if t.forbids(initiator, a.source) != "" {
			continue
		}
		// A target without an address is one at the portal of the discovery session.
		if portals := a.addresses(initiator, name); len(portals) > 0 || t.offers(a.portal.TPGT) {
			ts = append(ts, login.Target{Name: name, Portals: portals})
		}
	}
	return ts
}

// Connection implements login.Sessions. It returns the present connection of the nexus.
func (a *authority) Connection(n login.Nexus, tsih uint16) (cid uint16, ok bool) {
	return a.server.sessions.connection(a.nexus(n), tsih)
}

// nexus returns the nexus of a login through the connection.
func (a *authority) nexus(n login.Nexus) nexus {
	id := nexus{Nexus: n, TPGT: a.portal.TPGT}
	if n.Target == "" {
		id.discovery = a.local
	}
	return id
}

// NewTSIH implements login.Sessions.
func (a *authority) NewTSIH() (uint16, bool) { return a.server.sessions.newTSIH() }
