package api

import (
	"errors"
	"net/http"
)

// Kind classifies errors for programs.
type Kind string

// The kinds, and the HTTP status that each is sent with.
const (
	Invalid     Kind = "invalid"     // 422: the request can never succeed
	NotFound    Kind = "not_found"   // 404
	Exists      Kind = "exists"      // 409
	InUse       Kind = "in_use"      // 409: the request would succeed with force, or later
	NoSpace     Kind = "no_space"    // 507
	Unavailable Kind = "unavailable" // 503: the node cannot do it now
	Unreachable Kind = "unreachable" // never sent by a node: the client could not reach it
	Internal    Kind = "internal"    // 500

	Unauthorized Kind = "unauthorized" // 401: the token is missing or unknown
	Forbidden    Kind = "forbidden"    // 403: the token's role does not allow it
)

var kindStatus = map[Kind]int{
	Invalid: http.StatusUnprocessableEntity, NotFound: http.StatusNotFound, Exists: http.StatusConflict, InUse: http.StatusConflict,
	NoSpace: http.StatusInsufficientStorage, Unavailable: http.StatusServiceUnavailable, Internal: http.StatusInternalServerError,
	Unauthorized: http.StatusUnauthorized, Forbidden: http.StatusForbidden,
}

// Error is the body of every response that reports a failure.
type Error struct {
	Kind    Kind   `json:"kind"`
	Message string `json:"message" doc:"what happened, and to which object"`
	Advice  string `json:"hint,omitempty" doc:"what to do about it"`
}

func (e *Error) Error() string { return e.Message }

// Hint returns advice on what to do about the error. It may be empty.
func (e *Error) Hint() string { return e.Advice }

// GetStatus returns the HTTP status for the error.
func (e *Error) GetStatus() int {
	if s, ok := kindStatus[e.Kind]; ok {
		return s
	}
	return http.StatusInternalServerError
}

// IsKind reports whether err is, or wraps, an *Error of the given kind.
func IsKind(err error, kind Kind) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Kind == kind
}
