package replica

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/placement"
)

// view is the part of the cluster state that this node needs. It is immutable; Apply makes the
// next one.
type view struct {
	index    uint64      // of raft
	state    *meta.State // that it was taken from
	parts    [256]part   // by the number of the family
	newDisks []*diskView // those that the view before did not have
	gmaps    map[uint32]*placement.GMap
	// release is the lowest among the nodes.
	release uint32
	links   []linkView // those that this node is a member of, by LinkID: one for each member
	// version returns the agreed version of any link: 0 if there is no such link yet, the
	// greatest number if its placement has been removed.
	version func(placement.LinkID) uint64
}

// part is what a view has of some families. Views share the parts that have not changed.
type part struct {
	disks    map[diskKey]*diskView
	families map[placement.Family]*familyView
}

// familyView is a disk's family of epochs.
type familyView struct {
	gmap uint32 // by which its chunks are spread
	next placement.Epoch
	// seen is the highest epoch of any received record. If it is not below next, this node's cluster state is
	// out of date.
	seen *atomic.Uint32
}

// in reports whether the family is there, and spread by that gmap.
func (f *familyView) in(gmap uint32) bool { return f != nil && f.gmap == gmap }

// behind reports whether this node has a record of an epoch that it does not know yet. It must serve no read
// until it does, because the record may have been acknowledged.
func (f *familyView) behind() bool { return f.seen.Load() >= uint32(f.next) }

// clone returns a copy that may be changed.
func (p *part) clone() part {
	n := part{disks: maps.Clone(p.disks), families: maps.Clone(p.families)}
	if n.disks == nil {
		n.disks = map[diskKey]*diskView{}
	}
	if n.families == nil {
		n.families = map[placement.Family]*familyView{}
	}
	return n
}

// setFamily brings the part up to a change of a family.
func (p *part) setFamily(now *meta.Family) {
	f := &familyView{gmap: now.GMap, next: now.NextEpoch, seen: new(atomic.Uint32)}
	if old := p.families[now.ID]; old != nil {
		f.seen = old.seen
	}
	p.families[now.ID] = f
	for k, d := range p.disks {
		if k.family == now.ID {
			n := *d
			n.family = f
			n.descend(now, d.lineage[0], k.epoch)
			p.disks[k] = &n
		}
	}
}

func (v *view) part(f placement.Family) *part { return &v.parts[f%placement.Family(len(v.parts))] }

// diskKey names a virtual disk by its first epoch, which never changes.
type diskKey struct {
	family placement.Family
	epoch  placement.Epoch
}

// diskView is a virtual disk in use.
type diskView struct {
	vver      uint64
	held      bool              // new writes wait for a cut
	readsHeld bool              // and so do reads
	lineage   []placement.Epoch // the current epoch and its ancestors, newest first
	layers    []layer           // the references along the lineage, youngest first
	own       int               // number of epochs in lineage that only this disk has written to
	into      placement.Epoch   // epoch that receives the writes of a merge; 0 for other disks
	merges    bool              // it is a merge that removes the child epoch
	yields    bool              // background work writes it, and leaves the last space of a brick to hosts
	over      []brick.Over      // for a merge that keeps the children: the epochs through which the parent is read
	family    *familyView
	gmap      *placement.GMap
	routes    routeTable
}

// target returns the epoch that receives the disk's writes.
func (d *diskView) target() placement.Epoch { return cmp.Or(d.into, d.lineage[0]) }

// routeTable has, by position, the members that operations on the links of a gmap go to; nil if
// this node is no member of the link. All disks of a gmap share one.
type routeTable []atomic.Pointer[linkMember]

// linkView is a link as agreed.
type linkView struct {
	id      placement.LinkID
	nodes   []placement.NodeID // its members, by slot; 0: none
	self    placement.Member
	brick   uint32 // of this node's, on which it lies
	config  placement.Config
	filling placement.Members
	parity  bool // it has shard places
	fenced  bool // this node is to stop serving (docs/internals/protocol.md, Exclusion)
}

// node returns the member in a slot, 0 if there is none.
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

// members returns a link as each of this node's members sees it. There is none, one, or two while
// the link moves between bricks.
func (v *view) members(id placement.LinkID) []linkView {
	from, _ := slices.BinarySearchFunc(v.links, id, func(l linkView, id placement.LinkID) int { return compareLinks(l.id, id) })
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

// hasSoleCopy reports whether a link is stored on that brick of this node of which no other member has
// everything.
func (v *view) hasSoleCopy(brick uint32) bool {
	return slices.ContainsFunc(v.links, func(l linkView) bool {
		return l.brick == brick && l.config.InSync.Has(l.self) && l.config.InSync&^l.filling.With(l.self) == 0
	})
}

// preference says how well this member is suited for operations, compared with the node's other
// member: the head takes all of them, and a member that has never been complete is the last choice.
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

// see notes the epoch of a record that is about to be taken.
func (v *view) see(k placement.Key) {
	f := v.part(k.Family).families[k.Family]
	if f == nil || k.Node < f.next {
		return
	}
	for old := f.seen.Load(); old < uint32(k.Node) && !f.seen.CompareAndSwap(old, uint32(k.Node)); {
		old = f.seen.Load()
	}
}

// disk returns the disk whose family and first epoch match the key, or nil.
func (v *view) disk(k placement.Key) *diskView {
	return v.part(k.Family).disks[diskKey{k.Family, k.Node}]
}

// left reports whether the disk was deleted or has moved to another family.
func (v *view) left(k placement.Key) bool {
	f := v.part(k.Family).families[k.Family]
	return f != nil && k.Node < f.next && v.disk(k) == nil
}

// member returns the link member for a bucket of the disk's gmap, nil if this node has none.
func (d *diskView) member(b placement.Bucket) *linkMember { return d.routes[d.gmap.Table[b]].Load() }
