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

// input is the word of a line after which the command's standard input follows, as in a shell.
const input = "<<<"

// JoinFlags converts a line that runs `petal setup` into the flags of the `petal node join` that setup runs. ok is false
// unless the token comes from standard input, because setup refuses a token on its command line.
func (l Line) JoinFlags() (flags Line, ok bool) {
	end := slices.Index(l, input)
	if end < 0 || l.Flag("--token") != "-" {
		return nil, false
	}
	flags = slices.Clone(l[2:end])
	flags[slices.Index(flags, "--token")+1] = l.Flag(input)
	return flags, true
}
