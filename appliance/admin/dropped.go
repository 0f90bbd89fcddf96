package admin

import (
	"context"
	"fmt"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
)

// reportDropped tells the caller and the event log what a completed request has taken away by replacing a setting as a
// whole. Each loss continues a sentence that begins with the subject.
func (a *core) reportDropped(ctx context.Context, code change.EventCode, about change.About, subject string, losses ...string) {
	if len(losses) == 0 {
		return
	}
	text := subject + " " + phrase.And(losses)
	api.Warn(ctx, text)
	a.recordWarning(ctx, code, about, text)
}

// recordWarning adds an event for a request that has already made its change.
func (a *core) recordWarning(ctx context.Context, code change.EventCode, about change.About, text string) {
	if _, err := a.node.Propose(ctx, change.Note(code, about, text)); err != nil {
		api.Warn(ctx, fmt.Sprintf("the change is made, but this warning is missing from the events: %v", err))
	}
}

// checkDeleteNow refuses a request that asks for a shorter retention now, unless it has come through the admin socket.
func checkDeleteNow(ctx context.Context, now bool) error {
	if now && !server.OnSocket(ctx) {
		return &api.Error{Kind: api.Forbidden, Message: "a shorter retention can be confirmed only on a node itself",
			Advice: "omit --delete-now and wait " + phrase.Duration(disks.WeakeningDelay) + ", or run the command as root on a node"}
	}
	return nil
}

// mustWait reports whether a shorter retention has to wait for disks.WeakeningDelay. It need not if the request asks for
// the change now; see checkDeleteNow. While a node is too old to wait, mustWait refuses a change that
// would delete snapshots.
func mustWait(ctx context.Context, s *meta.State, now, deletes bool) (bool, error) {
	switch err := checkDeleteNow(ctx, now); {
	case err != nil:
		return false, err
	case now || s.Supports(change.DelayedRetention):
		return !now, nil
	case deletes:
		return false, &api.Error{Kind: api.Invalid, Message: "the shorter retention would delete snapshots, and cannot be delayed until all nodes are upgraded",
			Advice: "finish the upgrade, or run the command with --delete-now as root on a node"}
	}
	return false, nil
}
