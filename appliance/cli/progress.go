package cli

import (
	"context"
	"fmt"
	"time"
)

// await polls for how far some work in the background is, beginning with x, and shows that until it
// is done. After a signal it returns interrupted.
func await[T any](c *call, x T, poll func(context.Context) (T, error), progress func(T) (text string, done bool), interrupted error) (_ T, err error) {
	ctx, cancel := c.untilSignal()
	defer cancel()
	line := progressLine{c: c}
	defer line.clear()
	for err == nil {
		text, done := progress(x)
		if done {
			return x, nil
		}
		line.say(text)
		select {
		case <-time.After(drainPoll):
		case <-ctx.Done():
		}
		if x, err = poll(ctx); ctx.Err() != nil {
			return x, interrupted
		}
	}
	return x, err
}

// progressLine is a line that is overwritten at a terminal. Elsewhere it is printed at intervals,
// if it has changed.
type progressLine struct {
	c    *call
	last string
	at   time.Time
}

func (p *progressLine) say(text string) {
	switch {
	case isTerminal(p.c.err) && !p.c.Bool("json"):
		fmt.Fprintf(p.c.err, "\r%s\x1b[K", text)
	case text != p.last && time.Since(p.at) >= drainSpeak:
		p.c.say("petal: %s", text)
		p.last, p.at = text, time.Now()
	}
}

func (p *progressLine) clear() {
	if isTerminal(p.c.err) && !p.c.Bool("json") {
		fmt.Fprint(p.c.err, "\r\x1b[K")
	}
}
