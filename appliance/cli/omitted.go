package cli

import (
	"context"
	"errors"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
)

// Some routes replace an object as a whole. Their commands read it first, and send the present value of each omitted flag.

// current reads from a node that has applied all changes which were completed at other nodes.
func current[T any](c *call, node *api.Client, read func(*api.Client, context.Context) (T, error)) (none T, _ error) {
	if err := node.Sync(c.ctx()); err != nil && !errors.Is(err, api.ErrOlder) {
		return none, err
	}
	return read(node, c.ctx())
}

// ifSet returns the value of a flag if it was given, and otherwise the old value.
func ifSet[T any](c *call, flag string, value, old T) T {
	if c.IsSet(flag) {
		return value
	}
	return old
}

// secondsOrNone is like seconds, but returns 0 if the flag is omitted or zero.
func (c *call) secondsOrNone(flag string, least time.Duration, examples string) (uint64, error) {
	if d, err := config.ParseDuration(c.String(flag)); !c.IsSet(flag) || c.String(flag) == "0" || err == nil && d == 0 {
		return 0, nil
	}
	return c.seconds(flag, least, examples)
}
