package wire

import (
	"fmt"
	"hash/crc32"
	"math/bits"
	"time"

	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/cluster/waits"
	"petal/placement"
)

// Load describes how busy a node is. Coordinators use it to choose where to read (docs/internals/protocol.md,
// Coordinators).
type Load struct {
	Queue uint32 // operations queued at the node's drives
	// Held is a time in microseconds, and is 0 before petal 0.4. In a Fetched it is the time since the Fetch arrived. In an Ack
	// or a Reply it is how long the host should wait for the reply to a write, because a journal is nearly full.
	Held  uint32
	Avail uint64 // free space of the sender's brick
}

// Message is a message of any kind. The kind's row in the table "kinds" lists the fields that it carries.
// Other fields are not sent, and are zero at the receiver.
//
// The sender may reuse a message immediately. Body is copied if necessary, but Data is sent by reference and
// must not be modified until it has been written. The receiver owns a message until Receive returns, and may
// keep Data longer by calling Retain on its buffers.
type Message struct {
	Kind   Kind
	Flags  Flags
	Status Status
	Code   uint8 // meaning depends on the kind
	Pair   Pair  // the sending and receiving members, if the nodes do not identify them

	Op   placement.OpID // the command that the message refers to (R12)
	Ver  uint64         // version of the link (R1); only a hint if it comes from a coordinator
	VVer uint64         // version of the disk (R1)
	Link placement.LinkID
	Key  placement.Key

	// [From, To) is a byte range of the chunk, in multiples of 512. In a Reply without data, From may be any
	// byte offset; see Miscompare.
	From, To uint32

	Bucket placement.Bucket
	Mask   placement.Mask // the blocks that the message refers to, or whose data is in Data
	Zeros  placement.Mask // Reply, Fetched: blocks that read as zeros
	Bad    placement.Mask // Reply, Fetched: blocks that are unavailable
	// Seals lists the blocks of a Replicate or Fetched that are read from shards, or is nil. It is read-only.
	Seals *placement.Seals
	Brick uint32 // brick number on the receiving node

	Stamp     placement.Stamp
	Committed placement.Stamp
	Excluded  placement.Members // members out of sync that lack this record (R8)

	Load  Load
	Head  placement.NodeID // hint: the node to ask instead
	Index uint64           // a raft index or a counter
	At    time.Duration    // the Sent of the message that this one answers, in whole microseconds

	Trace waits.Trace // only in a Reply, an Ack or a Got with FlagTimed; in whole microseconds

	// Sum[i] is the CRC32C of the i-th piece of Data: see Pieces.
	Sum  [placement.BlocksPerChunk]uint32
	Data cache.Refs
	Body []byte

	// Sent is the sender's clock at the time of sending, in whole microseconds. It is comparable only between
	// messages of the same connection.
	Sent time.Duration
	// SendBy, unless it is 0, is the latest value that Sent may get; a later message is refused (R13). It is not sent.
	SendBy time.Duration
	// Age is an upper bound on the message's time in transit (R13), estimated when the receiver's clock showed Arrived.
	// Neither is sent.
	Age, Arrived time.Duration
	// Room is the message's share of the receive window. It is not sent.
	Room Room
}

// Overdue reports whether a transport must refuse m if the sender's clock shows now.
func (m *Message) Overdue(now time.Duration) bool { return m.SendBy != 0 && now > m.SendBy }

// CodeDriveError is the Code of a Fetched or a Got if a drive has failed to read some blocks of Bad. Those blocks may
// become readable again. petal 0.3 neither sets nor reads it.
const CodeDriveError = 1

// Pair identifies the sending and the receiving member of a link. It is needed while one node has two members
// of the link, which happens when the link is moving between that node's bricks. The zero Pair is used if
// each of the two nodes has only one member. It is the only value that petal 0.1 understands.
type Pair uint8

func PairOf(from, to placement.Member) Pair { return 1<<7 | Pair(from)<<3 | Pair(to) }

// Members returns the sending and the receiving member; named is false for the zero Pair.
func (p Pair) Members() (from, to placement.Member, named bool) {
	return placement.Member(p >> 3 & 7), placement.Member(p & 7), p != 0
}

func (p Pair) valid() bool {
	from, to, _ := p.Members()
	return p == 0 || p>>7 == 1 && from < placement.MaxSlots && to < placement.MaxSlots
}

