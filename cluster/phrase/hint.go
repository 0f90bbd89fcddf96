package phrase

import "errors"

// HintOf returns the advice of the first error in err's chain that has a method Hint, or "" if there is none.
func HintOf(err error) string {
	var h interface{ Hint() string }
	if errors.As(err, &h) {
		return h.Hint()
	}
	return ""
}
