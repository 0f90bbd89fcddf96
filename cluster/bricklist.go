package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/meta"
)

// configuredBrick is a brick that the configuration names.
type configuredBrick struct {
	BrickOptions
	env BrickEnv

	// Under Node.mu:
	tried  bool    // a start has begun with it
	id     meta.ID // which brick lies there; zero: nobody has looked
	failed error   // why it could not be opened; nil: it was, or is on its way

	closing   bool             // it was taken out of the agreed state, and has left the others
	successor *configuredBrick // what is to be opened there when it is closed: the configuration names it again
}

// configuredBricks returns the bricks that the configuration names, the first one first.
func (n *Node) configuredBricks() []*configuredBrick {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.bricks
}

// initBricks begins with the bricks of the options.
func (n *Node) initBricks() {
	for i, o := range n.opt.Bricks {
		o.AcceptLoss = o.AcceptLoss || n.opt.AcceptLoss
		n.bricks = append(n.bricks, &configuredBrick{BrickOptions: o, env: n.env.Bricks[i], tried: i == 0})
	}
}

// takeUntried returns the bricks that no start has tried to open yet, and marks them as tried.
// The caller must open them.
func (n *Node) takeUntried() (list []*configuredBrick) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.bricks {
		if !c.tried {
			c.tried = true
			list = append(list, c)
		}
	}
	return list
}

// claimBrickID records which brick lies at a path. It refuses a brick that lies at two paths:
// one of them is a copy, and each would record starts and pass for the one that has all writes.
func (n *Node) claimBrickID(c *configuredBrick, id meta.ID) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, o := range n.bricks {
		if o != c && o.id == id {
			return &meta.Error{Kind: meta.ErrInUse, Thing: fmt.Sprintf("brick %x", id), Why: "it is at " + o.Path + ", too", Advice: "take the one that is a copy out of the configuration"}
		}
	}
	c.id = id
	return nil
}

// AddBricks makes the running node use the bricks that its configuration names at present: new
// ones, and those that could not be opened before. Bricks that are open stay open. The new ones
// are opened in the background, and Status reports how that went. Only one call may run at a
// time.
func (n *Node) AddBricks(list []BrickOptions) {
	n.addBricks(list, func(o *BrickOptions) BrickEnv { return furtherBrickEnv(o, n.opt.Log) })
}

func (n *Node) addBricks(list []BrickOptions, env func(*BrickOptions) BrickEnv) {
	var wanted, fresh []*configuredBrick
	for i := range list {
		if !n.staysOpen(list[i].Path) {
			wanted = append(wanted, &configuredBrick{BrickOptions: list[i], env: env(&list[i])})
		}
	}
	n.mu.Lock()
	used := slices.DeleteFunc(slices.Clone(n.bricks), func(c *configuredBrick) bool { return !n.isUsed(c) })
	for _, c := range used {
		c.successor = nil
	}
	for _, c := range wanted {
		if at := slices.IndexFunc(used, func(o *configuredBrick) bool { return o.Path == c.Path }); at < 0 {
			fresh = append(fresh, c)
		} else if n.isLeaving(used[at]) {
			used[at].successor = c
		}
	}
	n.bricks = append(used, fresh...)
	n.mu.Unlock()
	n.openAdded(fresh)
}

// openAdded opens further bricks that have been added to the configured ones.
func (n *Node) openAdded(fresh []*configuredBrick) {
	if len(fresh) == 0 {
		return
	}
	n.run(func() {
		if !n.env.Manual {
			select {
			case <-n.ready:
			case <-n.ctx.Done():
			}
		}
		if n.Started() {
			n.openFurtherBricks(n.incarnationNow())
		}
	})
}

// unopened returns why a further brick is not in service, or nil if it may soon be. Another
// brick that the cluster knows may lie at its path by now.
func (n *Node) unopened(b *meta.Brick) error {
	srv := n.State().Node(n.self)
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.bricks {
		if other := numberOf(srv, c.id); c.Path == b.Path && (other == 0 || other == b.Number) {
			return c.failed
		}
	}
	return errNotNamed
}

