package replica

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// view is the part of the cluster state that this node needs. It is immutable; Apply builds a new one.
type view struct {
	index  uint64                // raft index
	state  *meta.State           // the state from which the view was built
	parts  [256]part             // indexed by family number, modulo the length
	routes map[uint32]routeTable // by gmap; set before the view is published
	gmaps  map[uint32]*placement.GMap
	// release is the lowest release of any node.
	release uint32
	links   []linkView // one entry for each member on this node, sorted by LinkID
	// version returns the version of any link in the cluster state. It returns 0 if the link does not exist
	// yet, and math.MaxUint64 if its gmap has been removed.
	version func(placement.LinkID) uint64
}

// part holds a subset of the families. Successive views share unchanged parts.
type part map[placement.Family]*familyView

// familyView describes a family. A new familyView is created whenever the family changes, or a disk or
// snapshot in it.
type familyView struct {
	gmap uint32
	next placement.Epoch
	// seen is the highest epoch of any received record. If seen >= next, this node's cluster state is out of
	// date.
	seen *atomic.Uint32
	// disks caches a *diskView for each disk that operations have named, indexed by the disk's first epoch. A
	// family can have thousands of disks and many more snapshots, so their views are built on demand.
	// Successive familyViews share the cache for as long as no lineage changes. If an entry's field "family"
	// points to another familyView, the entry is outdated, and only its lineage may be reused.
	disks *sync.Map
}

// in reports whether the family exists and uses the gmap.
func (f *familyView) in(gmap uint32) bool { return f != nil && f.gmap == gmap }

// behind reports whether this node has a record of an epoch that its cluster state does not contain yet. The
// node must serve no reads of the family until it has caught up, because the record may have been
// acknowledged, and a read would not search its epoch.
func (f *familyView) behind() bool { return f.seen.Load() >= uint32(f.next) }

// followedBy returns the view for "now", the new version of a family. The argument "then" is the previous
// version, and f is its view. Both are nil for a new family.
func (f *familyView) followedBy(then, now *disks.Family) *familyView {
	if f == nil {
		return &familyView{gmap: now.GMap, next: now.NextEpoch, seen: new(atomic.Uint32), disks: new(sync.Map)}
	}
	next := &familyView{gmap: now.GMap, next: now.NextEpoch, seen: f.seen, disks: f.disks}
	now.EpochsSince(then, func(was, is *disks.Epoch) {
		// Start a new cache if an epoch has a new parent, which changes lineages. Also do so if an epoch was
		// removed, because its entry would otherwise stay in the cache forever.
		if was != nil && (is == nil || is.Parent != was.Parent) && next.disks == f.disks {
			next.disks = new(sync.Map)
		}
	})
	return next
}

// family returns the view of a family, or nil.
func (v *view) family(f placement.Family) *familyView { return v.parts[int(f)%len(v.parts)][f] }

// diskKey identifies a disk by its family and first epoch, which snapshots do not change.
type diskKey struct {
	family placement.Family
	epoch  placement.Epoch
}

// diskView describes a disk, a snapshot or a merge as a target of operations.
type diskView struct {
	vver        uint64
	revoked     uint64            // the last version that took a right from a host
	size        uint64            // bytes
	held        bool              // new writes wait for a cut
	readsHeld   bool              // reads wait too
	byMap       bool              // the disk may get references
	lineage     []placement.Epoch // the current epoch and its ancestors, newest first
	layers      []layer           // the references along the lineage, youngest first
	gaps        *disks.Gaps
	own         int             // number of epochs in lineage that only this disk has written to
	into        placement.Epoch // epoch that receives the writes of a merge; 0 for other disks
	merges      bool            // the target is a merge that removes the child epoch
	lowPriority bool            // the writes are background work, and must leave a brick's last free space to hosts
	over        []brick.Over    // for a merge that keeps the children: the epochs through which the parent is read
	family      *familyView
	gmap        *placement.GMap
	routes      routeTable

	hardDisks bool // the copies are on drives that seek slowly
}

