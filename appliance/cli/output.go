package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jedib0t/go-pretty/v6/text"

	"petal/appliance/api"
	"petal/appliance/config"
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

// done prints, with --json, what was done to which thing. Without --json it prints nothing, which
// means success.
func (c *call) done(what, thing string) error {
	return c.result(map[string]string{what: thing}, func(io.Writer) {})
}

// columns prints a table; a header that begins with ">" is aligned right. A cell is one line. The
// table goes out with one write, since it may have tens of thousands of rows.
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
			left, right := "", strings.Repeat(" ", widths[i]-cellWidth(cell))
			if strings.HasPrefix(headers[i], ">") {
				left, right = right, left
			}
			out = append(append(append(append(out, left...), cell...), right...), "  "...)
		}
		out = append(bytes.TrimRight(out, " "), '\n')
	}
	w.Write(out)
}

// cellWidth returns how many columns of a terminal a text takes.
func cellWidth(cell string) int {
	for i := range len(cell) {
		if cell[i] >= utf8.RuneSelf {
			return text.StringWidth(cell)
		}
	}
	return len(cell)
}

// facts prints names and values, one line each.
func facts(w io.Writer, pairs ...string) {
	width := 0
	for i := 0; i < len(pairs); i += 2 {
		width = max(width, len(pairs[i]))
	}
	for i := 0; i < len(pairs); i += 2 {
		fmt.Fprintf(w, "%-*s  %s\n", width, pairs[i], pairs[i+1])
	}
}

func size(n uint64) string { return config.FormatSize(n) }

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

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
