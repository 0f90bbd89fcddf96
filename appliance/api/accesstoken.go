package api

import (
	"crypto/sha256"
	"encoding/base64"
	"net/url"
	"slices"
	"strings"
)

// AccessToken allows its holder to administer a cluster over the network. Its text form is the prefix
// "petal-access-", followed by these bytes in base64 (RFC 4648 section 5, no padding):
//
//	offset  length
//	 0       1      version
//	 1      32      SHA-256 of the certificate of the cluster's certificate authority
//	33      32      secret
//	65       4      the first 4 bytes of the SHA-256 of all preceding bytes
type AccessToken struct {
	Authority [32]byte // lets the client verify the cluster's nodes
	Secret    [32]byte // lets the nodes verify the client
}

const (
	accessPrefix  = "petal-access-"
	accessVersion = 1
	accessBytes   = 1 + 32 + 32 + 4
)

func (t AccessToken) String() string {
	b := append(append([]byte{accessVersion}, t.Authority[:]...), t.Secret[:]...)
	sum := sha256.Sum256(b)
	return accessPrefix + base64.RawURLEncoding.EncodeToString(append(b, sum[:4]...))
}

// ParseAccessToken parses the text of a token. It ignores surrounding white space. The error is
// an *Error.
func ParseAccessToken(text string) (t AccessToken, err error) {
	code, ok := strings.CutPrefix(strings.TrimSpace(text), accessPrefix)
	if !ok && strings.HasPrefix(code, "petal-") {
		return t, &Error{Kind: Unauthorized, Message: "this is a join token for nodes, not an access token",
			Advice: "`petal auth token create` creates an access token"}
	}
	b := []byte{}
	if ok && len(code) == base64.RawURLEncoding.EncodedLen(accessBytes) {
		b, _ = base64.RawURLEncoding.Strict().DecodeString(code)
	}
	if len(b) == accessBytes {
		t.Authority, t.Secret = [32]byte(b[1:]), [32]byte(b[33:])
	}
	if len(b) != accessBytes || t.String() != accessPrefix+code {
		return AccessToken{}, &Error{Kind: Unauthorized, Message: "this is not a complete access token",
			Advice: "copy it again, or create a new one with `petal auth token create`"}
	}
	return t, nil
}

// Role determines which operations a caller may use.
type Role string

// The roles. Each role includes the ones before it.
const (
	Viewer   Role = "viewer"   // reads everything except secrets and the contents of disks
	Creator  Role = "creator"  // creates, grows, snapshots and restores disks, but deletes, exports and unprotects nothing
	Operator Role = "operator" // manages disks, targets, sessions and maintenance
	Admin    Role = "admin"    // manages nodes and access tokens, and may accept the loss of data
)

// Replica is the role of another cluster that replicates disks to this one. It may create replicas and add snapshots to
// them, and sees only those replicas. It neither includes any other role nor is included in one.
const Replica Role = "replica"

var roles = []Role{Viewer, Creator, Operator, Admin}

// May reports whether the role r permits everything that the given role permits.
func (r Role) May(need Role) bool {
	needed := slices.Index(roles, need)
	return needed >= 0 && slices.Index(roles, r) >= needed
}

// Caller is the sender of a request.
type Caller struct {
	Name string // for example "token ci" or "uid 0"
	Role Role

	Access string // name of its access token; empty on the admin socket
	Prefix string // if not empty, the caller may use only the objects whose names begin with this text
	Host   string // if not empty, the caller may use only this host and its disks
}

// Narrow reports whether the caller is limited to a part of the cluster.
func (c Caller) Narrow() bool { return c.Prefix != "" || c.Host != "" || c.Role == Replica }

// Removal holds the options for removing a maker of access tokens: a token, a user or the OpenID provider.
type Removal struct {
	MadeTokens string `query:"made_tokens" enum:"remove,keep" doc:"what becomes of the access tokens that it has made; needed if one of them is valid"`
}

// The values of Removal.MadeTokens.
const (
	RemoveMade = "remove" // also the tokens that those have made
	KeepMade   = "keep"
)

func (r Removal) query() string {
	if r.MadeTokens == "" {
		return ""
	}
	return "?made_tokens=" + url.QueryEscape(r.MadeTokens)
}
