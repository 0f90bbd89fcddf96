package replica

import (
	"maps"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// Head is the handle through which background work acts as the head of a link. It is valid for one version of
// the link. Its methods are safe for concurrent use.
type Head struct {
	Link  placement.LinkID
	Ver   uint64
	Brick uint32 // number of the brick that stores the link on this node

	l *linkMember
}

// Heads returns the links of which this node is the serving head, sorted by LinkID.
func (s *Server) Heads() (all []Head) {
	for _, l := range s.allMembers() {
		if h := (Head{l.id, l.verNow.Load(), l.store.number, l}); h.Leads() {
			all = append(all, h)
		}
	}
	return all
}

// State returns the cluster state under which this node runs operations, or nil before the first call of Apply.
func (s *Server) State() *meta.State { return s.view.Load().state }

// Leads reports whether the link is still open under h.Ver, with a lease. If so, it has been open ever since
// Heads returned h, and the brick has every record that is committed on any member (R5, R10).
func (h Head) Leads() bool {
	g := h.l.readGate.Load()
	return g != nil && g.head && g.ver == h.Ver && h.l.s.now() < g.until
}

// MissesForGood reports whether this member has missing blocks, none of which can be copied from another member.
func (h Head) MissesForGood() bool {
	missing := uint64(max(0, h.l.store.MissingCount(h.Link)))
	h.l.lock()
	defer h.l.unlockAndRun()
	return missing > 0 && h.l.backfill.unrecoverable(missing) == missing
}

// Reopen proposes a new version of the link.
func (h Head) Reopen() {
	h.l.s.c.Propose(Proposal{Kind: Reopen, Link: h.Link, Member: h.l.self, By: h.l.self, Ver: h.Ver})
}

// Changes counts a family's committed records in a parity link, excluding seals. The absolute values mean
// nothing. Compare two values from the same link version to detect a change.
type Changes struct{ Writes, Zeros uint64 }

// Changes returns the counts of a family.
func (h Head) Changes(f placement.Family) Changes {
	h.l.lock()
	defer h.l.unlockAndRun()
	return h.l.changes[f]
}

// countChange updates l.changes for a committed record. The mutex is held.
func (l *linkMember) countChange(r *brick.Record) {
	c, known := l.changes[r.Key.Family]
	if l.changes == nil {
		l.changes = map[placement.Family]Changes{}
	} else if !known && len(l.changes)%64 == 0 {
		maps.DeleteFunc(l.changes, func(f placement.Family, _ Changes) bool { return !l.s.belongs(f, l.id) })
	}
	switch r.Kind {
	case brick.Write:
		c.Writes++
	case brick.Zero, brick.Absent:
		c.Zeros++
	case brick.Move:
		c.Writes, c.Zeros = c.Writes+1, c.Zeros+1
	}
	l.changes[r.Key.Family] = c
}

// Watch records which blocks of a family are written at one member, including writes in flight when the watch
// starts. If the watch has not recorded a block, then data that was read from that block after the watch started
// is still current.
//
// Comparing checksums would not detect every write. Some file systems end each block with the CRC32C of its
// contents, and all such blocks have the same checksum.
type Watch struct {
	l       *linkMember
	family  placement.Family
	written map[placement.Key]placement.Mask // guarded by the member's mutex; nil for WatchSeals
	moved   []*placement.Seals               // guarded by the member's mutex; used only by WatchSeals
	merged  map[placement.Chunk]bool         // guarded by the member's mutex; nil except for WatchMerges
}

// Watch starts a watch, which uses memory for each written chunk until Stop.
func (h Head) Watch(f placement.Family) *Watch {
	h.l.lock()
	defer h.l.unlockAndRun()
	return h.l.watch(f)
}

// watch is Watch for callers that hold the mutex.
func (l *linkMember) watch(f placement.Family) *Watch {
	return l.startWatch(&Watch{l: l, family: f, written: map[placement.Key]placement.Mask{}})
}

// WatchSeals starts a watch that records only seals. A caller that lists the seals of a family needs it,
// because a merge can move a seal from an epoch that is not listed yet to one that has been listed. The
// listing would miss that seal.
func (h Head) WatchSeals(f placement.Family) *Watch {
	h.l.lock()
	defer h.l.unlockAndRun()
	return h.l.startWatch(&Watch{l: h.l, family: f})
}

// WatchMerges starts a watch that records only the chunks that a merge moves out of an epoch, or erases there after copying them.
func (h Head) WatchMerges(f placement.Family) *Watch {
	h.l.lock()
	defer h.l.unlockAndRun()
	return h.l.startWatch(&Watch{l: h.l, family: f, merged: map[placement.Chunk]bool{}})
}

// Merged returns the chunks recorded since WatchMerges. The watch must have been stopped.
func (w *Watch) Merged() map[placement.Chunk]bool { return w.merged }

// Seals returns the seals recorded since WatchSeals. The caller must not modify them.
func (w *Watch) Seals() []*placement.Seals {
	w.l.lock()
	defer w.l.unlockAndRun()
	return w.moved
}

// startWatch registers a new watch and adds the records in flight to it. The mutex is held.
func (l *linkMember) startWatch(w *Watch) *Watch {
	for _, t := range l.tasks {
		if t != nil {
			w.add(t.rec)
		}
	}
	l.watches = append(l.watches, w)
	return w
}

func (w *Watch) add(r *brick.Record) {
	switch {
	case r.Key.Family != w.family:
	case w.merged != nil:
		if r.Kind == brick.Move || r.Kind == brick.Absent {
			w.merged[r.Key.Chunk] = true
		}
	case w.written != nil:
		w.written[r.Key] |= r.Mask
		if r.Kind == brick.Move {
			w.written[r.ChildKey()] = placement.Full
		}
	case r.Kind == brick.Seal:
		w.moved = append(w.moved, r.Seals)
	}
}

// Written returns the blocks of a chunk that were written during the watch.
func (w *Watch) Written(k placement.Key) placement.Mask {
	w.l.lock()
	defer w.l.unlockAndRun()
	return w.written[k]
}

func (w *Watch) Stop() {
	w.l.lock()
	defer w.l.unlockAndRun()
	w.l.watches = slices.DeleteFunc(w.l.watches, func(x *Watch) bool { return x == w })
}

// Seal writes a record that redirects reads of the blocks to shards and frees their copies. The watch w must
// have started before the caller read the blocks, and Seal skips the blocks that have been written since. A
// seal therefore never changes a block's contents, and needs no lock, operation ID or vver.
//
// done is called once, without locks. OK means that the record is committed. After any other status, the
// record will not be committed under this link version, but the opening of the next version may still commit
// it.
func (h Head) Seal(w *Watch, key placement.Key, seals placement.Seals, done func(wire.Status)) {
	l := h.l
	t := l.s.newTask()
	t.l, t.bucket, t.ver = l, placement.BucketOf(key.Family, key.Chunk), h.Ver
	t.op = &Op{Done: func(op *Op) { done(op.Status) }}
	l.lock()
	st := wire.OK
	if seals.Mask &^= w.written[key]; seals.Mask != 0 {
		st = t.admitSeal(key, &seals)
	}
	l.unlockAndRun()
	if st != admitted {
		t.reply(st)
	}
}

// admitSeal is like admitLocked, but fails instead of parking the task.
func (t *task) admitSeal(key placement.Key, seals *placement.Seals) wire.Status {
	l, r, now := t.l, t.rec, t.s.now()
	if l.closed || l.ver != t.ver {
		return wire.NotReady
	}
	stamp, excluded, verdict := l.m.Admit(t.bucket, now)
	if verdict != link.Take {
		return wire.NotReady
	}
	r.Kind, r.Key, r.Mask, r.Seals, r.Link, r.Bucket, r.Op = brick.Seal, key, seals.Mask, seals, l.id, t.bucket, placement.OpID{}
	r.Ver, r.Seq, r.Excluded, r.Lazy = stamp.Ver, stamp.Seq, excluded, false
	t.users.Store(2)
	if err := l.store.Append(r); err != nil {
		return t.s.statusOf(err)
	}
	t.ref = l.addTask(t)
	l.writing++
	l.stepAt(&link.Event{Kind: link.EventAppended, Rec: t.record()}, now)
	return admitted
}
