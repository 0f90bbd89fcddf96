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

var eventsCommand = spec{
	name: "events", usage: "show what has happened to the cluster's nodes, disks and targets",
	description: `The cluster keeps its last thousand events. They are shown oldest first, each with its
kind, such as member, disk, snapshot, target, brick, space, loss or refused. An event that
raises an alert is marked ATTENTION, and one that ends an alert is marked resolved. Such
events have a code in brackets, which the page troubleshooting.md of the manual explains.
With --json, every event also has a code that identifies its type.

With --follow the command runs until it is interrupted, even while the node restarts, and
--json prints one event per line. Missed events are reported on standard error.`,
	flags: nodeFlags(
		&cli.Uint64Flag{Name: "after", Usage: "show only events after event `NUMBER`"},
		&cli.IntFlag{Name: "last", Usage: "show only the last `N` events", DefaultText: "all"},
		&cli.BoolFlag{Name: "follow", Usage: "keep running, and show events as they happen"},
	),
	run: runEvents,
}

func runEvents(c *call) error {
	if c.Bool("follow") {
		return followEvents(c)
	}
	events, err := c.node().Events(c.ctx(), c.Uint64("after"))
	return show(c, lastOf(events, c.Int("last")), err, func(w io.Writer, events []api.Event) {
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
	return api.OneLine(fmt.Sprintf("%4d  %s  %-8s %s%s%s", e.Number, e.Time.Local().Format(time.DateTime), e.Kind,
		e.Mark(), health.Tagged(e.Condition, e.Text), e.Cause()))
}

// followEvery is how often a follower polls. Polling works with every version, and survives broken
// connections.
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

// follower finds the events that are new since its last request.
type follower struct {
	ask func(ctx context.Context, after uint64) (events []api.Event, stale bool, err error)
	say func(format string, args ...any)

	last        api.Event // the last event returned; before the first one, only Number is set (from --after)
	answered    bool      // the node has answered at least once
	away, stale bool      // whether the user was last told that the node is unreachable, or has no quorum
}

// next returns the new events. After the node's first response, an unreachable node is reported but is not an
// error.
func (f *follower) next(ctx context.Context) ([]api.Event, error) {
	// Request the last returned event again, to verify that the cluster's event history has not been
	// replaced.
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
		f.say("petal: this node has no quorum: it will receive no events until the quorum is restored")
	}
	f.answered, f.away, f.stale = true, false, stale
	return f.newOf(events), nil
}

// continues reports whether events contains f.last, which shows that they belong to the same history.
func (f *follower) continues(events []api.Event) bool {
	return slices.ContainsFunc(events, func(e api.Event) bool { return e.Number == f.last.Number && e.Time.Equal(f.last.Time) })
}

// newOf returns the events that follow the last one, and reports gaps to the user.
func (f *follower) newOf(events []api.Event) []api.Event {
	first := slices.IndexFunc(events, func(e api.Event) bool { return e.Number > f.last.Number })
	// The response may lack f.last for two reasons. The node may still be catching up, in which case no event
	// has a later time than f.last. Or the events belong to another history, in which case events with a
	// later time reuse numbers that were already seen. Comparing the times finds the new events in both
	// cases.
	if n := len(events); n > 0 && !f.last.Time.IsZero() && !f.continues(events) && events[0].Number <= f.last.Number {
		if first = slices.IndexFunc(events, func(e api.Event) bool { return e.Time.After(f.last.Time) }); first >= 0 {
			f.say("petal: the event numbers start again from %d, because the cluster was recovered or the node belongs to another cluster "+
				"now", events[first].Number)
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
