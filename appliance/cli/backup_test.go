package cli

import (
	"testing"
	"time"

	"petal/tools/testenv"
)

// TestParseMoment checks that a time extends to the end of the unit that it names, also on a day that has 25 hours.
func TestParseMoment(t *testing.T) {
	testenv.PastLoss(t)
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"2026-12-28":           "2026-12-27T23:00:00Z 2026-12-28T22:59:59Z",
		"2026-10-25":           "2026-10-24T22:00:00Z 2026-10-25T22:59:59Z",
		"2026-12-28 18:00":     "2026-12-28T17:00:00Z 2026-12-28T17:00:59Z",
		"2026-12-28T18:00Z":    "2026-12-28T18:00:00Z 2026-12-28T18:00:59Z",
		"2026-12-28T18:00:07":  "2026-12-28T17:00:07Z 2026-12-28T17:00:07Z",
		"2026-12-28T18:00:00Z": "2026-12-28T18:00:00Z 2026-12-28T18:00:00Z",
		"monday":               "0001-01-01T00:00:00Z 0001-01-01T00:00:00Z",
	} {
		if first, last := parseMoment(text, berlin); first.UTC().Format(time.RFC3339)+" "+last.UTC().Format(time.RFC3339) != want {
			t.Errorf("%s lasts from %v to %v, want %s", text, first, last, want)
		}
	}
}
