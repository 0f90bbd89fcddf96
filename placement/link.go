package placement

import (
	"cmp"
	"fmt"
	"math/bits"
)

// NodeID is the number of a node in the cluster. Zero means no node.
type NodeID uint32

// Server is the former name of NodeID.
//
// Deprecated: Use NodeID.
type Server = NodeID

// LinkID identifies a link by its GMap and its number within that GMap. All buckets of a link have the same
// members and share one Config.
type LinkID struct{ GMap, Position uint32 }

func (l LinkID) String() string { return fmt.Sprintf("%d.%d", l.GMap, l.Position) }

// Compare orders links by GMap, and then by Position. It returns -1, 0 or 1.
func (l LinkID) Compare(other LinkID) int {
	return cmp.Compare(uint64(l.GMap)<<32|uint64(l.Position), uint64(other.GMap)<<32|uint64(other.Position))
}

// Member is the number of a member's slot in a link. Initially, slot 0 holds the member that is meant to be
// the head (the head candidate), and the other slots hold its successors on the ring.
type Member uint8

const (
	MaxCopies = 3             // maximum number of copies of a link
	MaxSlots  = MaxCopies + 1 // the extra slot is for a member that is being added
)

// Members is a set of members of one link: bit i is member i.
type Members uint8

// MembersOf returns the set of the first n members.
func MembersOf(n int) Members { return 1<<n - 1 }

// Has reports whether m is in the set.
func (s Members) Has(m Member) bool { return s>>m&1 != 0 }

// With and Without return the set with or without m.
func (s Members) With(m Member) Members    { return s | 1<<m }
func (s Members) Without(m Member) Members { return s &^ (1 << m) }

// Len is the number of members in the set.
func (s Members) Len() int { return bits.OnesCount8(uint8(s)) }

// First returns the lowest member. The set must not be empty.
func (s Members) First() Member { return Member(bits.TrailingZeros8(uint8(s))) }

// Config is the configuration of a link in the cluster state (docs/internals/protocol.md). Ver is its
// version. A higher version replaces a lower one, and every change to a field needs a new version. InSync is
// never empty and contains Head.
type Config struct {
	Ver    uint64
	InSync Members // members that hold every acknowledged write, except blocks that they know to be missing
	Head   Member  // orders the writes
	// Slots is the set of occupied slots. It is zero until a member is added or dropped; zero means slots 0
	// to copies-1.
	Slots Members
	// Blank members are out of sync and hold no usable data for the link. Any information that other members
	// have about these slots is invalid or refers to earlier members.
	Blank Members
}

// Stamp orders the records of a bucket: first by the link version under which the head admitted them, then by
// the head's sequence number. The sequence restarts at 1 in each version and has no gaps (R3). The zero Stamp
// precedes all records.
type Stamp struct{ Ver, Seq uint64 }

// Before reports whether s is ordered before t.
func (s Stamp) Before(t Stamp) bool { return s.Ver < t.Ver || s.Ver == t.Ver && s.Seq < t.Seq }

func (s Stamp) String() string { return fmt.Sprintf("%d/%d", s.Ver, s.Seq) }

// OpID identifies an initiator's command. It does not change when the command is resent (R12).
type OpID struct {
	Coordinator uint32 // node whose session received the command
	Incarnation uint32 // incarnation of that node
	Number      uint64
}

// Chunks returns a function that maps a chunk of the family to the next chunk that belongs to the link with
// the given position. A chunk that belongs to this link is mapped to itself.
func (g *GMap) Chunks(f Family, position uint32) func(from Chunk) Chunk {
	var ahead [Buckets]uint16
	for b, n := 2*Buckets-1, uint16(0); b >= 0; b-- {
		if n++; g.Position(Bucket(b%Buckets)) == position {
			n = 0
		}
		ahead[b%Buckets] = n
	}
	return func(from Chunk) Chunk { return from + Chunk(ahead[BucketOf(f, from)]) }
}
