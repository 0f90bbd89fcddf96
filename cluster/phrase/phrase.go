// Package phrase formats counts, lists and sizes for messages that people read, and finds the advice in an error.
//
// It imports only the standard library, so both the cluster and the appliance can use it. Programs must not parse
// the text that it produces. They should read petal's JSON output instead.
package phrase

import (
	"strconv"
	"strings"
	"time"
	"unicode"
)

type integer interface {
	~int | ~int32 | ~int64 | ~uint | ~uint16 | ~uint32 | ~uint64
}

// Number formats n in groups of three digits: "900,085".
func Number[N integer](n N) string {
	if n < 0 {
		return "-" + Number(uint64(-int64(n)))
	}
	text := strconv.FormatUint(uint64(n), 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// Count returns n with a noun in the matching form: "1 disk", "3 copies".
func Count[N integer](n N, noun string) string { return Number(n) + " " + Plural(n, noun) }

// Plural returns noun if n is 1, and its regular plural otherwise. Use Pick for irregular words.
func Plural[N integer](n N, noun string) string {
	stem, endsInY := strings.CutSuffix(noun, "y")
	switch {
	case n == 1:
		return noun
	case endsInY && stem != "" && !strings.ContainsAny(stem[len(stem)-1:], "aeou"):
		return stem + "ies"
	case strings.HasSuffix(noun, "s"):
		return noun + "es"
	}
	return noun + "s"
}

// Pick returns the argument "one" if n is 1, and the argument "many" otherwise: Pick(n, "is", "are").
func Pick[N integer](n N, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// And lists all names: "a, b and c". It returns "" for no names.
func And(names []string) string { return join(names, " and ") }

// Or lists all names as alternatives: "a, b or c".
func Or(names []string) string { return join(names, " or ") }

func join(names []string, conjunction string) string {
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + conjunction + names[last]
}

// shown is the number of names that Some shows of a long list.
const shown = 5

// Some is like And, but shortens a long list to five names: "a, b, c, d, e and 27 more".
func Some(names []string) string { return And(First(shown, names)) }

// Named is like Some with a noun in front: "disk a", "disks a and b".
func Named(noun string, names []string) string { return Plural(len(names), noun) + " " + Some(names) }

// First returns the first n names, followed by an element such as "27 more". If that would hide only
// one name, it returns all of them. It does not modify names.
func First(n int, names []string) []string {
	if len(names) <= n+1 {
		return names
	}
	return append(names[:n:n], Number(len(names)-n)+" more")
}

// Size formats a number of bytes for a sentence, rounded to the largest binary unit that fits:
// "512 B", "93.1 GiB", "301 MiB".
func Size[N integer](bytes N) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	value, i := float64(bytes), 0
	for value >= 1023.95 && i < len(units)-1 {
		value, i = value/1024, i+1
	}
	digits := 1
	if value >= 100 {
		digits = 0
	}
	return strings.TrimSuffix(strconv.FormatFloat(value, 'f', digits, 64), ".0") + " " + units[i]
}

// CompactSize is like Size, but returns one word, for a table column or a command line: "93.1GiB".
func CompactSize[N integer](bytes N) string { return strings.Replace(Size(bytes), " ", "", 1) }

// Duration formats a length of time, rounded down to seconds, in the form that commands accept: "1m30s",
// "24h", or "7d" for several whole days.
func Duration(d time.Duration) string {
	const day = 24 * time.Hour
	if d > day && d%day == 0 {
		return strconv.Itoa(int(d/day)) + "d"
	}
	text := d.Truncate(time.Second).String()
	for _, zero := range []string{"m0s", "h0m"} {
		if strings.HasSuffix(text, zero) {
			text = text[:len(text)-2]
		}
	}
	return text
}

// ShellWord quotes word if a shell would need that, so that a suggested command can be pasted.
func ShellWord(word string) string {
	special := func(r rune) bool {
		return !strings.ContainsRune("/._:,@%+=-", r) && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	}
	if !strings.ContainsFunc(word, special) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
