package server

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/validation"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
)

// bounded returns a copy of e that is safe to send and to log: shortened, and without tokens.
func bounded(e *api.Error) *api.Error {
	return &api.Error{Kind: e.Kind, Code: e.Code, Message: api.Excerpt(e.Message, maxMessage), Advice: api.Excerpt(e.Advice, maxMessage)}
}

func asError(err error) *api.Error {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e
	}
	out := &api.Error{Kind: api.Internal, Message: err.Error()}
	var h interface{ Hint() string }
	if errors.As(err, &h) {
		out.Advice = h.Hint()
	}
	return out
}

const seeDescription = "GET /openapi.json describes every request"

// newHumaError replaces huma's own error document, which has no hint and quotes the request.
func newHumaError(h huma.Context, status int, message string, errs ...error) huma.StatusError {
	if h == nil || callOf(h.Context()) == nil {
		return huma.NewError(status, message, errs...)
	}
	c := callOf(h.Context())
	return c.end(describeFaults(status, message, errs, c.secret))
}

// describeFaults lists the first validation errors that huma has found in a request. It never quotes values. If
// secret is true it does not quote unknown keys either, because a typing error can turn a secret into a key.
func describeFaults(status int, message string, errs []error, secret bool) *api.Error {
	kind := api.Internal
	switch {
	case status == http.StatusNotFound:
		kind = api.NotFound
	case status >= 400 && status < 500:
		kind = api.Invalid
	}
	var faults []string
	for _, err := range errs[:min(len(errs), maxFaults)] {
		if err != nil {
			faults = append(faults, describeFault(err, secret))
		}
	}
	if len(errs) > maxFaults {
		faults = append(faults, fmt.Sprintf("and %d more", len(errs)-maxFaults))
	}
	if len(faults) > 0 {
		message += ": " + strings.Join(slices.Compact(faults), "; ")
	}
	return &api.Error{Kind: kind, Message: message, Advice: seeDescription}
}

func describeFault(err error, secret bool) string {
	fault, ok := errors.AsType[*huma.ErrorDetail](err)
	if !ok {
		return api.Excerpt(err.Error(), maxRefusedValue)
	}
	what, where := fault.Message, fault.Location
	switch {
	case secret && what == validation.MsgUnexpectedProperty:
		where = "in the body; its name is not shown because the request may hold a secret"
	case strings.HasPrefix(what, "json:"): // the decoder's message quotes the number
		what = "a number is not valid for its field"
	case strings.HasPrefix(what, huma.ErrUnknownContentType.Error()):
		what = "the Content-Type must be application/json"
	}
	return fmt.Sprintf("%s (%s)", api.Excerpt(what, maxRefusedValue), api.Excerpt(where, maxRefusedValue/2))
}

// writeError responds to a request that is refused before it reaches the Service. The connection is closed
// afterwards, because the request's body may be unread.
func writeError(w http.ResponseWriter, err error) {
	e := asError(err)
	if e.Kind == api.Unauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	text, _ := json.Marshal(e) // cannot fail
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)+1))
	w.Header().Set("Connection", "close")
	w.WriteHeader(e.GetStatus())
	w.Write(append(text, '\n'))
}

// lingerLimit is how long the server keeps reading and discarding the body of a refused request.
const lingerLimit = time.Second

// lingering wraps a handler that may refuse a request with writeError. After a refusal, it flushes the
// response and then discards what the client is still sending. If the connection were closed first, the
// client could see a broken pipe instead of the response.
func lingering(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r)
		if r.ContentLength == 0 || w.Header().Get("Connection") != "close" {
			return
		}
		if control := http.NewResponseController(w); control.Flush() == nil && control.SetReadDeadline(time.Now().Add(lingerLimit)) == nil {
			io.Copy(io.Discard, r.Body)
		}
	})
}

// minBare is the minimum length at which redact replaces a value that is not in quotes. A shorter value could
// match an ordinary word of the message. Skipping such values is safe, because every valid secret is longer.
const minBare = 8

// redact finds the values of a request's body in a message, and replaces them with placeholders such as
// <user>. It does this for all fields, not only the secret ones, because the sender may have put a secret
// into the wrong field.
func redact(message string, body any) string {
	var found []protocol.Field
	for _, f := range protocol.FieldsOf(body) {
		trimmed := strings.TrimSpace(f.Value)
		for _, form := range slices.Compact([]string{f.Value, trimmed, strings.ToLower(trimmed)}) {
			if quoted := strconv.Quote(form); strings.Contains(message, quoted) {
				found = append(found, protocol.Field{Place: `"` + f.Place + `"`, Value: quoted, Secret: f.Secret})
			}
			if len(form) >= minBare && strings.Contains(message, form) {
				found = append(found, protocol.Field{Place: f.Place, Value: form, Secret: f.Secret})
			}
		}
	}
	rank := func(f protocol.Field) int { // the longest match wins, and a secret wins a tie
		if f.Secret {
			return 2*len(f.Value) + 1
		}
		return 2 * len(f.Value)
	}
	slices.SortStableFunc(found, func(a, b protocol.Field) int { return cmp.Compare(rank(b), rank(a)) })
	var pairs []string
	for _, f := range found {
		pairs = append(pairs, f.Value, f.Place)
	}
	return strings.NewReplacer(pairs...).Replace(message)
}
