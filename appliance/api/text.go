package api

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

// anyToken matches access tokens, also in lower case, and the tokens with which nodes join.
var anyToken = regexp.MustCompile(`petal-(access-|A)[\w-]{60,}`)

// Excerpt makes a text safe for a response or a log. It hides tokens, which users sometimes paste in place of a
// name. If the text is then longer than limit bytes, it replaces the middle with a mark that gives the number of
// omitted bytes. limit must be at least 64.
func Excerpt(text string, limit int) string {
	if strings.Contains(text, "petal-") {
		text = anyToken.ReplaceAllLiteralString(text, "[token]")
	}
	if len(text) <= limit {
		return text
	}
	const room = 32 // for the mark
	keep := (limit - room) / 2
	head, tail := strings.ToValidUTF8(text[:keep], ""), strings.ToValidUTF8(text[len(text)-keep:], "")
	return fmt.Sprintf("%s[%d bytes cut]%s", head, len(text)-len(head)-len(tail), tail)
}

// OneLine makes a text safe for a terminal or a header. It writes newlines, escape sequences and other unprintable
// characters as Go escapes, such as \n and \x1b.
func OneLine(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}
