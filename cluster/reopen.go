package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"petal/cluster/brick"
	"petal/journal/vfs"
)

// A brick that could not be opened is tried again by itself in two cases: when a drive has been mounted there, and when its
// full file system has room again. Such an attempt never creates a brick, and never accepts a loss.
//
// Files that merely appear in the directory cause no attempt, because somebody may still be copying them. Neither do the errors
// of a drive, since each attempt would restart the wait after which its data is rebuilt elsewhere.

// reopenEvery is the pause between two looks at the drive. It grows with each attempt that fails, up to reopenSlowest.
const (
	reopenEvery   = time.Second
	reopenSlowest = time.Minute
)

// noSpaceError means that a brick could not be opened only because its file system or a quota is full.
type noSpaceError struct{ error }

func (e noSpaceError) Unwrap() error { return e.error }

// Hint replaces the advice of the cause, which may be meant for a drive that is lost.
func (noSpaceError) Hint() string {
	return "free some space or inodes in that file system, or raise its quota; delete none of petal's files"
}

// LacksOnlySpace reports whether a BrickStatus.Failed means that the brick will open when its file system has room.
func LacksOnlySpace(failed error) bool { return errors.As(failed, new(noSpaceError)) }

func (e *BrickEnv) mounts() string {
	if e.Mounted == nil {
		return ""
	}
	return e.Mounted()
}

// reopenLater watches the drive of a brick that could not be opened, for as long as the configuration and the cluster state list
// the brick. Close does not wait for it, because the drive may hang. A Manual node leaves all attempts to its owner.
func (x *openingBrick) reopenLater(full bool) {
	n := x.n
	if n.env.Manual || !full && x.env.Mounted == nil {
		return
	}
	n.env.Clock.AfterFunc(min(reopenEvery<<min(x.reopened, 8), reopenSlowest), func() {
		node := n.State().Node(n.self)
		if n.ctx.Err() != nil || node == nil || !n.bricks.awaitsRetry(x.configuredBrick) {
			return
		}
		if _, listed := node.BrickAt(x.Path); !listed {
			return
		}
		if mounted := x.env.mounts(); full || mounted != x.mounted {
			x.mounted = mounted
			env, found := x.findAgain()
			if found && (!full || hasRoom(env.FS)) {
				n.openAdded(n.bricks.retry(x.configuredBrick, env))
				return
			}
			full = full && found
		}
		x.reopenLater(full)
	})
}

// findAgain returns the storage for another attempt, and reports whether it holds a brick that this node still has.
func (x *openingBrick) findAgain() (env BrickEnv, found bool) {
	if env, found = x.env, true; env.Renew != nil {
		env, found = env.Renew()
	}
	if !found {
		return env, false
	}
	super, err := brick.Peek(env.FS)
	node := x.n.State().Node(x.n.self)
	if err != nil || node == nil {
		return env, false
	}
	_, found = node.BrickWithID(super.Brick)
	return env, found
}

// checkInodes refuses a real file system that has space, but too few inodes to open the map. Pebble cannot be opened again in
// this process if it runs out halfway. Without space the count means nothing on XFS, and the ballast provides both.
func (e *BrickEnv) checkInodes() error {
	const inodes, bytes = 8, 1 << 20
	var st syscall.Statfs_t
	if e.Renew == nil || syscall.Statfs(e.Path, &st) != nil || st.Files == 0 || st.Ffree >= inodes || st.Bavail*uint64(st.Bsize) < bytes {
		return nil
	}
	return fmt.Errorf("only %d inodes are free: %w", st.Ffree, syscall.ENOSPC)
}

// hasRoom reports whether a file system takes the few files that the opening of a brick creates. It has to try, because the
// free space says nothing about inodes and quotas.
func hasRoom(fsys vfs.FS) bool {
	const files, bytes = 16, 256 << 10
	for i := range files {
		name := fmt.Sprintf(".room-%d", i)
		defer fsys.Remove(name)
		f, err := fsys.Create(name, 0)
		if errors.Is(err, fs.ErrExist) { // left by a crash
			continue
		} else if err != nil {
			return false
		}
		if err := errors.Join(f.Allocate(0, bytes, false), f.Close()); vfs.Full(err) {
			return false
		}
	}
	return true
}

// awaitsRetry reports whether a brick is configured, and neither open nor being opened.
func (l *brickList) awaitsRetry(c *configuredBrick) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.list, c) && !l.isUsed(c)
}

// retry replaces a brick that could not be opened by an untried one, unless a reload has done so. The caller must open the result.
func (l *brickList) retry(c *configuredBrick, env BrickEnv) []*configuredBrick {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := slices.Index(l.list, c)
	if at < 0 {
		return nil
	}
	fresh := &configuredBrick{BrickOptions: c.BrickOptions, env: env, reopened: c.reopened + 1}
	fresh.AcceptLoss = false
	l.list = slices.Clone(l.list)
	l.list[at] = fresh
	return []*configuredBrick{fresh}
}
