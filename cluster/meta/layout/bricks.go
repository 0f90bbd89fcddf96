package layout

import (
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Brick is petal's directory on one drive of a node. Each brick has its own journal and map.
type Brick struct {
	Number    uint32    // unique within the node, and not reused while links refer to it; 0 is the brick with which the node began
	ID        uuid.ID   // zero until the brick has been created
	Path      string    // its directory; empty if the node has not reported the path of its first brick
	Confirmed uint64    // latest incarnation of the node that the brick has stored (R14)
	Sequence  uint64    // of its superblock, as last reported under that incarnation; 0 if there was no report
	Failed    time.Time // when the current process stopped serving it; zero if it has not failed
	Full      int       // highest warning threshold, in percent, that its usage exceeds; 0 if none
	Capacity  uint64    // in bytes, as last reported; 0 if unknown
	Exact     bool      // Capacity is not an estimate, because the brick shares its space with nothing else
	Draining  bool      // its data is moving to other bricks, and it receives none
	Encrypted bool      // all its drives were encrypted when it was last open
	Locked    bool      // Failed is set because its drive has not been unlocked

	JournalFailed bool // Failed is set because its journal on another device is missing or has failed; its own drive may be intact
	NoSpace       bool // Failed is set because its file system is too full to open it; its data is intact

	Class           placement.Class
	ConfiguredClass string // the name that the node last reported from its configuration; see applyConfiguredClass
}

const (
	maxBricks      = 64        // per node
	MaxPath        = 4096      // bytes; the limit of Linux
	maxBrickNumber = 1<<16 - 1 // the cache stores a brick's number in 16 bits
)

// AllBricks returns a node's bricks, sorted by number. A witness has none.
func (v *Node) AllBricks() []Brick {
	if v.Kind == Witness {
		return nil
	}
	if v.NoFirst {
		return slices.Clone(v.further())
	}
	return append([]Brick{v.firstBrick()}, v.further()...)
}

// firstBrick returns the entry of brick 0, whether or not the node has that brick.
func (v *Node) firstBrick() Brick {
	if len(v.bricks) == 0 {
		return Brick{}
	}
	return v.bricks[0]
}

// further returns the bricks other than brick 0. The caller must not modify the slice.
func (v *Node) further() []Brick { return v.bricks[min(1, len(v.bricks)):] }

// Brick returns the brick with that number, the zero Brick if there is none.
func (v *Node) Brick(number uint32) Brick {
	if number == 0 && v.Kind != Witness {
		return v.firstBrick()
	}
	for _, b := range v.further() {
		if b.Number == number {
			return b
		}
	}
	return Brick{}
}

func (v *Node) has(brick uint32) bool {
	return slices.ContainsFunc(v.AllBricks(), func(b Brick) bool { return b.Number == brick })
}

// Fullest returns the highest Brick.Full among the node's bricks.
func (v *Node) Fullest() (percent int) {
	for _, b := range v.AllBricks() {
		percent = max(percent, b.Full)
	}
	return percent
}

// FullestIn is like Fullest, but considers only the bricks of the given classes.
func (v *Node) FullestIn(c placement.Classes) (percent int) {
	for _, b := range v.AllBricks() {
		if c.Uses(b.Class) {
			percent = max(percent, b.Full)
		}
	}
	return percent
}

// Absent reports whether the node's latest process has not opened a brick, and so does not serve it. A
// process may register the first brick as part of its Start command. Such a process cannot run without the
// first brick, so Absent then always returns false for that brick.
func (v *Node) Absent(brick uint32) bool {
	return (brick != 0 || v.BricksFollow || v.NoFirst) && v.Brick(brick).Confirmed != v.Incarnation
}

// BrickWithID returns the brick that has the given ID, if the node has one.
func (v *Node) BrickWithID(id uuid.ID) (Brick, bool) {
	return v.findBrick(func(b Brick) bool { return b.ID == id && id != uuid.ID{} })
}

// BrickAt returns the node's brick that was last seen at a path, if there is one. Several bricks have the
// same path if one was mounted in place of another. BrickAt then prefers the brick that is absent.
func (v *Node) BrickAt(path string) (Brick, bool) {
	if b, ok := v.findBrick(func(b Brick) bool { return b.Path == path && v.Absent(b.Number) }); ok {
		return b, true
	}
	return v.findBrick(func(b Brick) bool { return b.Path == path })
}

func (v *Node) findBrick(match func(Brick) bool) (Brick, bool) {
	all := v.AllBricks()
	if at := slices.IndexFunc(all, match); at >= 0 {
		return all[at], true
	}
	return Brick{}, false
}

// knownBrick is like Brick, but fails with ErrNotFound if there is no such brick.
func (v *Node) knownBrick(number uint32) (Brick, error) {
	if number == 0 && !v.NoFirst { // this includes a witness, because older releases accepted reports about its brick 0
		return v.firstBrick(), nil
	}
	if !v.has(number) {
		return Brick{}, change.Refuse(change.ErrNotFound, fmt.Sprintf("brick %d of %s", number, NodeThing(v.ID)), "", "")
	}
	return v.Brick(number), nil
}

// SetBrick stores a changed brick, or adds one that has a new highest number. v must be a modifiable copy.
func (v *Node) SetBrick(b Brick) {
	if b.Number == 0 && b.ID != v.firstBrick().ID {
		v.startIDs = []uuid.ID{b.ID}
	}
	v.bricks = append([]Brick{v.firstBrick()}, v.further()...)
	if at := slices.IndexFunc(v.bricks, func(o Brick) bool { return o.Number == b.Number }); at >= 0 {
		v.bricks[at] = b
	} else {
		v.bricks = append(v.bricks, b)
	}
}

// setFirstBrick stores the entry of brick 0, with the ID that a Start command has listed. v must be a modifiable copy.
func (v *Node) setFirstBrick(b Brick, ids []uuid.ID) {
	b.ID = uuid.ID{}
	if len(ids) > 0 {
		b.ID = ids[0]
	}
	v.SetBrick(b)
	v.startIDs = ids
}

// dropBrick removes a brick. v must be a modifiable copy.
func (v *Node) dropBrick(number uint32) {
	if number == 0 {
		v.setFirstBrick(Brick{}, nil)
		v.NoFirst = true
		return
	}
	v.bricks = slices.DeleteFunc(slices.Clone(v.bricks), func(o Brick) bool { return o.Number == number })
	v.numbered = max(v.numbered, number)
}

// RemovedBricks returns the numbers of the bricks that the node once had, in ascending order.
func (v *Node) RemovedBricks() (numbers []uint32) {
	if v.NoFirst {
		numbers = append(numbers, 0)
	}
	for number := uint32(1); number <= v.numbered; number++ {
		if !v.has(number) {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// newBrick returns a brick with the next unused number. The caller adds it to the node with SetBrick.
func (v *Node) newBrick(path string) (Brick, error) {
	b, last := Brick{Path: path}, v.numbered
	for _, o := range v.further() {
		last = max(last, o.Number)
	}
	const advice = "to use more drives, run a second node on the machine"
	if last >= maxBrickNumber {
		return b, change.Refuse(change.ErrInvalid, BrickThing(v, &b), fmt.Sprintf("the node has used up its %d brick numbers", last), advice)
	}
	if len(v.further()) >= maxBricks {
		return b, change.Refuse(change.ErrInvalid, BrickThing(v, &b), fmt.Sprintf("the node has reached the limit of %d bricks", len(v.AllBricks())), advice)
	}
	b.Number = last + 1
	return b, nil
}

// inEvent returns the name of a brick for the text of an event. It omits the path of the first brick wherever
// older releases did, because all nodes must produce the same text. Those releases have no classes.
func (v *Node) inEvent(b *Brick) string {
	if b.Class != "" {
		return fmt.Sprintf("brick %s (class %s)", b.Path, b.Class)
	}
	if b.Number == 0 && (!v.BricksFollow || len(v.further()) == 0) {
		return "the brick"
	}
	return "brick " + b.Path
}

// LinksOn returns the links that have a member on a brick, sorted by gmap and position.
func (s *Layout) LinksOn(id placement.NodeID, brick uint32) []placement.LinkID {
	return slices.DeleteFunc(s.LinksOf(id), func(l placement.LinkID) bool {
		_, on := s.MemberOn(l, placement.Brick{Server: id, Number: brick})
		return !on
	})
}

// BrickOf returns the number of the brick on which a node keeps its copy of a link. If the node has two
// copies, BrickOf chooses the same one as MemberOf.
func (s *Layout) BrickOf(l placement.LinkID, id placement.NodeID) uint32 {
	m, _ := s.MemberOf(l, id)
	return s.LinkInfo(l).Bricks[m]
}

// hasInitialMembers reports whether a link has the members that the ring assigns, all on their first bricks.
func (s *Layout) hasInitialMembers(l *Link) bool {
	return l.Bricks == [placement.MaxSlots]uint32{} && slices.Equal(l.Nodes, s.InitialMembers(l.ID))
}

// Outdates reports whether a superblock with this incarnation and sequence number is from an older image of the brick (R14).
func (b Brick) Outdates(incarnation, sequence uint64) bool {
	return incarnation < b.Confirmed || incarnation == b.Confirmed && sequence < b.Sequence
}

// OffersSpace reports whether the brick counts as space for new data. A brick that has failed or is drained does not.
func (b Brick) OffersSpace() bool { return b.Failed.IsZero() && !b.Draining }

// Takes reports whether a brick of the node accepts new data.
func (v *Node) Takes(b *Brick) bool { return v.takes() && v.Unsuitability(*b) == 0 }

// Unsuitability rates a brick as a destination for new data; 0 is best.
func (v *Node) Unsuitability(b Brick) int {
	switch {
	case !b.OffersSpace() || v.Absent(b.Number):
		return 2
	case b.Full >= FullPercent, v.Maintenance && !v.Down.IsZero():
		return 1
	}
	return 0
}

func (s *Layout) hasFurther() bool {
	return slices.ContainsFunc(s.Nodes(), func(v *Node) bool { return len(v.further()) > 0 })
}

// onAllBricks reports whether some placements with equal classes together have links on every usable brick that these
// nodes have in their class.
func (s *Layout) onAllBricks(nodes []*Node, gmaps ...*placement.GMap) bool {
	if !s.hasFurther() {
		return true
	}
	held := s.linksPerBrick(gmaps...)
	for _, v := range nodes {
		for _, b := range v.BricksIn(gmaps[0].Classes.Copies) {
			if v.Unsuitability(b) == 0 && !s.Barred(b) && held[placement.Brick{Server: v.ID, Number: b.Number}] == 0 {
				return false
			}
		}
	}
	return true
}

func (b Brick) encode() *metapb.Brick {
	return &metapb.Brick{Number: b.Number, Id: b.ID[:], Path: b.Path, Confirmed: b.Confirmed, Sequence: b.Sequence, FailedMs: conv.Millis(b.Failed),
		FullPercent: uint32(b.Full), Bytes: b.Capacity, Exact: b.Exact, Draining: b.Draining, Encrypted: b.Encrypted, Locked: b.Locked,
		Class: string(b.Class), ConfiguredClass: b.ConfiguredClass, JournalFailed: b.JournalFailed, NoSpace: b.NoSpace}
}

func brickOf(p *metapb.Brick) (Brick, error) {
	id, err := uuid.Decode(p.Id, "brick id")
	return Brick{Number: p.Number, ID: id, Path: p.Path, Confirmed: p.Confirmed, Sequence: p.Sequence, Failed: conv.Time(p.FailedMs),
		Full: int(p.FullPercent), Capacity: p.Bytes, Exact: p.Exact, Draining: p.Draining, Encrypted: p.Encrypted, Locked: p.Locked,
		Class: placement.Class(p.Class), ConfiguredClass: p.ConfiguredClass, JournalFailed: p.JournalFailed, NoSpace: p.NoSpace}, err
}

// BrickThing names a brick for change.Error.Thing and for events.
func BrickThing(node *Node, b *Brick) string {
	if b.Path == "" {
		return fmt.Sprintf("brick %d of node %s", b.Number, node.Name)
	}
	return fmt.Sprintf("brick %s of node %s", b.Path, node.Name)
}
