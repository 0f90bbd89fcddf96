package api

import "slices"

// Role determines which operations a caller may use.
type Role string

// The roles. Each role includes the ones before it.
const (
	Viewer   Role = "viewer"   // reads everything except secrets and the contents of disks
	Operator Role = "operator" // manages disks, targets, sessions and maintenance
	Admin    Role = "admin"    // manages nodes and access tokens, and may accept the loss of data
)

var roles = []Role{Viewer, Operator, Admin}

// May reports whether r includes the role need.
func (r Role) May(need Role) bool {
	needed := slices.Index(roles, need)
	return needed >= 0 && slices.Index(roles, r) >= needed
}

// Caller is the sender of a request.
type Caller struct {
	Name string // for example "token ci" or "uid 0"
	Role Role
}