var errNotNamed = errors.New("it is not in the configuration")

// staysOpen reports whether there is a brick at a path that is open, or on its way, and stays.
func (n *Node) staysOpen(path string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(n.bricks, func(c *configuredBrick) bool { return c.Path == path && n.isUsed(c) && !n.isLeaving(c) })
}

// isUsed reports whether a brick is open, or on its way. n.mu is held.
func (n *Node) isUsed(c *configuredBrick) bool {
	st := n.storage.Load()
	return c.failed == nil || st != nil && slices.ContainsFunc(st.bricks, func(b openBrick) bool { return b.conf == c })
}

// isLeaving reports whether a brick has been taken out of the agreed state and is being
// closed. n.mu is held.
func (n *Node) isLeaving(c *configuredBrick) bool {
	st, srv := n.storage.Load(), n.State().Node(n.self)
	return c.closing || srv != nil && st != nil && slices.ContainsFunc(st.bricks, func(b openBrick) bool {
		return b.conf == c && !slices.ContainsFunc(srv.AllBricks(), func(k meta.Brick) bool { return k.Number == b.number })
	})
}

// closeRemoved closes a brick that has been removed from the agreed state, once nothing is left
// on it of the links that it held.
func (n *Node) closeRemoved(b openBrick) {
	if b.Failed() == nil && len(b.Links()) > 0 {
		return // it is being discarded; the next look comes soon
	}
	n.mu.Lock()
	b.conf.closing = true
	n.mu.Unlock()
	n.applying.Lock()
	st := *n.storage.Load()
	st.bricks = slices.DeleteFunc(slices.Clone(st.bricks), func(o openBrick) bool { return o.conf == b.conf })
	n.storage.Store(&st)
	st.replica.Remove(b.number)
	n.applying.Unlock()
	// Who has seen it among the others a moment ago may still ask it something.
	n.env.Clock.AfterFunc(n.opt.Times.Admission, func() {
		n.run(func() {
			// Without marks of links it is a new one to whoever adds it again. One that has failed keeps them.
			marks := b.UpdateSuper(func(s *brick.Super) error { clear(s.Links); return nil })
			err := errors.Join(marks, b.Close())
			n.opt.Log.Info("brick closed", "path", b.conf.Path, "error", err)
			n.mu.Lock()
			n.bricks = slices.DeleteFunc(slices.Clone(n.bricks), func(c *configuredBrick) bool { return c == b.conf })
			var again []*configuredBrick
			if b.conf.successor != nil {
				again = append(again, b.conf.successor)
			}
			n.bricks = append(n.bricks, again...)
			n.mu.Unlock()
			n.openAdded(again)
		})
	})
}

// brickStatus reports how each brick of the configuration is.
func (n *Node) brickStatus(s *storage) (out []BrickStatus) {
	for _, c := range n.configuredBricks() {
		n.mu.Lock()
		x := BrickStatus{Path: c.Path, Direct: c.env.FS.Direct(), Failed: cmp.Or(c.failed, ErrOpening)}
		n.mu.Unlock()
		for _, b := range s.bricks {
			if b.conf == c {
				b.describe(&x)
				x.DamageOver = scrubbedSince(n.State(), b.Damage())
				x.Kept = x.Total - min(x.Total, b.space(n.State()).Total)
			}
		}
		out = append(out, x)
	}
	return out
}

func (b *openBrick) describe(x *BrickStatus) {
	journal, capacity := b.JournalFill()
	x.Number, x.Failed, x.ChecksumErrors = b.number, b.Failed(), b.Stats().BadBlocks
	x.Used, x.Available, x.Total = b.Space()
	x.StateCopyStale = b.StateCopyStale()
	x.JournalUsed, x.JournalCapacity = uint64(journal), uint64(capacity)
}

// ErrOpening is the state of a brick that is being opened.
var ErrOpening = errors.New("it is being opened")
