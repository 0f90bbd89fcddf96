package operator

import (
	"slices"
	"strings"
)

// Line is a command line that a World interprets.
type Line []string

// Is reports whether the line begins with the words of a command.
func (l Line) Is(command string) bool {
	words := strings.Fields(command)
	return len(l) >= len(words) && slices.Equal(l[:len(words)], words)
}

// Has reports whether the line has a flag.
func (l Line) Has(flag string) bool { return slices.Contains(l, flag) }

// Flag returns the word after a flag, or "".
func (l Line) Flag(flag string) string {
	if i := slices.Index(l, flag); i >= 0 && i+1 < len(l) {
		return l[i+1]
	}
	return ""
}
