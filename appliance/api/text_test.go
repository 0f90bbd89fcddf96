package api

import (
	"strings"
	"testing"
)

func FuzzExcerpt(f *testing.F) {
	f.Add(strings.Repeat("é", 100), uint8(1))
	f.Add("short", uint8(0))
	f.Fuzz(func(t *testing.T, text string, more uint8) {
		limit := 64 + int(more)
		got := Excerpt(text, limit)
		if len(got) > limit || got != text && !strings.Contains(got, " bytes cut]") && !strings.Contains(got, "[token]") {
			t.Errorf("%q", got)
		}
	})
}
