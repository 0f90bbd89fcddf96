package replica

import (
	"maps"
	"math"
	"sync"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/placement"
)

// superWrites batches changes to the link versions in the brick's superblock (R14). When a node starts or fails,
// the versions of all its links change together, and each write of the superblock takes two syncs. So one write
// stores all changes from one Apply, together with all changes that arrived during the previous write. A link
// waits only for the write that stores its own change.
type superWrites struct {
	mu      sync.Mutex
	waiting []linkVersionChange
	held    int  // positive while an Apply is collecting changes
	writing bool // a write is running or scheduled
}

type linkVersionChange struct {
	id     placement.LinkID
	change func(*brick.LinkVersion)
	done   func(error)
}

// updateLinkVersion changes a link's entry in the superblock. It calls done when the change is
// durable, without locks held.
func (st *store) updateLinkVersion(id placement.LinkID, change func(*brick.LinkVersion), done func(error)) {
	x := &st.superWrites
	x.mu.Lock()
	x.waiting = append(x.waiting, linkVersionChange{id, change, done})
	st.startSuperWrite()
}

// holdSuperWrites defers all changes until releaseSuperWrites.
func (st *store) holdSuperWrites() {
	st.superWrites.mu.Lock()
	st.superWrites.held++
	st.superWrites.mu.Unlock()
}

func (st *store) releaseSuperWrites() {
	st.superWrites.mu.Lock()
	st.superWrites.held--
	st.startSuperWrite()
}

// startSuperWrite starts writing the waiting changes. The caller holds superWrites.mu, and startSuperWrite
// releases it.
func (st *store) startSuperWrite() {
	x := &st.superWrites
	begin := !x.writing && x.held == 0 && len(x.waiting) > 0
	x.writing = x.writing || begin
	x.mu.Unlock()
	if begin {
		st.s.c.Clock.AfterFunc(0, st.writeSuper)
	}
}

func (st *store) writeSuper() {
	x := &st.superWrites
	x.mu.Lock()
	list := x.waiting
	x.waiting = nil
	x.mu.Unlock()
	err := st.UpdateSuper(func(sb *brick.Super) error {
		for _, w := range list {
			m := sb.Links[w.id]
			w.change(&m)
			sb.Links[w.id] = m
		}
		// Delete the entries of links that have left this brick, because the superblock has limited room.
		v := st.s.view.Load()
		maps.DeleteFunc(sb.Links, func(id placement.LinkID, _ brick.LinkVersion) bool { return v.onBrick(id, st.number) == nil })
		return nil
	})
	for _, w := range list {
		w.done(err)
	}
	x.mu.Lock()
	x.writing = false
	st.startSuperWrite()
}

// shortVer converts a version to the superblock's 32 bits. It returns 0 (unknown) on overflow.
func shortVer(ver uint64) uint32 {
	if ver > math.MaxUint32 {
		return 0
	}
	return uint32(ver)
}

// recordVersion stores in the superblock the version under which this node serves the link, so that a
// rolled-back brick or cluster state can be detected (R14). Unless this member is alone in sync, it also
// raises the resync bound to that version.
func (l *linkMember) recordVersion(ver uint64, solo bool) {
	x := &l.resyncBound
	both := !solo
	lost := x.lost
	change := func(m *brick.LinkVersion) {
		if m.Ver > ver {
			return
		}
		m.Ver, m.Solo = ver, solo
		switch {
		case both:
			m.ResyncBound = shortVer(ver)
		case lost:
			m.ResyncBound = 0
		}
	}
	l.afterUnlock = append(l.afterUnlock, func() {
		l.store.updateLinkVersion(l.id, change, func(err error) {
			if err != nil {
				l.s.c.Log.Error("cannot update the brick's superblock with the version of a copy", "link", l.id, "ver", ver, "error", err)
				return
			}
			l.runLocked(func() {
				if both {
					x.lost, x.durable = false, max(x.durable, ver)
					x.endAttempt()
				}
				l.step(&link.Event{Kind: link.EventVersionRecorded, Ver: ver})
			})
		})
	})
}
