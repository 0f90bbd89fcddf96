package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
)

// The limits for a request and for the error that refuses it. docs/api.md lists them.
const (
	maxBody     = 1 << 20             // a body must be shorter than this many bytes; enough for an access list of 1024 names
	bodyTimeout = 5 * time.Second     // for the arrival of a body
	maxPath     = 4096                // bytes of a path, as it is sent
	maxText     = protocol.MaxText    // bytes of a name or another value in the path, the query or the body
	maxList     = 4096                // entries of a list in the body, and parameters of the query
	maxValues   = 16384               // keys and values of a whole body
	maxDepth    = 8                   // lists and objects inside each other
	maxMessage  = protocol.MaxMessage // bytes of a message, a hint or a warning
	maxFaults   = 5                   // validation errors that one response lists
)

func overLimit(what string, limit int) *api.Error {
	return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the request has %s; the limit is %d", what, limit),
		Advice: "correct the request; docs/api.md lists the limits"}
}

func checkText(text, where string) error {
	if len(text) > maxText {
		return overLimit(fmt.Sprintf("a value of %d bytes in its %s", len(text), where), maxText)
	}
	return nil
}

// checkURL checks the names in a path and the parameters of a query against their limits.
func checkURL(u *url.URL) error {
	for escaped := range strings.SplitSeq(u.EscapedPath(), "/") {
		name, _ := url.PathUnescape(escaped) // the server has parsed it before
		if err := checkText(name, "path"); err != nil {
			return err
		}
	}
	if n := strings.Count(u.RawQuery, "&") + 1; n > maxList {
		return overLimit(fmt.Sprintf("%d parameters in its query", n), maxList)
	}
	for _, values := range u.Query() {
		for _, value := range values {
			if err := checkText(value, "query"); err != nil {
				return err
			}
		}
	}
	return nil
}

// readBody reads the JSON body of a request and checks it against the limits. A body within the limits takes
// little time and memory to parse and validate.
func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	tooLong := overLimit("too many bytes in its body", maxBody-1)
	if r.ContentLength >= maxBody {
		return nil, tooLong
	}
	http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBody))
	switch {
	case len(body) == maxBody:
		return nil, tooLong
	case err != nil:
		return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the body of the request was incomplete, or took longer than %v", bodyTimeout),
			Advice: "send it again"}
	case len(body) == 0: // huma's validation refuses an empty body if the operation needs one
		return nil, nil
	}
	return body, checkJSON(body)
}

// checkJSON checks the syntax and the limits of a body. The error quotes no part of it.
func checkJSON(body []byte) error {
	if !json.Valid(body) {
		message := "the body of the request is not valid JSON"
		if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(body, &struct{}{})); ok {
			message += fmt.Sprintf(" (at byte %d)", syntax.Offset)
		}
		return &api.Error{Kind: api.Invalid, Message: message, Advice: seeDescription}
	}
	type level struct {
		list    bool
		entries int
	}
	open := []level{{}}
	d := json.NewDecoder(bytes.NewReader(body))
	d.UseNumber()
	for values := 0; ; {
		token, err := d.Token()
		if err != nil {
			return nil // the syntax is valid, so the error can only mean the end of the body
		}
		if token == json.Delim(']') || token == json.Delim('}') {
			open = open[:len(open)-1]
			continue
		}
		inside := &open[len(open)-1]
		if inside.entries++; inside.list && inside.entries > maxList {
			return overLimit("too many entries in a list", maxList)
		}
		if values++; values > maxValues {
			return overLimit("too many keys and values", maxValues)
		}
		switch token := token.(type) {
		case json.Delim:
			if open = append(open, level{list: token == '['}); len(open)-1 > maxDepth {
				err = overLimit("too many levels of nested lists and objects", maxDepth)
			}
		case string:
			err = checkText(token, "body")
		case json.Number:
			err = checkText(string(token), "body")
		}
		if err != nil {
			return err
		}
	}
}
