package change

// Kind classifies the reason why a command was refused. Kinds work with errors.Is.
type Kind string

// Error returns the name of the kind.
func (k Kind) Error() string { return string(k) }

// The kinds of refusals.
const (
	ErrExists   Kind = "exists already"
	ErrNotFound Kind = "not found"
	ErrInvalid  Kind = "invalid"
	ErrInUse    Kind = "in use"
	ErrQuota    Kind = "quota exceeded"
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
	Why    string // a full clause that makes sense without Kind; may be empty
	Advice string
}

// Error returns the message without the advice.
func (e *Error) Error() string {
	switch {
	case e.Thing == "":
		return e.Why
	case e.Why == "":
		return e.Thing + ": " + string(e.Kind)
	case e.Kind.vague():
		return e.Thing + ": " + e.Why
	}
	return e.Thing + ": " + string(e.Kind) + ": " + e.Why
}

// vague reports whether the kind covers so many cases that its name would mislead next to the exact reason.
// A limit that is reached, for example, is of the kind ErrInUse.
func (k Kind) vague() bool {
	return k == ErrInvalid || k == ErrInUse || k == ErrQuota || k == ErrStale || k == ErrOld || k == ErrNotYet
}

// Unwrap returns the Kind, for errors.Is.
func (e *Error) Unwrap() error { return e.Kind }

// Hint returns advice for the administrator, which may be empty.
func (e *Error) Hint() string { return e.Advice }

// Refuse returns the *Error with which a command is refused. The arguments are its fields.
func Refuse(k Kind, thing, why, hint string) error {
	return &Error{Kind: k, Thing: thing, Why: why, Advice: hint}
}
