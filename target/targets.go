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
	// ACL lists the iSCSI names of the initiators that may log in. An empty list allows every initiator,
	// unless Closed is set, in which case it allows none.
	ACL    []string
	Closed bool
	// Subnets lists the networks from which initiators may log in. An empty list allows every network.
	Subnets []netip.Prefix
	// CHAP holds the credentials for initiators that are not listed in Users. If CHAP is zero and Users is
	// empty, the target requires no credentials. If CHAP is zero and Users is not empty, only the initiators
	// listed in Users can log in.
	CHAP  CHAP
	Users []User
	// Offered reports whether the target is served in the portal group tpgt, which may belong to this or
	// another node. A login through a group that does not offer the target is redirected. Offered must be a
	// pure function. If it is nil, all groups serve the target.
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

// account returns the credentials as a list with one account of the given name. The list is empty if no
// credentials are required.
func (c CHAP) account(name string) ([]*login.CHAP, error) {
	if c.User == "" && c.Secret == "" {
		if c.MutualUser != "" || c.MutualSecret != "" {
			return nil, errors.New("mutual CHAP also needs a user and secret for the initiator; without them, any host could log in")
		}
		return nil, nil
	}
	l := &login.CHAP{Account: name, User: c.User, Secret: c.Secret, MutualUser: c.MutualUser, MutualSecret: c.MutualSecret, Algorithms: c.Algorithms}
	return []*login.CHAP{l}, l.Validate()
}

// SetTarget serves t under name, replacing any target of that name. An existing session is ended only if it
// loses access. That happens if the new access list, subnets or portal groups exclude it, or if its initiator
// may no longer use the account with which it logged in. Changing a secret or adding an account ends no
// session. SetTarget does not wait for the commands of the sessions that it ends; see lun.Device.Unsettled.
func (s *Server) SetTarget(name string, t Target) error { return s.ChangeTarget(name, t, func() {}) }

// ChangeTarget is like SetTarget, but also calls setLUNs, which changes the LUNs of the device in the same
// atomic step. No initiator can see the new LUNs under the old access rules, or the old LUNs under the new
// rules. setLUNs must neither block nor call the server. It is not called if ChangeTarget fails.
func (s *Server) ChangeTarget(name string, t Target, setLUNs func()) error {
	if t.Device == nil {
		return errors.New("the target has no device")
	}
	n, err := iscsi.NormalizeName(name)
	if err != nil {
		return err
	}
	v, err := newServed(t)
	if err != nil {
		return fmt.Errorf("target %s: %w", n, err)
	}
	s.mu.Lock() // keeps sessions from starting meanwhile; see stillAllowed
	defer s.mu.Unlock()
	s.targets[n] = v
	s.endSessions(func(e *entry) bool { return e.target == n && !v.keeps(e) }, errAccessLost)
	setLUNs()
	return nil
}

// RemoveTarget stops serving a target and ends its sessions. It returns when
// none of their commands can have an effect any more.
func (s *Server) RemoveTarget(name string) {
	s.WithdrawTarget(name)
	if n, err := iscsi.NormalizeName(name); err == nil {
		s.lostHosts.forget(n)
		s.expectedHosts.forget(n)
		s.recorder.inherited.forget(n)
		s.recorder.changed()
	}
}

// WithdrawTarget is like RemoveTarget, for a target that still exists. LostHosts and ExpectedHosts continue to count its hosts.
func (s *Server) WithdrawTarget(name string) {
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

// authority implements login.Authority and login.Sessions for one connection, because the targets that an
// initiator may see depend on the portal that it uses.
type authority struct {
	server *Server
	portal *portal
	local  netip.AddrPort // the connection's local address
	source netip.Addr     // the initiator's address

	initiator, target string              // the names in the login request
	admitted          login.Authorization // the result of Authorize
}

// Authorize decides from the names of the initiator and the target whether to allow a login. A node refuses
// an initiator permanently only if its configuration is up to date. If the node cannot confirm that, it
// responds "service unavailable", and the initiator retries.
func (a *authority) Authorize(initiator, name string) login.Authorization {
	a.initiator, a.target = initiator, name
	if a.admitted = a.decide(initiator, name); a.admitted.Status.Class() == iscsi.LoginInitiatorError.Class() {
		a.admitted = a.decideAgain()
	}
	return a.admitted
}

// decideAgain brings the configuration up to date and then calls decide.
func (a *authority) decideAgain() login.Authorization {
	if err := a.server.ensureCurrent(); err != nil {
		why := "this node cannot confirm that its configuration is up to date: " + err.Error()
		return login.Authorization{Status: iscsi.LoginUnavailable, Why: why}
	}
	return a.decide(a.initiator, a.target)
}

// ensureCurrent calls Config.Current with the timeout currentLimit.
func (s *Server) ensureCurrent() error {
	if s.cfg.Current == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), currentLimit)
	defer cancel()
	return s.cfg.Current(ctx)
}

// outdated reports whether an up-to-date configuration leads to a different decision about the login. It also
// returns true if the node cannot bring its configuration up to date.
func (a *authority) outdated() bool { return a.differs(a.decideAgain()) }

// differs reports whether the given decision, which has just been made, differs from the decision that Authorize
// made earlier for this login.
func (a *authority) differs(now login.Authorization) bool {
	return now.Status != a.admitted.Status || !reflect.DeepEqual(now.CHAP, a.admitted.CHAP)
}

func (a *authority) decide(initiator, name string) login.Authorization {
	s := a.server
	s.mu.RLock()
	defer s.mu.RUnlock()
	ok := login.Authorization{Status: iscsi.LoginSuccess, PortalGroup: a.portal.TPGT}
	if !s.serves() {
		return login.Authorization{Status: iscsi.LoginUnavailable, Why: "this node is not serving disks at present"}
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
		return a.redirectToOffering(initiator, name)
	case t.Redirect != "":
		return login.Authorization{Status: iscsi.LoginMovedTemporarily, Redirect: t.Redirect}
	}
	ok.CHAP, ok.Alias = t.accounts(initiator), t.Alias
	return ok
}

// redirectToOffering redirects a login from a portal that does not offer the target to the first portal that
// SendTargets reports. If SendTargets reports no portal, the status is "service unavailable". The initiator then
// retries, and by that time a portal may offer the target. The caller holds mu.
func (a *authority) redirectToOffering(initiator, name string) login.Authorization {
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
		// Omit a target that has no address to report, unless this portal offers it. Initiators assume that a
		// target without addresses is at the portal of the discovery session.
		if portals := a.addresses(initiator, name); len(portals) > 0 || t.offers(a.portal.TPGT) {
			ts = append(ts, login.Target{Name: name, Portals: portals})
		}
	}
	return ts
}

// Connection implements login.Sessions.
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
