package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Error is one problem in a configuration.
type Error struct {
	File    string `json:"file"`
	Line    int    `json:"line,omitempty"`  // counted from 1; 0 if the problem has no line
	Key     string `json:"key,omitempty"`   // dotted, "brick[1].path"; empty for syntax errors
	Value   string `json:"value,omitempty"` // approximately as it was written; empty if there is none
	Problem string `json:"problem"`
	Advice  string `json:"hint,omitempty"` // how to solve the problem
}

// Error returns everything except the advice: "petal.toml:12: cache.size = 1MiB: problem".
func (e Error) Error() string {
	var b strings.Builder
	b.WriteString(e.File)
	if e.Line > 0 {
		fmt.Fprintf(&b, ":%d", e.Line)
	}
	b.WriteString(": ")
	if e.Key != "" {
		b.WriteString(e.Key)
		if e.Value != "" {
			b.WriteString(" = " + e.Value)
		}
		b.WriteString(": ")
	}
	b.WriteString(e.Problem)
	return b.String()
}

func (e Error) Hint() string { return e.Advice }

// Errors holds all problems in one file, in line order. When it is returned as an error, it is never empty.
type Errors []Error

func (e Errors) Error() string {
	parts := make([]string, len(e))
	for i := range e {
		parts[i] = e[i].Error()
		if i < len(e)-1 && e[i].Advice != "" {
			parts[i] += "\nhint: " + e[i].Advice
		}
	}
	return strings.Join(parts, "\n")
}

// Hint returns the advice for the last error. The advice for the other errors is part of the text that the
// method Error returns.
func (e Errors) Hint() string { return e[len(e)-1].Advice }

func (e Errors) sorted() Errors {
	slices.SortStableFunc(e, func(a, b Error) int { return cmp.Compare(a.Line, b.Line) })
	return e
}

// problem describes an invalid value. The reader adds the key and the line.
type problem struct{ text, hint string }

func (p problem) Error() string { return p.text }
func (p problem) Hint() string  { return p.hint }

func bad(hint, format string, args ...any) error {
	return problem{fmt.Sprintf(format, args...), hint}
}
