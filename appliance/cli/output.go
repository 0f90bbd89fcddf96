package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jedib0t/go-pretty/v6/text"

	"petal/appliance/api"
	"petal/appliance/attach"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

// result prints v as JSON if --json was given. Otherwise it calls human to print text.
func (c *call) result(v any, human func(w io.Writer)) error {
	if !c.Bool("json") {
		human(c.out)
		return nil
	}
	e := json.NewEncoder(c.out)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// done is like show, for a command that changes something. With --json it prints an object with one field,
// such as {"deleted": "data"}. Otherwise it prints nothing.
func (c *call) done(what, thing string, err error) error {
	return show(c, map[string]string{what: thing}, err, func(io.Writer, map[string]string) {})
}

// show returns err if it is not nil. Otherwise it prints v as JSON, or as text by calling human.
func show[T any](c *call, v T, err error, human func(io.Writer, T)) error {
	if err != nil {
		return err
	}
	return c.result(v, func(w io.Writer) { human(w, v) })
}

// line is like show for a result whose text is one line.
func (c *call) line(v any, err error, format string, args ...any) error {
	return show(c, v, err, func(w io.Writer, _ any) { fmt.Fprintf(w, format+"\n", args...) })
}

// listing returns the run function of a command that prints the result of one request without arguments.
func listing[T any](fetch func(*api.Client, context.Context) (T, error), human func(io.Writer, T)) func(*call) error {
	return func(c *call) error {
		v, err := fetch(c.node(), c.ctx())
		return show(c, v, err, human)
	}
}

// onName returns the run function of a command that passes its only argument to one request, and reports
// success with call.done.
func onName(what string, request func(*api.Client, context.Context, string) error) func(*call) error {
	return func(c *call) error {
		return c.done(what, c.arg(0), request(c.node(), c.ctx(), c.arg(0)))
	}
}

// columns prints a table. A column whose header begins with ">" is aligned to the right. Cells must not contain
// newlines. The table is written with one call, because it may have tens of thousands of rows.
func columns(w io.Writer, headers []string, rows [][]string) {
	head, widths := make([]string, len(headers)), make([]int, len(headers))
	for i, h := range headers {
		head[i] = strings.ToUpper(strings.TrimPrefix(h, ">"))
	}
	rows = append([][]string{head}, rows...)
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], cellWidth(cell))
		}
	}
	var out []byte
	for _, row := range rows {
		for i, cell := range row {
			var left, right string
			if strings.HasPrefix(headers[i], ">") {
				left = strings.Repeat(" ", widths[i]-cellWidth(cell))
			} else if i < len(row)-1 { // the last column may be very wide, and needs no padding
				right = strings.Repeat(" ", widths[i]-cellWidth(cell))
			}
			out = append(append(append(append(out, left...), cell...), right...), "  "...)
		}
		out = append(bytes.TrimRight(out, " "), '\n')
	}
	w.Write(out)
}

func cellWidth(cell string) int {
	for i := range len(cell) {
		if cell[i] >= utf8.RuneSelf {
			return text.StringWidth(cell)
		}
	}
	return len(cell)
}

// facts prints pairs of names and values, one pair on each line.
func facts(w io.Writer, pairs ...string) {
	width := 0
	for i := 0; i < len(pairs); i += 2 {
		width = max(width, len(pairs[i]))
	}
	for i := 0; i < len(pairs); i += 2 {
		fmt.Fprintf(w, "%-*s  %s\n", width, pairs[i], pairs[i+1])
	}
}

func size(n uint64) string { return phrase.CompactSize(n) }

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func ago(t time.Time) string { return time.Since(t).Round(time.Second).String() }

func exports(list []api.Export) string {
	parts := make([]string, len(list))
	for i, e := range list {
		parts[i] = fmt.Sprintf("%s/%d", e.Target, e.LUN)
	}
	return orDash(strings.Join(parts, " "))
}

func orDash(s string) string { return cmp.Or(s, "-") }

func spaced(words []string) string { return orDash(strings.Join(words, " ")) }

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
	if hint := phrase.HintOf(err); hint != "" {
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
	f := failure{Error: api.Error{Kind: kindFailed, Code: attach.CodeOf(err), Message: err.Error(), Advice: phrase.HintOf(err)}, ExitStatus: exitCode(err)}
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

// wantsJSON reports whether a command line contains --json, even if the rest of the command line is invalid.
func wantsJSON(args []string) bool {
	if end := slices.Index(args, "--"); end >= 0 {
		args = args[:end]
	}
	return slices.ContainsFunc(args, func(a string) bool { return a == "--json" || a == "-json" || a == "--json=true" })
}

// note is the form of a message with --json: one line on standard error.
type note struct {
	Text string `json:"note"`
	Code string `json:"code,omitempty"`
}

// The codes of the notes on which programs act.
const (
	noteNoQuorum    = "no_quorum"
	noteNotAttached = "not_attached"
)

// say prints a message for the user. With --json it prints a note in JSON.
func (c *call) say(format string, args ...any) { c.sayCoded("", fmt.Sprintf(format, args...)) }

// sayCoded is like say, and gives the note a code.
func (c *call) sayCoded(code, text string) {
	if c.Bool("json") {
		writeLine(c.err, note{strings.TrimPrefix(text, "petal: "), code})
		return
	}
	fmt.Fprintln(c.err, text)
}
