package sim

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"petal/placement"
)

const sectorsPerBlock = placement.BlockSize / sectorBytes

type kind uint8

const (
	opRead kind = iota
	opWrite
	opZero
	opCAW
)

var kindNames = [...]string{opRead: "read", opWrite: "write", opZero: "zero", opCAW: "compare-and-write"}

func (k kind) String() string { return kindNames[k] }

// outcome is what is known about an attempt.
type outcome uint8

const (
	unknown    outcome = iota // it may take effect at any time before its end, or never
	done                      // it took effect between call and return
	miscompare                // a COMPARE AND WRITE found other data
	never                     // it had and will have no effect
)

type content [sectorsPerBlock]value

// attempt is the part of one try of an operation that affects one block. Each attempt writes a unique value,
// so later reads often reveal whether an attempt with an unknown outcome took effect.
type attempt struct {
	kind    kind
	block   uint64
	client  int
	node    placement.NodeID
	v       value
	mask    uint8   // sectors
	seen    content // the result of a read, or the expected data of a COMPARE AND WRITE
	outcome outcome

	call, ret int64         // logical times; if the outcome is unknown, ret is the latest time of its effect
	at, until time.Duration // the same in virtual time, for messages
	lax       bool          // accept a miscompare whatever the block held

	vver  uint64 // version of the disk that the node knew at the call
	limit int64  // if not 0, a barrier forbids any effect after this time; see fence
}

const forever = math.MaxInt64

// history is everything that clients have seen of a disk, by block.
type history struct {
	blocks map[uint64][]*attempt
	tick   int64
	ops    int
}

func newHistory() *history { return &history{blocks: map[uint64][]*attempt{}} }

func (h *history) now() int64 { h.tick++; return h.tick }

// add records an attempt that begins now.
func (h *history) add(block uint64, a *attempt) {
	h.ops++
	a.block = block
	h.blocks[block] = append(h.blocks[block], a)
}

// fence records that a barrier is complete: commands admitted under disk version vver or earlier must not
// newly take effect (docs/internals/protocol.md, Barriers).
func (h *history) fence(vver uint64) {
	now := h.now()
	for _, all := range h.blocks {
		for _, a := range all {
			if a.vver <= vver && a.limit == 0 && a.ret > now {
				a.limit = now
			}
		}
	}
}

// unorderedBlock is a block whose history is not linearizable.
type unorderedBlock struct {
	block uint64
	text  string // the attempts
}

// check returns the blocks that are not linearizable, and the number of blocks whose check timed out.
func (h *history) check(limit time.Duration) (bad []unorderedBlock, gaveUp int) {
	blocks := make([]uint64, 0, len(h.blocks))
	for b := range h.blocks {
		blocks = append(blocks, b)
	}
	slices.Sort(blocks)
	for _, b := range blocks {
		ops := resolveAttempts(h.blocks[b])
		switch porcupine.CheckOperationsTimeout(blockModel, operations(ops), limit) {
		case porcupine.Illegal:
			bad = append(bad, unorderedBlock{block: b, text: describe(h.blocks[b])})
		case porcupine.Unknown:
			gaveUp++
		}
	}
	return bad, gaveUp
}

// resolveAttempts simplifies the attempts with an unknown outcome, so that the checker has fewer orders to
// try:
//   - If some command has seen the attempt's value, the attempt took effect before that command returned.
//   - If no command has seen the value, the attempt is omitted. It may still have caused a miscompare, so any
//     miscompare that it could explain is accepted without a check.
//   - An attempt that writes zeros has no unique value, so its outcome stays unknown.
func resolveAttempts(all []*attempt) []attempt {
	seenBy := map[value]int64{} // earliest return of a command that saw the value
	for _, a := range all {
		if a.outcome == done && (a.kind == opRead || a.kind == opCAW) {
			for i, v := range a.seen {
				if a.mask>>i&1 != 0 && v != a.v {
					if at, ok := seenBy[v]; !ok || a.ret < at {
						seenBy[v] = a.ret
					}
				}
			}
		}
	}
	var ops []attempt
	var dropped []*attempt
	for _, a := range all {
		if a.limit != 0 && a.limit < a.ret {
			c := *a
			a, c.ret = &c, c.limit
		}
		switch {
		case a.outcome == never || a.outcome == unknown && a.kind == opRead:
		case a.outcome == unknown && a.kind != opZero:
			if at, ok := seenBy[a.v]; ok {
				c := *a
				c.outcome, c.ret = done, min(a.ret, at)
				ops = append(ops, c)
			} else {
				dropped = append(dropped, a)
			}
		default:
			ops = append(ops, *a)
		}
	}
	for i := range ops {
		if o := &ops[i]; o.outcome == miscompare {
			o.lax = slices.ContainsFunc(dropped, func(d *attempt) bool { return d.call < o.ret && d.mask&o.mask != 0 })
		}
	}
	return ops
}

func operations(ops []attempt) []porcupine.Operation {
	out := make([]porcupine.Operation, 0, len(ops))
	for i := range ops {
		a := &ops[i]
		out = append(out, porcupine.Operation{ClientId: a.client, Input: a, Call: a.call, Return: max(a.ret, a.call)})
	}
	return out
}

// blockModel models a block as a register of sectors.
var blockModel = (&porcupine.NondeterministicModel{
	Init:  func() []any { return []any{content{}} },
	Step:  func(state, input, _ any) []any { return input.(*attempt).step(state.(content)) },
	Equal: func(a, b any) bool { return a.(content) == b.(content) },
}).ToModel()

// step returns the possible contents of a block after the attempt, or nil if the attempt is impossible on the
// content s.
func (a *attempt) step(s content) []any {
	match := true
	for i, v := range a.seen {
		match = match && (a.mask>>i&1 == 0 || s[i] == v)
	}
	after := s
	for i := range after {
		if a.mask>>i&1 != 0 {
			after[i] = a.v
		}
	}
	switch a.kind {
	case opRead:
		if match {
			return []any{s}
		}
		return nil
	case opCAW:
		switch {
		case a.outcome == miscompare && (!match || a.lax):
			return []any{s}
		case a.outcome == done && match:
			return []any{after}
		}
		return nil
	}
	if a.outcome == unknown {
		return []any{after, s}
	}
	return []any{after}
}

// describe formats the attempts on a block in the order of their calls.
func describe(ops []*attempt) string {
	var b strings.Builder
	for _, a := range ops {
		until := "          ..."
		if a.outcome != unknown {
			until = fmt.Sprintf("%12.6f", a.until.Seconds())
		}
		fmt.Fprintf(&b, "%12.6f %s client %d at %d: %v %#02x", a.at.Seconds(), until, a.client, a.node, a.kind, a.mask)
		switch {
		case a.kind == opRead && a.outcome == done:
			fmt.Fprintf(&b, " saw %v", a.seen)
		case a.kind == opCAW:
			fmt.Fprintf(&b, " of %v writes %d", a.seen, a.v)
		case a.kind != opRead:
			fmt.Fprintf(&b, " writes %d", a.v)
		}
		fmt.Fprintf(&b, ": %v\n", [...]string{"unknown", "done", "miscompare", "never"}[a.outcome])
	}
	return b.String()
}
