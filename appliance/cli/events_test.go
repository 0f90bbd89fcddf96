package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
)

// TestFollower checks the follower while a node is unreachable, falls behind, runs ahead and changes its
// history.
func TestFollower(t *testing.T) {
	var (
		has   []api.Event
		fails error
		stale bool
		said  []string
	)
	f := follower{say: func(format string, args ...any) { said = append(said, fmt.Sprintf(format, args...)) },
		ask: func(_ context.Context, after uint64) ([]api.Event, bool, error) {
			return slices.DeleteFunc(slices.Clone(has), func(e api.Event) bool { return e.Number <= after }), stale, fails
		}}
	step := func(first, last uint64, since int64, want, note string) {
		t.Helper()
		has, said = nil, nil
		for n := first; n <= last; n++ {
			has = append(has, api.Event{Number: n, Time: time.Unix(since+int64(n), 0)})
		}
		events, err := f.next(t.Context())
		var numbers []uint64
		for _, e := range events {
			numbers = append(numbers, e.Number)
		}
		if got := fmt.Sprint(numbers, err); !strings.HasPrefix(got, want) || len(said) != min(len(note), 1) || !strings.Contains(fmt.Sprint(said), note) {
			t.Errorf("events %d to %d: %s and %q, want %s and %q", first, last, got, said, want, note)
		}
	}
	gone := &api.Error{Kind: api.Unreachable, Message: "gone"}
	fails = gone
	step(1, 2, 0, "[] gone", "") // it may be the wrong socket
	fails = nil
	step(1, 2, 0, "[1 2] <nil>", "")
	step(1, 2, 0, "[] <nil>", "")
	step(1, 4, 0, "[3 4] <nil>", "")
	fails = gone
	step(1, 4, 0, "[] <nil>", "waiting for the node")
	step(1, 4, 0, "[] <nil>", "")
	fails = nil
	step(1, 2, 0, "[] <nil>", "answers again")
	stale = true
	step(1, 5, 0, "[5] <nil>", "no quorum")
	step(6, 7, 0, "[6 7] <nil>", "")
	step(10, 11, 0, "[10 11] <nil>", "events 8 to 9 were missed")
	step(1, 2, 100, "[1 2] <nil>", "the event numbers start again from 1")
	step(1, 3, 100, "[3] <nil>", "")
	fails = &api.Error{Kind: api.Unauthorized, Message: "no token"}
	step(1, 4, 100, "[] no token", "")
}

func TestEventIsOneLine(t *testing.T) {
	got := eventLine(api.Event{Kind: "brick", Attention: true, Text: "<b>\"ü\\\n   9  \x1b[2J\u202e"})
	if want := `ATTENTION: <b>"ü\\n   9  \x1b[2J\u202e`; !strings.HasSuffix(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestStacksLoseTheirArguments(t *testing.T) {
	const stack = "goroutine 1 [select]:\npetal/a.(*T).f(%s)\n\t/a.go:1 +0x2c\npetal/a.g(%s)\npetal/a.h()\n"
	got := withoutArguments(fmt.Appendf(nil, stack, "0xc000012345, {0x68757368, 0x4?}", "{{0x1, 0x2}, ...}"))
	if string(got) != fmt.Sprintf(stack, "...", "...") {
		t.Errorf("%s", got)
	}
}
