package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/config"
)

// report prints an error and its hint, as text or as a line of JSON.
func report(w io.Writer, err error, asJSON bool) {
	if _, printed := errors.AsType[statusError](err); err == nil || printed {
		return
	}
	if asJSON {
		writeLine(w, failureOf(err))
		return
	}
	text := err.Error()
	if !strings.HasPrefix(text, "petal ") { // otherwise the text begins with its command
		text = "petal: " + strings.TrimPrefix(text, "petal: ")
	}
	fmt.Fprintln(w, text)
	if hint := config.HintOf(err); hint != "" {
		fmt.Fprintf(w, "hint: %s\n", hint)
	}
}

// failure is the form of an error with --json: one line on standard error.
type failure struct {
	api.Error
	ExitStatus int            `json:"exit_status"`
	Problems   []config.Error `json:"problems,omitempty"` // the problems of a petal.toml
}

// The kinds of failure, in addition to those of package api.
const (
	kindFailed api.Kind = "failed"
	kindUsage  api.Kind = "usage"
	kindConfig api.Kind = "config"
	kindDamage api.Kind = "damage"
)

func failureOf(err error) failure {
	f := failure{Error: api.Error{Kind: kindFailed, Message: err.Error(), Advice: config.HintOf(err)}, ExitStatus: exitCode(err)}
	switch f.ExitStatus {
	case exitUsage:
		f.Kind = kindUsage
	case exitConfig:
		f.Kind = kindConfig
		errors.As(err, (*config.Errors)(&f.Problems))
	case exitDamage:
		f.Kind = kindDamage
	case exitRefused:
		f.Kind = api.InUse
	}
	if refused, ok := errors.AsType[*api.Error](err); ok {
		f.Kind = refused.Kind
	}
	return f
}

func writeLine(w io.Writer, v any) {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	e.Encode(v)
}

// wantsJSON reports whether a command line contains --json, even if it is invalid otherwise.
func wantsJSON(args []string) bool {
	if end := slices.Index(args, "--"); end >= 0 {
		args = args[:end]
	}
	return slices.ContainsFunc(args, func(a string) bool { return a == "--json" || a == "-json" || a == "--json=true" })
}

// say prints a message for the user. With --json it prints a note in JSON.
func (c *call) say(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if c.Bool("json") {
		writeLine(c.err, map[string]string{"note": strings.TrimPrefix(text, "petal: ")})
		return
	}
	fmt.Fprintln(c.err, text)
}
