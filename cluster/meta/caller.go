package meta

import (
	"context"
	"strings"
)

// maxCaller is the greatest length of a caller's description, in bytes.
const maxCaller = 200

type callerKey struct{}

// WithCaller returns a context whose proposals name the person or program that requested them,
// such as "token ci from 192.0.2.7". The events of these proposals show it as Event.Caller.
func WithCaller(ctx context.Context, caller string) context.Context {
	return context.WithValue(ctx, callerKey{}, strings.ToValidUTF8(caller[:min(len(caller), maxCaller)], ""))
}

// CallerOf returns the caller that WithCaller has set, or the empty string.
func CallerOf(ctx context.Context) string {
	caller, _ := ctx.Value(callerKey{}).(string)
	return caller
}
