package cluster

import (
	"context"
	"errors"

	"petal/cluster/brick"
	"petal/cluster/meta"
)

// CheckUnused returns nil if a stopped node is standalone and has no disks, targets, CHAP accounts, initiator
// groups or access tokens.
func CheckUnused(ctx context.Context, opt Options) error {
	a, err := openUnused(ctx, &opt)
	if err == nil {
		a.close()
	}
	return err
}

// DiscardUnused resets a node that passes CheckUnused, so that it can start with other bricks. It refuses any
// other node. After a crash the node is either unchanged or new.
func DiscardUnused(ctx context.Context, opt Options) error {
	if err := CheckUnused(ctx, opt); err != nil {
		return err
	}
	// The state may be an old copy that does not describe the data on the bricks. Only a start detects that.
	n, err := Open(opt)
	if err != nil {
		return err
	}
	if err := n.Close(ctx); err != nil {
		return err
	}
	a, err := openUnused(ctx, &opt)
	if err != nil {
		return err
	}
	defer a.close()
	err = a.reset()
	for _, b := range a.env.Bricks {
		if err == nil {
			err = brick.Erase(brick.Options{FS: b.FS, Path: b.Path})
		}
	}
	return err
}

func openUnused(ctx context.Context, opt *Options) (*standalone, error) {
	if err := opt.check(); err != nil {
		return nil, err
	}
	env, id, err := realEnv(opt)
	if err != nil {
		return nil, err
	}
	if id != nil {
		return nil, alreadyMemberError(opt, id)
	}
	inUse := &meta.Error{Kind: meta.ErrInUse, Thing: opt.Dir, Why: "this node is in use, so its data stays where it is"}
	a, err := openStandalone(ctx, opt, env, nil)
	if errors.Is(err, meta.ErrInUse) { // that error's text is about joining
		return nil, inUse
	}
	if err != nil {
		return nil, err
	}
	if a.group != nil && len(a.group.State().Access())+len(a.group.State().InitiatorGroups()) > 0 {
		a.close()
		return nil, inUse
	}
	return a, nil
}
