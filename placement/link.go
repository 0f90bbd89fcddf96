package placement

import (
	"fmt"
	"math/bits"
)

// NodeID is the number of a node in the cluster. Zero means no node.
type NodeID uint32

// Server is the former name of NodeID.
//
// Deprecated: Use NodeID.
type Server = NodeID

// LinkID identifies a link: all buckets of a GMap that begin at one position of its ring. A link
// is the unit of configuration.
type LinkID struct{ GMap, Position uint32 }

func (l LinkID) String() string { return fmt.Sprintf("%d.%d", l.GMap, l.Position) }

// Member is a slot of a link: the place of one of its members. At first, slot 0 has the head
// candidate, and the next servers on the ring have the others.
type Member uint8

const (
	MaxCopies = 3             // the greatest number of copies of a link
	MaxSlots  = MaxCopies + 1 // the greatest number of slots: one more, for a member that is being added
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

// First returns the first member of a set that is not empty.
func (s Members) First() Member { return Member(bits.TrailingZeros8(uint8(s))) }

// Config is the agreed configuration of a link (docs/internals/protocol.md). A higher Ver replaces a lower
// one, and every change of a field comes with a new Ver. InSync is never empty and contains Head.
type Config struct {
	Ver    uint64
	InSync Members // members that hold every acknowledged write, except blocks that they know to be missing
	Head   Member  // orders the writes
	// Slots are the slots that have a member. Zero means the first ones, as many as the link has
	// copies. That is the case until a member is added or dropped.
	Slots Members
	// Blank members are out of sync, and their data of the link is worthless. Whatever other members
	// remember of these slots is void or is about earlier members.
	Blank Members
}

// Stamp orders the records of a bucket: first by the version of the link under which the head
// admitted them, then by the head's number. That number counts from 1 in each version, without
// gaps (R3). The zero Stamp is before all records.
type Stamp struct{ Ver, Seq uint64 }

// Before reports whether s is ordered before t.
func (s Stamp) Before(t Stamp) bool { return s.Ver < t.Ver || s.Ver == t.Ver && s.Seq < t.Seq }

func (s Stamp) String() string { return fmt.Sprintf("%d/%d", s.Ver, s.Seq) }

// OpID identifies a command of an initiator. It stays the same however often the command is
// resent (R12).
type OpID struct {
	Coordinator uint32 // server whose session got the command
	Incarnation uint32 // of that server
	Number      uint64
}

// Chunks returns the chunks of a family that belong to a link of the gmap, as a function that gives the
// first one from any chunk on.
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