// Room is the part of a connection's flow control window that a message occupies. Normally the room is given
// back to the sender when Receive returns. A receiver that works on the message for longer calls Keep, and
// calls Return when it has finished. An overloaded receiver thus slows down its senders.
type Room struct {
	From  interface{ ReturnRoom(bytes int) }
	Bytes int
}

// Keep takes over the message's Room. The caller must call Return on it exactly once.
func (m *Message) Keep() Room {
	r := m.Room
	m.Room = Room{}
	return r
}

// Return gives the room back to the sender. It may be called from any goroutine.
func (r Room) Return() {
	if r.From != nil {
		r.From.ReturnRoom(r.Bytes)
	}
}

// Connection returns which of the n connections of its class carries the message. The result depends only on Link,
// which the sender of a Reply must therefore set although it is not sent. It is a hash, because the links that two nodes
// share have regularly spaced positions.
func (m *Message) Connection(n int) int {
	h := (m.Link.GMap<<16 + m.Link.Position) * 0x9e3779b1
	h = (h ^ h>>15) * 0x85ebca6b
	return int(uint64(h) * uint64(n) >> 32)
}

func (m *Message) String() string {
	return fmt.Sprintf("%v op %d.%d.%d link %v ver %d %v", m.Kind, m.Op.Coordinator, m.Op.Incarnation, m.Op.Number, m.Link, m.Ver, m.Status)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Sum returns the CRC32C of b, the checksum of all of petal's data.
func Sum(b []byte) uint32 { return sumOn(0, b) }

func sumOn(sum uint32, b []byte) uint32 {
	slab.Preload(b)
	return crc32.Update(sum, castagnoli, b)
}

// SpanMask returns the blocks that bytes [from, to) of a chunk touch.
func SpanMask(from, to uint32) placement.Mask {
	if from >= to || to > placement.ChunkSize {
		return 0
	}
	first, last := from/placement.BlockSize, (to-1)/placement.BlockSize
	return placement.Span(int(first), int(last-first)+1)
}

// Pieces calls f with the length of each piece of the message's data, in order,
// and returns how many there are. A piece is the part of the data that falls in one
// block, and has a separate checksum. f may be nil.
//
//	Write              [From, To): one piece for each block that it touches
//	Reply              the same, but only blocks of Mask
//	CompareAndWrite    two pieces, To-From bytes each: expected, new
//	Replicate, Fetched each block of Mask, whole
func (m *Message) Pieces(f func(i, length int)) int {
	switch kinds[m.Kind].form {
	case formSpan:
		return m.spanPieces(SpanMask(m.From, m.To), f)
	case formReply:
		return m.spanPieces(SpanMask(m.From, m.To)&m.Mask, f)
	case formPair:
		for i := range 2 {
			if f != nil {
				f(i, int(m.To-m.From))
			}
		}
		return 2
	case formBlocks:
		if m.Flags&FlagZero != 0 {
			return 0
		}
		n := bits.OnesCount16(uint16(m.Mask))
		for i := 0; f != nil && i < n; i++ {
			f(i, placement.BlockSize)
		}
		return n
	}
	return 0
}

func (m *Message) spanPieces(mask placement.Mask, f func(i, length int)) int {
	n := bits.OnesCount16(uint16(mask))
	for i := 0; f != nil && mask != 0; i++ {
		block := uint32(bits.TrailingZeros16(uint16(mask)))
		mask &= mask - 1
		from, to := max(m.From, block*placement.BlockSize), min(m.To, (block+1)*placement.BlockSize)
		f(i, int(to-from))
	}
	return n
}

// DataLength returns the data length in bytes that the message's fields imply.
func (m *Message) DataLength() int {
	switch kinds[m.Kind].form {
	case formSpan:
		return int(m.To - m.From)
	case formPair:
		return 2 * int(m.To-m.From)
	case formReply, formBlocks:
		n := 0
		m.Pieces(func(_, length int) { n += length })
		return n
	}
	return 0
}

// Verify reports whether each piece of Data matches its Sum. A receiver must call it before it uses the data,
// because the codec checks only the data's length.
func (m *Message) Verify() bool {
	return m.eachSum(func(i int, sum uint32) bool { return m.Sum[i] == sum })
}

// SetSums computes Sum from Data.
func (m *Message) SetSums() {
	m.eachSum(func(i int, sum uint32) bool { m.Sum[i] = sum; return true })
}

// eachSum calls f with the checksum of each piece until it returns false.
func (m *Message) eachSum(f func(i int, sum uint32) bool) bool {
	good, ref, off := true, 0, 0
	m.Pieces(func(i, length int) {
		sum := uint32(0)
		for length > 0 && ref < len(m.Data) {
			b := m.Data[ref].Bytes()[off:]
			b = b[:min(len(b), length)]
			sum = sumOn(sum, b)
			length -= len(b)
			if off += len(b); off == m.Data[ref].Len {
				ref, off = ref+1, 0
			}
		}
		good = good && length == 0 && f(i, sum)
	})
	return good
}

// Status is the result in a reply. Zero is success.
type Status uint8

const (
	OK          Status = 0
	Miscompare  Status = 1  // CompareAndWrite: From is the first byte of the chunk that differs
	NoSpace     Status = 2  // the write needs new space, and a member has none
	Invalid     Status = 3  // the request is not valid, and never will be
	Medium      Status = 4  // the blocks of Bad are unavailable on every copy
	Redirect    Status = 5  // ask Head, whose link is at Ver
	OldVVer     Status = 6  // the request's disk version is older than the receiver's, which is in VVer: reread the cluster state and resend
	NotReady    Status = 7  // the link is opening or a member is unreachable: try again
	NoLease     Status = 8  // the receiver may not serve (R5): try another node, or try again
	TooOld      Status = 9  // the command was in transit for too long (R13): try again if time is left
	Canceled    Status = 10 // the command never took effect and never will (R12)
	Damaged     Status = 11 // the data did not match its checksums: resend
	Failed      Status = 12 // the receiver's drive has failed
	MissingHere Status = 13 // the receiver knows that it lacks blocks of Bad (R9): ask Head

	statuses = 14
)

var statusNames = [statuses]string{
	OK: "ok", Miscompare: "miscompare", NoSpace: "no space", Invalid: "invalid", Medium: "medium error", Redirect: "redirect",
	OldVVer: "old vver", NotReady: "not ready", NoLease: "no lease", TooOld: "too old", Canceled: "canceled",
	Damaged: "damaged", Failed: "failed", MissingHere: "missing here",
}

func (s Status) String() string {
	if s < statuses {
		return statusNames[s]
	}
	return fmt.Sprintf("status %d", uint8(s))
}

// Flags modify a message.
type Flags uint16

// A receiver rejects a message with any other flag.
const (
	FlagLazy     Flags = 1 << 0  // write-back: may be acknowledged before it is durable (docs/internals/target.md)
	FlagZero     Flags = 1 << 1  // Replicate: the blocks read as zeros, or have Seals; there is no data
	FlagRecovery Flags = 1 << 2  // Replicate: resent with its original Stamp while the link opens (R10)
	FlagMore     Flags = 1 << 3  // the list continues in the next message
	FlagLocal    Flags = 1 << 4  // Read: serve only from this node; otherwise reply Redirect
	FlagMerge    Flags = 1 << 5  // Replicate: a record of a merge, which may use the brick's reserve; since petal 0.3
	FlagErase    Flags = 1 << 6  // Replicate, with FlagZero: remove the blocks from the epoch; since petal 0.3
	FlagMove     Flags = 1 << 7  // Replicate, with FlagZero: move the blocks from the epoch in VVer to the epoch in Key; since petal 0.3
	FlagIfAbsent Flags = 1 << 11 // Write or Lose, with FlagIfLost: replace only blocks that the disk does not hold itself; since petal 0.5
	FlagIfLost   Flags = 1 << 12 // Write: replace only blocks that are lost; since petal 0.4
	FlagJob      Flags = 1 << 13 // an operation, its Replicate, or a Call that reads: for a background job, not for a host; since petal 0.4
	FlagTimed    Flags = 1 << 14 // a request: its answer should have a Trace; an answer: it has one; since petal 0.4

	flagsKnown = FlagTimed | FlagJob | FlagIfLost | FlagIfAbsent | FlagLazy | FlagZero | FlagRecovery | FlagMore | FlagLocal | FlagMerge | FlagErase | FlagMove
)