// target returns the epoch that receives the disk's writes.
func (d *diskView) target() placement.Epoch { return cmp.Or(d.into, d.lineage[0]) }

// routeTable maps each link position of a gmap to the member that receives its operations, or to nil if this
// node has no member. All disks of a gmap share one table.
type routeTable []atomic.Pointer[linkMember]

// linkView is a link's entry in the cluster state, as seen by one member.
type linkView struct {
	id      placement.LinkID
	nodes   []placement.NodeID // indexed by slot; 0 for an empty slot
	self    placement.Member
	brick   uint32 // the brick that stores this member's copy
	config  placement.Config
	filling placement.Members
	parity  bool // the link stores erasure-coded shards
	fenced  bool // this member must stop serving (docs/internals/protocol.md, Exclusion)
}

// node returns the node in a slot, or 0 if the slot is empty.
func (l *linkView) node(m placement.Member) placement.NodeID {
	if int(m) < len(l.nodes) {
		return l.nodes[m]
	}
	return 0
}

// blank reports whether this member's data is invalid and must be copied in full.
func (l *linkView) blank() bool { return l.config.Blank.Has(l.self) }

func (l *linkView) same(o *linkView) bool {
	return l.config == o.config && l.filling == o.filling && l.fenced == o.fenced && l.self == o.self && l.brick == o.brick && slices.Equal(l.nodes, o.nodes)
}

// members returns the views of this node's members of a link. There are two while the link moves between
// bricks, and otherwise at most one.
func (v *view) members(id placement.LinkID) []linkView {
	from, _ := slices.BinarySearchFunc(v.links, id, func(l linkView, id placement.LinkID) int { return l.id.Compare(id) })
	to := from
	for to < len(v.links) && v.links[to].id == id {
		to++
	}
	return v.links[from:to]
}

// onBrick returns the link if it is stored on that brick of this node, otherwise nil.
func (v *view) onBrick(id placement.LinkID, brick uint32) *linkView {
	all := v.members(id)
	for i := range all {
		if all[i].brick == brick {
			return &all[i]
		}
	}
	return nil
}

// hasSoleCopy reports whether the brick has a member in sync of some link in which no other member has a
// complete copy.
func (v *view) hasSoleCopy(brick uint32) bool {
	return slices.ContainsFunc(v.links, func(l linkView) bool {
		return l.brick == brick && l.config.InSync.Has(l.self) && l.config.InSync&^l.filling.With(l.self) == 0
	})
}

// preference ranks the two members of a link on one node for routing. The head is best because it can serve
// every operation, followed by a complete member in sync.
func (l *linkView) preference() int {
	switch {
	case l.config.Head == l.self:
		return 3
	case l.config.InSync.Has(l.self) && !l.filling.Has(l.self):
		return 2
	case l.config.InSync.Has(l.self):
		return 1
	}
	return 0
}

// noteEpoch updates familyView.seen for a record that is about to be appended.
func (v *view) noteEpoch(k placement.Key) {
	f := v.family(k.Family)
	if f == nil || k.Node < f.next {
		return
	}
	for old := f.seen.Load(); old < uint32(k.Node) && !f.seen.CompareAndSwap(old, uint32(k.Node)); {
		old = f.seen.Load()
	}
}

// disk returns the disk whose family and first epoch match the key, or nil.
func (v *view) disk(k placement.Key) *diskView {
	f := v.family(k.Family)
	if f == nil {
		return nil
	}
	cached, _ := f.disks.Load(k.Node)
	old, _ := cached.(*diskView)
	if old != nil && old.family == f {
		return old
	}
	d := v.describe(k.Family, k.Node, old)
	if d != nil {
		f.disks.Store(k.Node, d)
	}
	return d
}

// left reports whether the disk was deleted or has moved to another family.
func (v *view) left(k placement.Key) bool {
	f := v.family(k.Family)
	return f != nil && k.Node < f.next && v.disk(k) == nil
}

// member returns the link member for a bucket of the disk's gmap, nil if this node has none.
func (d *diskView) member(b placement.Bucket) *linkMember { return d.routes[d.gmap.Table[b]].Load() }
