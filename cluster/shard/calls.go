package shard

import (
	"encoding/binary"
	"iter"
	"slices"

	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// What a Call asks for, in its Code. The numbers are the protocol's.
const (
	codeRead    = 1 // the blocks of one mark, by way of the cache; a Got answers
	codeReadRun = 2 // those of up to a run of marks, from the drive; a Got answers each
	codeList    = 3 // the chunks after Key; the answer is a Mark list
	codeDrop    = 4 // the shards of the marks are deleted
	codeCheck   = 5 // up to a run of chunks are read from the drive; the answer is a Checked list
	codeRepair  = 6 // the blocks of one mark are copied from other members
)

// ListMax is the most chunks that List returns, or Drop takes.
const ListMax = 1024

// Link is a link as of one cluster state. Its methods call the bricks that hold its copies or shards. They
// report NotReady if the brick does not answer within Times.Barrier or uses a different state.
type Link struct {
	ID     placement.LinkID
	K, M   int          // 0 if it is mirrored
	Shards *meta.Shards // nil then

	s     *Service
	state *meta.State
}

// Link returns a link as of a state.
func (s *Service) Link(state *meta.State, id placement.LinkID) Link {
	l := Link{ID: id, Shards: state.Shards(id), s: s, state: state}
	if l.Shards != nil {
		l.K, l.M = state.GMap(id.GMap).Scheme.Shards()
	}
	return l
}

// Key returns the key of a shard.
func (l Link) Key(f placement.Family, seal placement.Seal, i int) placement.Key {
	return placement.ShardKey(f, l.ID.Position, seal, i, l.K)
}

// Holders is a set of the bricks that have shards of a link: bit i is the one that place i is at, and bit
// MaxShards+i the one that it moves to.
type Holders uint32

// HoldersOf returns the set with the At of some places, and the To of some.
func HoldersOf(at, to placement.ShardSet) Holders {
	return Holders(at) | Holders(to)<<placement.MaxShards
}

// At returns the places whose At is in the set.
func (h Holders) At() placement.ShardSet { return placement.ShardSet(h & (1<<placement.MaxShards - 1)) }

// To returns the places whose To is in the set.
func (h Holders) To() placement.ShardSet { return placement.ShardSet(h >> placement.MaxShards) }

// Holder is a brick that has shard number Place of the link's stripes, or is getting them.
type Holder struct {
	placement.Brick
	Place int
	Bit   Holders
}

// All returns those holders of a set that there are.
func (l Link) All(some Holders) iter.Seq[Holder] {
	return func(yield func(Holder) bool) {
		for i, p := range l.Shards.Places {
			for _, h := range [...]Holder{{p.At, i, HoldersOf(1<<i, 0)}, {p.To, i, HoldersOf(0, 1<<i)}} {
				if some&h.Bit != 0 && h.Server != 0 && !yield(h) {
					return
				}
			}
		}
	}
}

// Holders returns all holders, and those of them that are not known to be down or to have failed.
func (l Link) Holders() (all, up Holders) {
	for h := range l.All(^Holders(0)) {
		if all |= h.Bit; l.state.Serves(h.Brick) {
			up |= h.Bit
		}
	}
	return all, up
}

// message returns a request to a brick.
func (l Link) message(kind wire.Kind, at placement.Brick) *wire.Message {
	m := messages.Get().(*wire.Message)
	m.Kind, m.Link, m.Ver, m.Brick = kind, l.ID, l.state.Link(l.ID).Ver, at.Number
	if l.Shards != nil {
		m.VVer = l.Shards.Ver
	}
	return m
}

// call sends a Call.
func (l Link) call(at placement.Brick, code uint8, key placement.Key, marks []wire.Mark, c *call) {
	m := l.message(wire.Call, at)
	defer recycle(m)
	m.Code, m.Key, m.Body = code, key, appendMarks(m.Body, marks)
	if c.to, c.limit = at.Server, l.s.c.Times.Barrier; code == codeRead {
		c.limit = l.s.c.Times.Command
	}
	if l.s.begin(c, m) {
		l.s.request(at.Server, m)
	}
}

func statusTo(done func(wire.Status)) func(wire.Status, []byte) {
	return func(st wire.Status, _ []byte) { done(st) }
}

// ReadRun reads blocks of 1 to brick.RunChunks chunks from a brick's drive, each from its own epoch only. got
// holds the intact data blocks and is valid until done returns.
func (l Link) ReadRun(at placement.Brick, marks []wire.Mark, done func(got []Blocks, st wire.Status)) {
	c := &call{got: make([]Blocks, len(marks))}
	c.done = func(st wire.Status, _ []byte) {
		done(c.got, st)
		c.release()
	}
	l.call(at, codeReadRun, placement.Key{}, marks, c)
}

// Put stores the holder's shard of up to brick.RunChunks stripes. OK means that the blocks are durable. The
// caller may release them when Put returns.
func (l Link) Put(h Holder, f placement.Family, stripes []*Stripe, done func(wire.Status)) {
	stripes = slices.DeleteFunc(slices.Clone(stripes), func(x *Stripe) bool { return x.Shard[h.Place].Have == 0 })
	if len(stripes) == 0 {
		done(wire.OK)
		return
	}
	m := l.message(wire.Put, h.Brick)
	defer recycle(m)
	more := l.s.begin(&call{to: h.Server, limit: l.s.c.Times.Barrier, done: statusTo(done)}, m)
	for n := 0; more && n < len(stripes); n++ {
		b := &stripes[n].Shard[h.Place]
		m.Key, m.Index, m.Mask, m.Sum, m.Flags = l.Key(f, stripes[n].Seal, h.Place), uint64(n), b.Have, b.sums(), wire.FlagMore
		if n == len(stripes)-1 {
			m.Flags = 0
		}
		b.AppendTo(&m.Data, b.Have)
		more = l.s.request(h.Server, m)
		m.Data.Release()
	}
}

// Drop deletes up to ListMax shards of one place, durably.
func (l Link) Drop(at placement.Brick, marks []wire.Mark, done func(wire.Status)) {
	l.call(at, codeDrop, placement.Key{}, marks, &call{done: statusTo(done)})
}

// List returns a brick's next chunks in the key's family, with the blocks that it knows: the link's chunks
// or, for a shard key, those of its place. The list starts after the key, or at the beginning if the key's
// epoch is 0. A list of ListMax entries may have a continuation. A list of shards includes the effect of
// every earlier Put.
func (l Link) List(at placement.Brick, after placement.Key, done func([]wire.Mark, wire.Status)) {
	l.call(at, codeList, after, nil, &call{done: func(st wire.Status, body []byte) {
		marks, ok := parseMarks(nil, body)
		if !ok {
			st = wire.Damaged
		}
		done(marks, st)
	}})
}

// Repair asks a member to copy unreadable blocks from the others. OK means only that it has tried.
func (l Link) Repair(at placement.Brick, bad wire.Mark, done func(wire.Status)) {
	l.call(at, codeRepair, placement.Key{}, []wire.Mark{bad}, &call{done: statusTo(done)})
}

// Checked is the result of checking one chunk in one epoch. It is sent field by field, little-endian.
type Checked struct {
	Read    placement.Mask // blocks whose data the brick keeps
	Bad     placement.Mask // those of them that are not what was written
	Held    placement.Mask // blocks that have a Sum: also zeros and sealed ones
	Missing placement.Mask // blocks that the copy knows to lack
	InDoubt placement.Mask // blocks with a record that is not known to be committed
	// Sum is equal on identical copies. It is the block's CRC32C, mixed with the seal if the block is sealed.
	Sum [placement.BlocksPerChunk]uint32
}

// Check has a brick read 1 to brick.RunChunks chunks from its disk, and say what it has found.
func (l Link) Check(at placement.Brick, marks []wire.Mark, done func([]Checked, wire.Status)) {
	l.call(at, codeCheck, placement.Key{}, marks, &call{done: func(st wire.Status, body []byte) {
		found := make([]Checked, len(marks))
		if _, err := binary.Decode(body, binary.LittleEndian, found); st == wire.OK && err != nil {
			st = wire.Damaged
		}
		done(found, st)
	}})
}

func appendMarks(b []byte, marks []wire.Mark) []byte {
	for _, m := range marks {
		b = wire.AppendMark(b, m)
	}
	return b
}

func parseMarks(marks []wire.Mark, b []byte) ([]wire.Mark, bool) {
	ok := len(b) <= ListMax*wire.MarkSize && wire.ParseMarks(b, func(m wire.Mark) bool { marks = append(marks, m); return true }) == nil
	return marks, ok
}
