package meta

import (
	"errors"
	"fmt"
)

// Kind classifies the reason why a command was refused. Kinds work with errors.Is.
type Kind string

func (k Kind) Error() string { return string(k) }

const (
	ErrExists   Kind = "exists already"
	ErrNotFound Kind = "not found"
	ErrInvalid  Kind = "invalid"
	ErrInUse    Kind = "in use"
	ErrStale    Kind = "changed meanwhile"
	ErrOld      Kind = "out of date"
	ErrNotYet   Kind = "not yet"
	ErrNoQuorum Kind = "no quorum"
	ErrSlow     Kind = "its system drive is slow" // errors.Is treats it as ErrNoQuorum too
)

// Temporary reports whether the same command may be accepted later without an administrator's help.
func (k Kind) Temporary() bool {
	return k == ErrStale || k == ErrNotYet || k == ErrNoQuorum || k == ErrSlow
}

// Is makes ErrSlow an ErrNoQuorum for errors.Is.
func (k Kind) Is(target error) bool { return k == ErrSlow && target == ErrNoQuorum }

// Error describes a refused command: its subject, the reason, and what to do about it. A refused command
// changes nothing, except that some refusals are logged as events.
type Error struct {
	Kind   Kind
	Thing  string // such as `disk "data"`; if empty, Why is the whole message
	Why    string // details beyond Kind; may be empty
	Advice string
}

// Error returns the message without the advice.
func (e *Error) Error() string {
	if e.Thing == "" {
		return e.Why
	}
	s := e.Thing + ": " + string(e.Kind)
	if e.Why != "" {
		s += ": " + e.Why
	}
	return s
}

func (e *Error) Unwrap() error { return e.Kind }

// Hint returns advice for the administrator, which may be empty.
func (e *Error) Hint() string { return e.Advice }

// HintOf returns the hint of the first error in err's chain that has one.
func HintOf(err error) string {
	var h interface{ Hint() string }
	if errors.As(err, &h) {
		return h.Hint()
	}
	return ""
}

func refuse(k Kind, thing, why, hint string) error {
	return &Error{Kind: k, Thing: thing, Why: why, Advice: hint}
}

func namedNodeThing(name string) string { return fmt.Sprintf("node %q", name) }
func diskThing(name string) string      { return fmt.Sprintf("disk %q", name) }
func targetThing(name string) string    { return fmt.Sprintf("target %q", name) }
