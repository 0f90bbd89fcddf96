package change

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Limits of texts that several parts of the state store, in bytes.
const (
	MaxTargetName = 223 // of any iSCSI name; RFC 7143 section 4.2.7.1
	MaxEventKind  = 32  // of Event.Kind, and of the names from which kinds are derived
	maxEventText  = 500
	maxWho        = 100
)

// AdviceName is the advice for a name that IsName rejects.
const AdviceName = "use 1 to 63 of a-z, 0-9, '-', '_' and '.', beginning with a letter or digit"

var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

// IsName reports whether text has the form of the name of a disk. Groups and the prefixes of tokens have it too.
func IsName(text string) bool { return validName.MatchString(text) }

// UserText shortens the name of a user for the text of an event.
func UserText(who string) string { return strings.ToValidUTF8(who[:min(len(who), maxWho)], "") }

// Printable reports whether s is valid UTF-8 of at most max bytes, without control characters and commas.
func Printable(s string, max int) bool {
	return len(s) <= max && utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f || r == ',' })
}

// Truncate shortens a text to the greatest length of an event, without splitting a character.
func Truncate(text string) string {
	if len(text) > maxEventText {
		return strings.ToValidUTF8(text[:maxEventText], "")
	}
	return text
}

// SomeOf lists up to eight names. The result is stored in events, and nodes of all releases must produce the same
// events, so the format must never change. For that reason SomeOf does not use package phrase.
func SomeOf(names []string) string {
	const most = 8
	if len(names) > most {
		return strings.Join(names[:most], ", ") + fmt.Sprintf(" and %d more", len(names)-most)
	}
	return strings.Join(names, ", ")
}
