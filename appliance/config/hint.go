package config

// WithHint returns err together with advice for the administrator, which its Hint method returns.
func WithHint(err error, hint string) error { return hintedError{err, hint} }

type hintedError struct {
	error
	hint string
}

func (e hintedError) Hint() string  { return e.hint }
func (e hintedError) Unwrap() error { return e.error }

// UsageError reports an invalid command line.
type UsageError struct{ Text, Advice string }

func Usage(text, hint string) error { return UsageError{text, hint} }

func (e UsageError) Error() string { return e.Text }
func (e UsageError) Hint() string  { return e.Advice }
