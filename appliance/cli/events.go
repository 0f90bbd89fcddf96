package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/health"
)

func (s streams) events() *cli.Command {
	return s.command(spec{
		name: "events", usage: "show what happened to the cluster: nodes, links, disks, targets, votes",
		description: `The last thousand events are kept. They are shown oldest first, each with its kind:
member (a node joins, starts, goes down, leaves), voter, link (which nodes are in sync),
disk, snapshot and target (made, changed, deleted), lease, brick, space, clock, loss (who
has accepted the loss of data), refused (logins, nodes and changes that were refused).
Those that need somebody are marked ATTENTION, and their ends are marked resolved.

With --follow the command goes on until it is interrupted, also while the node restarts,
and with --json it prints one event a line. It says on standard error if it has missed some.`,
		flags: nodeFlags(
			&cli.Uint64Flag{Name: "after", Usage: "only those after event `NUMBER`"},
			&cli.IntFlag{Name: "last", Usage: "only the last `N`", DefaultText: "all"},
			&cli.BoolFlag{Name: "follow", Usage: "go on, and show events as they happen"},
		),
		run: runEvents,
	})
}

func runEvents(c *call) error {
	if c.Bool("follow") {
		return followEvents(c)
	}
	events, err := c.node().Events(c.Context.Context, c.Uint64("after"))
	if err != nil {
		return err
	}
	events = lastOf(events, c.Int("last"))
	return c.result(events, func(w io.Writer) {
		for _, e := range events {
			fmt.Fprintln(w, eventLine(e))
		}
	})
}

// lastOf returns the last n events, or all if n is not positive.
func lastOf(events []api.Event, n int) []api.Event {
	if n > 0 && n < len(events) {
		return events[len(events)-n:]
	}
	return events
}

func eventLine(e api.Event) string {
	return api.OneLine(fmt.Sprintf("%4d  %s  %-8s %s%s%s", e.Number, e.Time.Local().Format(time.DateTime), e.Kind, e.Mark(), health.Tagged(e.Condition, e.Text), e.Cause()))
}

// followEvery is how often a follower asks. Asking works with nodes of every release, and needs
// no care for connections that break.
const followEvery = 250 * time.Millisecond

func followEvents(c *call) error {
	ctx, cancel := c.untilSignal()
	defer cancel()
	node, stale := c.client(), false
	node.OnStale = func() { stale = true }
	f := follower{say: c.say, last: api.Event{Number: c.Uint64("after")}, ask: func(ctx context.Context, after uint64) ([]api.Event, bool, error) {
		stale = false
		events, err := node.Events(ctx, after)
		return events, stale, err
	}}
	for keep := c.Int("last"); ; keep = 0 {
		events, err := f.next(ctx)
		if err != nil && ctx.Err() == nil {
			return err
		}
		for _, e := range lastOf(events, keep) {
			if c.Bool("json") {
				err = json.NewEncoder(c.out).Encode(e)
			} else {
				_, err = fmt.Fprintln(c.out, eventLine(e))
			}
			if err != nil {
				return err
			}
		}
		select {
		case <-time.After(followEvery):
		case <-ctx.Done():
			return nil
		}
	}
}

// follower finds the events that are new since it asked last.
type follower struct {
	ask func(ctx context.Context, after uint64) (events []api.Event, stale bool, err error)
	say func(format string, args ...any)

	last        api.Event // that was returned; before the first one, only its number counts
	answered    bool      // ever
	away, stale bool      // what the user was told last
}

// next returns the new events. Once the node has answered, it is no error that it does not.
func (f *follower) next(ctx context.Context) ([]api.Event, error) {
	// The last one comes again, as proof that the history is still the same.
	events, stale, err := f.ask(ctx, max(f.last.Number, 1)-1)
	if err == nil && !f.last.Time.IsZero() && !f.continues(events) {
		events, stale, err = f.ask(ctx, 0)
	}
	var e *api.Error
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case f.answered && errors.As(err, &e) && (e.Kind == api.Unreachable || e.Kind == api.Unavailable):
		if !f.away {
			f.say("petal: %v; waiting for the node", err)
		}
		f.away = true
		return nil, nil
	case err != nil:
		return nil, err
	case f.away:
		f.say("petal: the node answers again")
	}
	if stale && !f.stale {
		f.say("petal: this node has no quorum: it learns of no events until it has one again")
	}
	f.answered, f.away, f.stale = true, false, stale
	return f.newOf(events), nil
}

// continues reports whether the last event is among these.
func (f *follower) continues(events []api.Event) bool {
	return slices.ContainsFunc(events, func(e api.Event) bool { return e.Number == f.last.Number && e.Time.Equal(f.last.Time) })
}

// newOf returns those of the node's events that follow the last one, and says what is amiss.
func (f *follower) newOf(events []api.Event) []api.Event {
	first := slices.IndexFunc(events, func(e api.Event) bool { return e.Number > f.last.Number })
	// A node that is still catching up has only older events. Later ones with old numbers are of
	// another history.
	if n := len(events); n > 0 && !f.last.Time.IsZero() && !f.continues(events) && events[0].Number <= f.last.Number {
		if first = slices.IndexFunc(events, func(e api.Event) bool { return e.Time.After(f.last.Time) }); first >= 0 {
			f.say("petal: the numbers go on from %d: the cluster was recovered, or this is another one", events[first].Number)
		}
	}
	if first < 0 {
		return nil
	}
	if next := events[first].Number; f.last.Number > 0 && next > f.last.Number+1 {
		f.say("petal: events %d to %d were missed: the cluster keeps only the last thousand", f.last.Number+1, next-1)
	}
	f.last = events[len(events)-1]
	return events[first:]
}
