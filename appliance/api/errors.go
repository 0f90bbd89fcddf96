package api

import "net/http"

// Kind classifies errors for programs.
type Kind string

// The kinds, and the HTTP status that each is sent with.
const (
	Invalid     Kind = "invalid"     // 422: the request can never succeed
	NotFound    Kind = "not_found"   // 404
	Exists      Kind = "exists"      // 409
	InUse       Kind = "in_use"      // 409: the request would succeed with force, or later
	NoSpace     Kind = "no_space"    // 507
	Unavailable Kind = "unavailable" // 503: the node can't do it at present
	Unreachable Kind = "unreachable" // never sent: the client could not reach a node
	Internal    Kind = "internal"    // 500

	Unauthorized Kind = "unauthorized" // 401: no token that the cluster knows
	Forbidden    Kind = "forbidden"    // 403: the token's role does not allow it
)

var kindStatus = map[Kind]int{
	Invalid: http.StatusUnprocessableEntity, NotFound: http.StatusNotFound, Exists: http.StatusConflict, InUse: http.StatusConflict,
	NoSpace: http.StatusInsufficientStorage, Unavailable: http.StatusServiceUnavailable, Internal: http.StatusInternalServerError,
	Unauthorized: http.StatusUnauthorized, Forbidden: http.StatusForbidden,
}

// Error is the body of every answer that reports a failure.
type Error struct {
	Kind    Kind   `json:"kind"`
	Message string `json:"message" doc:"what happened, naming the thing"`
	Advice  string `json:"hint,omitempty" doc:"what to do about it"`
}

func (e *Error) Error() string { return e.Message }

// Hint says what to do about the error. It may be empty.
func (e *Error) Hint() string { return e.Advice }

// GetStatus returns the HTTP status. Package huma calls it.
func (e *Error) GetStatus() int {
	if s, ok := kindStatus[e.Kind]; ok {
		return s
	}
	return http.StatusInternalServerError
}
