package login

import (
	"errors"
	"fmt"

	"petal/target/iscsi"
)

// Authority decides which initiators may log in and which targets they see. Its methods may be called
// concurrently. They use the node's local state and must be quick, because initiators allow a login only five
// seconds.
//
// Initiators treat a refusal as final. Before Authorize refuses a login, it may therefore wait briefly to
// confirm that the local state is up to date.
type Authority interface {
	// Authorize decides whether to allow a login, based on the names of the initiator and the target. It is called
	// before authentication. Both names are normalized, and the target name is empty for a discovery session.
	Authorize(initiator, target string) Authorization
	// Targets returns the targets that the initiator may see, each with the portals that this
	// initiator can use.
	Targets(initiator string) []Target
}

// Authorization is an Authority's decision.
type Authorization struct {
	// Status is LoginSuccess, or the reason why the login is refused or redirected: LoginForbidden,
	// LoginNotFound, LoginTargetRemoved, LoginUnavailable, LoginOutOfResources,
	// LoginMovedTemporarily, LoginMovedPermanently...
	Status iscsi.LoginStatus
	// Why explains a refusal. It is logged but never sent to the initiator.
	Why string
	// Redirect is the portal (address:port) to which a Moved status sends the initiator.
	Redirect string
	// CHAP lists the accounts with which the initiator may authenticate. It is empty if authentication is not
	// required.
	CHAP []*CHAP
	// PortalGroup is the target portal group tag of the portal that the login uses. Alias is the
	// target's alias, if it has one.
	PortalGroup uint16
	Alias       string
}

// Target is a target as SendTargets reports it.
type Target struct {
	Name    string
	Portals []Portal
}

// Portal is an address at which a target is served, as host:port. An IPv6 host is enclosed in brackets.
type Portal struct {
	Address string
	Group   uint16 // target portal group tag
}

// Nexus identifies a session at one node by the initiator port (name and ISID) and the target
// port (sections 4.4.3.1 and 10.1.2).
type Nexus struct {
	Initiator string
	ISID      iscsi.ISID
	Target    string // empty for discovery sessions
}

// Sessions looks up the existing sessions. Its methods may be called concurrently.
type Sessions interface {
	// Connection returns the connection ID of the session with nexus n. If tsih is not zero, it must also
	// match the session's TSIH.
	Connection(n Nexus, tsih uint16) (cid uint16, ok bool)
	// NewTSIH returns a TSIH that is not zero and that no session and no login in progress uses. It
	// returns false if there is none.
	NewTSIH() (uint16, bool)
}

// CHAP holds the credentials with which an initiator authenticates itself to a target. If MutualSecret is set, the
// target also authenticates itself to an initiator that requests mutual CHAP.
type CHAP struct {
	Account                  string      // the Authority's name for these credentials; never sent
	Algorithms               []Algorithm // allowed algorithms; if empty, all are allowed
	User, Secret             string
	MutualUser, MutualSecret string
}

// Validate checks that the credentials are usable, and returns an error that an administrator can act on.
// Call it before storing credentials, because a login against invalid ones fails with LoginTargetError.
func (c *CHAP) Validate() error {
	if c.User == "" || len(c.User) > iscsi.MaxUserName || len(c.MutualUser) > iscsi.MaxUserName {
		return fmt.Errorf("a CHAP user name must have 1 to %d bytes", iscsi.MaxUserName)
	}
	if err := ValidateSecret(c.Secret); err != nil {
		return err
	}
	for _, a := range c.Algorithms {
		if hashes[a] == nil {
			return fmt.Errorf("CHAP algorithm %d is not one of MD5 (5), SHA1 (6), SHA-256 (7), SHA3-256 (8)", a)
		}
	}
	if c.MutualSecret == "" {
		return nil
	}
	if c.MutualUser == "" {
		return errors.New("mutual CHAP needs a user name for the target")
	}
	if err := ValidateSecret(c.MutualSecret); err != nil {
		return fmt.Errorf("mutual %w", err)
	}
	// Section 9.2.1: "the same secret MUST NOT be used" in both directions.
	if c.Secret == c.MutualSecret {
		return errors.New("the CHAP secrets of initiator and target must differ")
	}
	return nil
}

// ValidateSecret checks the length of a CHAP secret: 12 to 255 bytes.
func ValidateSecret(secret string) error {
	if n := len(secret); n < iscsi.MinSecret || n > iscsi.MaxSecret {
		return fmt.Errorf("CHAP secret has %d bytes; it must have at least %d (96 bits, RFC 7143) and at most %d (some initiators accept only 16)",
			n, iscsi.MinSecret, iscsi.MaxSecret)
	}
	return nil
}
