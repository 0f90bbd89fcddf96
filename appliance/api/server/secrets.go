package server

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"petal/appliance/api/internal/protocol"
)

// minBare is the shortest value that is recognized in a message without quotes around it. A shorter value could be
// a word of the message itself, and no valid secret is that short.
const minBare = 8

// redact replaces the values of a request's body in a message with placeholders such as <user>. It does this for
// all fields, because the sender may have put a secret into the wrong one.
func redact(message string, body any) string {
	var found []protocol.Field
	for _, f := range protocol.FieldsOf(body) {
		trimmed := strings.TrimSpace(f.Value)
		for _, form := range slices.Compact([]string{f.Value, trimmed, strings.ToLower(trimmed)}) {
			if quoted := strconv.Quote(form); strings.Contains(message, quoted) {
				found = append(found, protocol.Field{Place: `"` + f.Place + `"`, Value: quoted, Secret: f.Secret})
			}
			if len(form) >= minBare && strings.Contains(message, form) {
				found = append(found, protocol.Field{Place: f.Place, Value: form, Secret: f.Secret})
			}
		}
	}
	rank := func(f protocol.Field) int { // the longest match wins, and a secret wins a tie
		if f.Secret {
			return 2*len(f.Value) + 1
		}
		return 2 * len(f.Value)
	}
	slices.SortStableFunc(found, func(a, b protocol.Field) int { return cmp.Compare(rank(b), rank(a)) })
	var pairs []string
	for _, f := range found {
		pairs = append(pairs, f.Value, f.Place)
	}
	return strings.NewReplacer(pairs...).Replace(message)
}
