package sim

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/replica"
	"petal/cluster/slab"
	"petal/cluster/wire"
	"petal/journal/vfs"
	"petal/placement"
)

// TestParityUnderFaults: all that heads do in the background happens in random runs, and harms nobody.
func TestParityUnderFaults(t *testing.T) {
	var c Counts
	for seed := range uint64(20) {
		r := Run(Config{Seed: seed, Parity: true, Machines: 6, Faults: PowerOff | Rot | DeadDisk | Scrubs, Scale: 0.25, Faulty: 6 * time.Second})
		tellRun(t, r)
		if c.add(&r.Counts); min(c.Sealed, c.Resealed, c.Rebuilt, c.Collected, c.Scrubbed, c.Mended, c.DegradedReads) > 0 {
			return
		}
	}
	t.Errorf("not all has happened: %+v", c)
}

// dataUnreadable is the trouble of a disk that can't read its data files.
func dataUnreadable(op vfs.Op) (v verdict) {
	if op.Kind == vfs.OpRead && strings.HasPrefix(op.Name, "data") {
		v.err = syscall.EIO
	}
	return v
}

// TestSealedAfterReadError: what the head could not read at one cut is sealed at a later one, though nobody
// writes any more.
func TestSealedAfterReadError(t *testing.T) {
	x := newScenario(t)
	tellRun(t, x.run(x.form, x.begin, func() {
		head := x.head()
		x.faults.victim, head.brick.trouble = head.id, dataUnreadable
		x.write()
		x.e.run(x.e.now + 2*x.times.Lease)
		head.brick.trouble = nil
	}, x.end, x.audit))
}

// TestSealedAfterDestage: a block that is written right after the seal keeps the extent of its chunk. That shows
// only when both are destaged, which is after the next cut.
func TestSealedAfterDestage(t *testing.T) {
	x := newScenario(t)
	tellRun(t, x.run(x.form, x.begin, x.write, func() {
		x.until(endWithin, func() bool { return len(x.upkeep.seals) > 0 })
		x.carryOut(opWrite, x.off, placement.BlockSize)
	}, x.end, x.end, x.audit))
}

// TestCollectedDespiteLoss: a head that misses a block which nobody has any more still deletes shards.
func TestCollectedDespiteLoss(t *testing.T) {
	x := newScenario(t)
	misses := func(m *machine) bool {
		return m.up() && slices.ContainsFunc(m.proc.links(), func(l replica.LinkStatus) bool { return l.Missing > 0 && l.Filling == 0 && l.InSync == l.Slots })
	}
	tellRun(t, x.run(x.form, x.begin, x.write, x.settle, func() {
		x.carryOut(opWrite, x.off+3*stripeBytes, placement.BlockSize)
		x.e.run(x.e.now + 2*time.Second) // it is destaged
		head := x.head()
		for _, id := range x.state().LinkNodes(x.link) {
			x.machine(id).brick.trouble = func(op vfs.Op) verdict {
				if op.Len > placement.BlockSize {
					return verdict{}
				}
				return dataUnreadable(op)
			}
		}
		x.faults.victim = head.id
		head.replaceDisk()
		x.cutAll()
		x.until(endWithin, func() bool { return misses(head) })
		other := x.head()
		other.powerOff("for the first to lead again")
		x.e.after(4*x.times.Lease, nil, nil, other.start)
		if !x.until(endWithin, func() bool { return misses(x.head()) }) {
			x.failf("the head misses nothing:\n%s", x.status())
		}
	}, x.unmap, x.upkeep.rest, func() {
		if got := x.head().stats().Collected; got != stripeBytes*3/2 {
			x.failf("%d bytes of shards were deleted", got)
		}
	}))
}

// TestTooManyPlacesAway: while three holders are off, hosts wait. They are not told that their data is lost.
func TestTooManyPlacesAway(t *testing.T) {
	x := newScenario(t)
	tellRun(t, x.run(x.form, x.begin, x.write, x.settle, func() {
		for _, p := range x.places()[3:] {
			m := x.machine(p.At.Server)
			m.powerOff("with two others")
			x.e.after(4*x.times.Lease, nil, nil, m.start)
		}
		x.carryOut(opRead, x.off, stripeBytes)
	}, x.end, x.audit, x.judge))
}

// TestHeadMissesSeals: a head misses sealed blocks without the agreed state knowing it, as after a crash while
// the link opened. Until it has copied them, it neither deletes their shards nor lets a place move without them.
func TestHeadMissesSeals(t *testing.T) {
	x := newScenario(t)
	tellRun(t, x.run(x.form, x.begin, x.write, x.settle, func() {
		head := x.head()
		x.forgetStripe(head)
		head.start()
		x.moveWithout(wire.Fetched)
	}, x.end, x.audit))
}

// TestMoveWaitsForPuts: a place does not move to a brick that has refused its shards.
func TestMoveWaitsForPuts(t *testing.T) {
	x := newScenario(t)
	tellRun(t, x.run(x.form, x.begin, x.write, x.settle, func() { x.moveWithout(wire.Put) }, x.end, x.audit))
}

// moveWithout drains a holder that is no member of the link. For a while all messages of a kind are damaged.
func (x *scenario) moveWithout(kind wire.Kind) {
	holder, see := x.machine(x.places()[5].At.Server), x.net.see
	x.net.see = func(_ *machine, m *wire.Message) {
		if m.Kind == kind {
			m.Status = wire.Damaged
		}
	}
	x.until(endWithin, func() bool { return x.drained(holder, true) })
	x.e.run(x.e.now + 6*x.times.Lease)
	x.net.see = see
}

// forgetStripe ends a machine's process, and has its brick miss the chunks of the first stripe.
func (x *scenario) forgetStripe(m *machine) {
	k := placement.Key{Family: x.state().Disk(diskName).Family, Node: 1, Chunk: placement.Chunk(x.off / placement.ChunkSize)}
	m.kill("to forget a stripe")
	pool := slab.New(poolBytes)
	defer pool.Discard()
	b, _, err := brick.Open(x.brickOptions(m, m.brick, &life{}, pool))
	if err != nil {
		x.failf("%v", err)
		return
	}
	defer b.Kill()
	for range 4 {
		bucket := placement.BucketOf(k.Family, k.Chunk)
		b.AddMissing(x.link, bucket, []brick.Mark{{Bucket: bucket, Key: k, Mask: placement.Full}}, placement.Stamp{}, func(error) {})
		k.Chunk++
	}
	for b.Step() {
	}
}
