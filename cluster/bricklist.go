package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// configuredBrick is a brick that the configuration names.
type configuredBrick struct {
	BrickOptions
	env BrickEnv // replaced under brickList.mu when the brick is examined

	mayLoseJournal bool // the loss was accepted for this brick in particular, not by Options.AcceptLoss
	reopened       int  // how often the node has tried to open the brick again by itself
	requested      bool // see isRequested; set before the brick opens or fails

	// The following fields are protected by brickList.mu.
	unlisted bool    // the configuration has been reloaded without it
	tried    bool    // an attempt to open the brick has begun
	id       meta.ID // the brick found at Path; zero until its superblock has been read
	failed   error   // reason why the brick could not be opened
	unmoved  error   // reason why the journal is not at JournalPath

	closing   bool             // the brick was removed from the cluster state and from storage.bricks
	successor *configuredBrick // brick to open at the same path after this one has closed
	closed    bool             // the node has closed the brick while it stops
}

// brickList tracks the bricks that the configuration names, whether or not they are open.
type brickList struct {
	*base

	mu   sync.Mutex
	list []*configuredBrick // replaced, never modified

	history  brickHistory
	flushing atomic.Int32 // number of bricks that are being closed and whose drives respond
}

func newBrickList(b *base) *brickList {
	l := &brickList{base: b, history: brickHistory{base: b}}
	for i, o := range b.opt.Bricks {
		c := &configuredBrick{BrickOptions: o, env: b.env.Bricks[i], mayLoseJournal: o.AcceptLoss}
		c.AcceptLoss = o.AcceptLoss || b.opt.AcceptLoss
		l.list = append(l.list, c)
	}
	return l
}

// all returns the configured bricks.
func (l *brickList) all() []*configuredBrick {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.list
}

// takeUntried returns the bricks that have not been tried yet and marks them as tried. The caller must open
// them.
func (l *brickList) takeUntried() (list []*configuredBrick) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.list {
		if !c.tried {
			c.tried = true
			list = append(list, c)
		}
	}
	return list
}

// claimID records which brick was found at a path. It refuses a brick whose ID was also found at another path. One of
// the two is then a copy. If both were opened, both would record the node's new incarnation in their superblocks, and
// the outdated one could no longer be recognized.
func (l *brickList) claimID(c *configuredBrick, id meta.ID) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, o := range l.list {
		if o != c && o.id == id {
			return &change.Error{Kind: change.ErrInUse, Thing: fmt.Sprintf("brick %x", id),
				Why:    "the configuration lists this brick twice; the other copy is at " + o.Path,
				Advice: "remove one of the two from the configuration"}
		}
	}
	c.id = id
	return nil
}

// update brings the list in line with a new configuration. It keeps the bricks that are open or opening,
// removes all others, and adds the newly configured bricks. It returns the bricks that the caller must open.
func (l *brickList) update(list []BrickOptions, env func(*BrickOptions) BrickEnv) []*configuredBrick {
	var wanted, fresh []*configuredBrick
	for i := range list {
		if !l.staysOpen(list[i].Path) {
			wanted = append(wanted, &configuredBrick{BrickOptions: list[i], env: env(&list[i])})
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	used := slices.DeleteFunc(slices.Clone(l.list), func(c *configuredBrick) bool { return !l.isUsed(c) })
	for _, c := range used {
		c.successor, c.unlisted = nil, !slices.ContainsFunc(list, func(o BrickOptions) bool { return o.Path == c.Path })
	}
	for _, c := range wanted {
		if at := slices.IndexFunc(used, func(o *configuredBrick) bool { return o.Path == c.Path }); at < 0 {
			fresh = append(fresh, c)
		} else if l.isLeaving(used[at]) {
			used[at].successor = c
		}
	}
	l.list = append(used, fresh...)
	return fresh
}

// whyNotOpen returns why a brick is not in service. It returns nil if the brick is configured and opening it has not
// failed, so that it might still open. If another brick of this node has been found at b's path, then b is treated as
// missing from the configuration.
func (l *brickList) whyNotOpen(b *layout.Brick) error {
	node := l.State().Node(l.self)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.list {
		if other, known := node.BrickWithID(c.id); c.Path == b.Path && (!known || other.Number == b.Number) {
			return c.failed
		}
	}
	return errNotNamed
}

var errNotNamed = errors.New("it is not in the configuration")

// staysOpen reports whether the brick at a path is open or opening, and has not been removed.
func (l *brickList) staysOpen(path string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.list, func(c *configuredBrick) bool { return c.Path == path && l.isUsed(c) && !l.isLeaving(c) })
}

// isUsed reports whether a brick is open or opening. The caller holds l.mu.
func (l *brickList) isUsed(c *configuredBrick) bool {
	st := l.storage.Load()
	return c.failed == nil || st != nil && slices.ContainsFunc(st.bricks, func(b openBrick) bool { return b.conf == c })
}

// isLeaving reports whether a brick has been removed from the cluster state and is being closed. The caller
// holds l.mu.
func (l *brickList) isLeaving(c *configuredBrick) bool {
	st, node := l.storage.Load(), l.State().Node(l.self)
	return c.closing || node != nil && st != nil && slices.ContainsFunc(st.bricks, func(b openBrick) bool {
		return b.conf == c && !slices.ContainsFunc(node.AllBricks(), func(k layout.Brick) bool { return k.Number == b.number })
	})
}

func (l *brickList) markFailed(c *configuredBrick, why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.failed = why
	if c.unlisted && !l.isUsed(c) { // it was replaced while its drive was hanging
		l.list = slices.DeleteFunc(slices.Clone(l.list), func(o *configuredBrick) bool { return o == c })
	}
}

func (l *brickList) markClosing(c *configuredBrick) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.closing = true
}

