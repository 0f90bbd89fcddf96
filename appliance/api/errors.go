package api

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"unicode"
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
	Forbidden    Kind = "forbidden"    // 403: the token's role or prefix does not allow it
)

var kindStatus = map[Kind]int{
	Invalid: http.StatusUnprocessableEntity, NotFound: http.StatusNotFound, Exists: http.StatusConflict, InUse: http.StatusConflict,
	NoSpace: http.StatusInsufficientStorage, Unavailable: http.StatusServiceUnavailable, Internal: http.StatusInternalServerError,
	Unauthorized: http.StatusUnauthorized, Forbidden: http.StatusForbidden,
}

// Code tells errors of one kind apart, where programs need that. Most errors have none, and later versions may add codes.
type Code string

// The codes. Archived belongs to the kind Invalid, DriveFilled to NoSpace, and the others to InUse.
const (
	HasSessions Code = "has_sessions"  // the disk or target has iSCSI sessions
	NodeSilent  Code = "node_silent"   // no session is known, but a node that may have one has not answered
	HostAbsent  Code = "host_absent"   // there is no session, but a host may still have the disk mounted
	HostShutOut Code = "host_shut_out" // the request would admit or forget a host that has lost its access without logging out
	HostResumes Code = "host_resumes"  // a host that the request would admit is trying to resume an old session
	Archived    Code = "archived"      // a file of a backup store must first be retrieved from an archive
	DriveFilled Code = "drive_filled"  // a stream was stopped at the space that a drive reserves for hosts
)

// Error is the body of every response that reports a failure.
type Error struct {
	Kind    Kind   `json:"kind"`
	Message string `json:"message" doc:"what happened, and to which object"`
	Advice  string `json:"hint,omitempty" doc:"what to do about it"`
	Code    Code   `json:"code,omitempty" doc:"the cause, for programs: has_sessions, node_silent, host_absent, host_shut_out, host_resumes, archived or drive_filled; most errors have none"`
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

// anyToken matches join tokens and access tokens. It also matches an access token that has been converted to
// lower case.
var anyToken = regexp.MustCompile(`petal-(access-|A)[\w-]{60,}`)

// anyKey matches the private key of backups.
var anyKey = regexp.MustCompile(`(?i)AGE-SECRET-KEY-1[0-9A-Z]+`)

// Excerpt makes a text safe for a response or a log. It hides tokens and keys, which users sometimes paste in place of
// a name. If the text is then longer than limit bytes, it replaces the middle with a note of how many bytes
// were omitted. limit must be at least 64.
func Excerpt(text string, limit int) string {
	if strings.Contains(text, "petal-") {
		text = anyToken.ReplaceAllLiteralString(text, "[token]")
	}
	if strings.Contains(text, "-KEY-1") || strings.Contains(text, "-key-1") {
		text = anyKey.ReplaceAllLiteralString(text, "[key]")
	}
	if len(text) <= limit {
		return text
	}
	const room = 32 // bytes reserved for the note
	keep := (limit - room) / 2
	head, tail := strings.ToValidUTF8(text[:keep], ""), strings.ToValidUTF8(text[len(text)-keep:], "")
	return fmt.Sprintf("%s[%d bytes cut]%s", head, len(text)-len(head)-len(tail), tail)
}

// OneLine makes a text safe for a terminal or a header. It writes newlines, escape sequences and other unprintable
// characters as Go escapes, such as \n and \x1b.
func OneLine(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}
