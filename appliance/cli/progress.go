package cli

import (
	"context"
	"fmt"
	"time"

	"petal/appliance/config"
)

const (
	pollInterval  = 500 * time.Millisecond // between two requests for the progress of background work
	printInterval = 10 * time.Second       // between two progress lines if the output is not a terminal
)

// poll calls check immediately and then at intervals, until check returns true or an error, or until ctx ends.
func poll(ctx context.Context, interval time.Duration, check func() (done bool, err error)) error {
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// await polls work that runs in the background, and shows its progress until it is done. If a signal interrupts
// the wait, await returns an error which says that the work continues. That error carries the given hint.
func (c *call) await(work, hint string, check func(context.Context) (progress string, done bool, err error)) error {
	ctx, cancel := c.untilSignal()
	defer cancel()
	line := progressLine{c: c}
	defer line.clear()
	err := poll(ctx, pollInterval, func() (bool, error) {
		progress, done, err := check(ctx)
		if !done && err == nil {
			line.say(progress)
		}
		return done, err
	})
	if err != nil && ctx.Err() != nil {
		return config.WithHint(fmt.Errorf("interrupted: %s continues in the background", work), hint)
	}
	return err
}

// progressLine shows progress. At a terminal, each text overwrites the previous one. Otherwise a text is
// printed only if it has changed, and at most once in each printInterval.
type progressLine struct {
	c    *call
	last string
	at   time.Time
}

func (p *progressLine) say(text string) {
	switch {
	case isTerminal(p.c.err) && !p.c.Bool("json"):
		fmt.Fprintf(p.c.err, "\r%s\x1b[K", text)
	case text != p.last && time.Since(p.at) >= printInterval:
		p.c.say("petal: %s", text)
		p.last, p.at = text, time.Now()
	}
}

func (p *progressLine) clear() {
	if isTerminal(p.c.err) && !p.c.Bool("json") {
		fmt.Fprint(p.c.err, "\r\x1b[K")
	}
}
