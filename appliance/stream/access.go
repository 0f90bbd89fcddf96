package stream

import "net/netip"

// Access holds the access rules that a disk had when the stream was made. Groups are replaced by their members.
type Access struct {
	Initiators []string       `json:"initiators,omitempty"` // empty: all
	Subnets    []netip.Prefix `json:"subnets,omitempty"`    // empty: all

	// Accounts are keyed by initiator; "" is the default account. Only streams that replication sends over
	// TLS include them.
	Accounts map[string]Account `json:"accounts,omitempty"`

	// Closed means that the received disk must not be exported by default. Either the source disk has
	// rules that the stream does not carry, or it allows no initiator.
	Closed bool `json:"closed,omitempty"`
}

// Account is a CHAP account with its secrets in the clear.
type Account struct {
	User         string `json:"user"`
	Secret       string `json:"secret"`
	MutualUser   string `json:"mutual_user,omitempty"`
	MutualSecret string `json:"mutual_secret,omitempty"`
}
