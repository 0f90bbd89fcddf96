package csi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"petal/appliance/api"
	"petal/appliance/config"
)

// nodeTimeout is how long a petal node may take to confirm that it can reach the majority.
const nodeTimeout = 5 * time.Second

// cluster finds a petal node that responds. It is safe for concurrent use.
type cluster struct {
	addresses []string
	tokenFile string
	log       *slog.Logger
	first     atomic.Int64 // index of the address to try first
}

// client returns a client for address. It reads the token each time, so that the Kubernetes Secret that holds the
// token can change while the driver runs.
func (c *cluster) client(address string) (*api.Client, error) {
	token, err := os.ReadFile(c.tokenFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the access token: %w; create one with `petal auth token create NAME --role operator`", err)
	}
	text, err := config.Token(token)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.tokenFile, err)
	}
	client, err := api.NewRemoteClient(address, text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.tokenFile, err)
	}
	client.OnWarning = func(text string) { c.log.Warn("warning from petal", "node", address, "text", text) }
	return client, nil
}

// ask calls f with a client for a petal node that has applied all changes made so far, so that "not found"
// can be trusted. If that node fails during the call, ask calls f again with a client for the next node.
func ask[T any](ctx context.Context, c *cluster, f func(*api.Client) (T, error)) (none T, _ error) {
	var failures []string
	first := int(c.first.Load())
	for i := range c.addresses {
		at := (first + i) % len(c.addresses)
		client, err := c.client(c.addresses[at])
		if err != nil {
			return none, err
		}
		if err = catchUp(ctx, client); err == nil {
			var answer T
			if answer, err = f(client); !isKind(err, api.Unreachable) {
				return answer, err
			}
		}
		if isKind(err, api.Unauthorized) {
			return none, err
		}
		c.first.Store(int64((at + 1) % len(c.addresses)))
		c.log.Warn("a petal node is unavailable", "node", c.addresses[at], "error", explain(err))
		if failures = append(failures, c.addresses[at]+": "+explain(err)); ctx.Err() != nil {
			break
		}
	}
	return none, status.Error(codes.Unavailable, "no petal node is available: "+strings.Join(failures, "; "))
}

// perform is like ask, for a function that returns no value.
func perform(ctx context.Context, c *cluster, f func(*api.Client) error) error {
	_, err := ask(ctx, c, func(petal *api.Client) (struct{}, error) { return struct{}{}, f(petal) })
	return err
}

func catchUp(ctx context.Context, client *api.Client) error {
	ctx, cancel := context.WithTimeoutCause(ctx, nodeTimeout, &api.Error{Kind: api.Unreachable, Message: fmt.Sprintf("no answer for %v", nodeTimeout)})
	defer cancel()
	return client.Sync(ctx)
}

func isKind(err error, kind api.Kind) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Kind == kind
}

// unlessMissing returns err, or nil if err is a NotFound error.
func unlessMissing(err error) error {
	if isKind(err, api.NotFound) {
		return nil
	}
	return err
}

// explain returns the text of an error, with petal's hint.
func explain(err error) string {
	if e, ok := errors.AsType[*api.Error](err); ok && e.Advice != "" {
		return fmt.Sprintf("%v (%s)", err, e.Advice)
	}
	return err.Error()
}

var codeOfKind = map[api.Kind]codes.Code{
	api.Invalid: codes.InvalidArgument, api.NotFound: codes.NotFound, api.InUse: codes.FailedPrecondition,
	api.NoSpace: codes.ResourceExhausted, api.Unavailable: codes.Unavailable, api.Unreachable: codes.Unavailable,
	api.Unauthorized: codes.Unauthenticated, api.Forbidden: codes.PermissionDenied,
	api.Exists: codes.Aborted, // an earlier attempt has completed in the meantime; a retry finds its result
}

// asStatus converts an error to a gRPC status, whose code Kubernetes uses to decide whether to retry.
func asStatus(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	if e, ok := errors.AsType[*api.Error](err); ok && codeOfKind[e.Kind] != codes.OK {
		return status.Error(codeOfKind[e.Kind], explain(err))
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return status.Error(codes.DeadlineExceeded, err.Error())
	}
	return status.Error(codes.Internal, explain(err))
}

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

// require takes pairs of field name and value, and returns an error for the first empty value.
func require(pairs ...string) error {
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] == "" {
			return invalid("the request has no %s", pairs[i])
		}
	}
	return nil
}

func hasCode(err error, code api.Code) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Code == code
}