// removeClosed replaces a closed brick by its successor, if it has one. The caller must open the result.
func (l *brickList) removeClosed(c *configuredBrick) (successor []*configuredBrick) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.successor != nil {
		successor = append(successor, c.successor)
	}
	l.list = append(slices.DeleteFunc(slices.Clone(l.list), func(o *configuredBrick) bool { return o == c }), successor...)
	return successor
}

func (l *brickList) status(s *storage) (out []BrickStatus) {
	for _, c := range l.all() {
		l.mu.Lock()
		x := BrickStatus{Path: c.Path, Direct: c.env.FS.Direct(), Failed: cmp.Or(c.failed, ErrOpening), JournalUnmoved: c.unmoved}
		leaving := l.isLeaving(c)
		l.mu.Unlock()
		if leaving {
			x.Failed = ErrOpening
		}
		for _, b := range s.bricks {
			if b.conf == c && !leaving {
				journal, capacity := b.JournalFill()
				stats := b.Stats()
				x.Number, x.Failed, x.ChecksumErrors, x.WaitsForSpace = b.number, l.outOfService(b), stats.BadBlocks, stats.WaitsForSpace
				if node := l.State().Node(l.self); x.Failed == nil && node != nil && node.Absent(b.number) {
					x.Failed = ErrOpening // the cluster has yet to apply Confirm, and may refuse it
				}
				x.ReadErrors = stats.ReadErrors
				x.Used, x.Available, x.Total = b.Space()
				x.StateCopyStale, x.Slow, x.Encrypted = b.StateCopyStale(), b.probe.speed.isSlow(), c.env.isEncrypted()
				x.JournalUsed, x.JournalCapacity, x.JournalDir = uint64(journal), uint64(capacity), b.Brick.JournalDir()
				x.DamageOver = scrubbedSince(l.State(), b.Damage())
				x.Kept = x.Total - min(x.Total, b.space(l.State()).Total)
			}
		}
		if lost := (*brick.JournalError)(nil); errors.As(x.Failed, &lost) {
			x.JournalFailed, x.JournalDir = true, lost.Dir
		}
		out = append(out, x)
	}
	return out
}

// ErrOpening is the value of BrickStatus.Failed while the brick is being opened, or closed after its removal.
var ErrOpening = errors.New("it is being opened or closed")

// scrubbedSince reports whether all the damage that a brick has seen (see brick.Damage) has been dealt with.
// That is true of a chunk if its disk was deleted, or if its link was scrubbed after the damage was last
// seen.
//
// When a scrub reads a damaged block, the brick records that it has seen the damage again. A scrub that finds the
// damage has therefore always begun before the damage was last seen. Such a scrub counts nevertheless if it has
// repaired everything that it found.
func scrubbedSince(s *meta.State, damage map[placement.Key]time.Time) bool {
	for k, seen := range damage {
		var links []placement.LinkID
		if k.Family == 0 {
			links = s.Links()
		} else {
			f := s.Family(k.Family.Disks())
			if f == nil || f.Dropped {
				continue
			}
			link := s.GMap(f.GMap).LinkOf(placement.BucketOf(k.Family, k.Chunk))
			if k.Family.IsShards() {
				link.Position, _, _ = k.Shard()
			}
			links = []placement.LinkID{link}
		}
		for _, id := range links {
			last := s.Scrubbed(id)
			repaired := last.Repaired > 0 && last.Lost+last.Unrepaired == 0 && !last.Ended.Before(seen)
			if last.Partial || !last.Began.After(seen) && !repaired {
				return false
			}
		}
	}
	return true
}
