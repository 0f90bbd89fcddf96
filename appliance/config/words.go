package config

import (
	"strings"
	"unicode"
)

// Words splits lists as people type them: at commas, semicolons and white space. It returns no empty words.
func Words(lists ...string) (words []string) {
	for _, list := range lists {
		words = append(words, strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ';' || invisible(r) })...)
	}
	return words
}

// invisible reports whether r is white space or a formatting character, such as those in text copied from a
// web page or an email.
func invisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

// wordList returns the words of a list in petal.toml, which may be an array of strings or a single string.
// The last two arguments are for error messages: items describes the elements, and form is the hint.
func wordList(value any, items, form string) (words []string, err error) {
	if s, ok := value.(string); ok {
		return Words(s), nil
	}
	list, ok := value.([]any)
	if !ok {
		return nil, bad(form, "expected a list of %s, found %s", items, kindOf(value))
	}
	for i, v := range list {
		s, _ := v.(string)
		some := Words(s)
		if len(some) == 0 {
			return nil, bad(form, "item %d is empty or is not in quotes", i+1)
		}
		words = append(words, some...)
	}
	return words, nil
}
