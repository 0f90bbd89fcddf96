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
	"petal/tools/testenv"
)

// TestParityUnderFaults checks that random runs exercise all background work of heads, without failures.
func TestParityUnderFaults(t *testing.T) {
	testenv.CI(t)
	var c Counts
	for seed := range uint64(20) {
		r := Run(Config{Seed: seed, Parity: true, Machines: 6, Faults: PowerOff | Rot | DeadDisk | Scrubs, Scale: 0.25, Faulty: 6 * time.Second})
		logRun(t, r)
		if c.add(&r.Counts); min(c.Sealed, c.Resealed, c.Rebuilt, c.Collected, c.Scrubbed, c.Repaired, c.DegradedReads) > 0 {
			return
		}
	}
	t.Errorf("not all has happened: %+v", c)
}

// dataUnreadable fails all reads of data files.
func dataUnreadable(op vfs.Op) (v verdict) {
	if op.Kind == vfs.OpRead && strings.HasPrefix(op.Name, "data") {
		v.err = syscall.EIO
	}
	return v
}

// TestSealedAfterReadError checks that data which the head could not read is sealed later, even without new
// writes.
func TestSealedAfterReadError(t *testing.T) {
	x := newScenario(t)
	logRun(t, x.run(x.form, x.begin, func() {
		head := x.head()
		x.faults.victim, head.brick.trouble = head.id, dataUnreadable
		x.write()
		x.e.run(x.e.now + 2*x.times.Lease)
		head.brick.trouble = nil
	}, x.end, x.audit))
}

// TestSealedAfterDestage checks that a chunk is sealed again if a write right after the seal keeps its
// extent, which becomes visible only at destage.
func TestSealedAfterDestage(t *testing.T) {
	x := newScenario(t)
	logRun(t, x.run(x.form, x.begin, x.write, func() {
		x.until(endWithin, func() bool { return len(x.upkeep.seals) > 0 })
		x.carryOut(opWrite, x.off, placement.BlockSize)
	}, x.end, x.end, x.audit))
}

// TestCollectedDespiteLoss checks that a head still deletes shards while it lacks a permanently lost block.
func TestCollectedDespiteLoss(t *testing.T) {
	testenv.CI(t)
	x := newScenario(t)
	misses := func(m *machine) bool {
		return m.up() && slices.ContainsFunc(m.proc.links(), func(l replica.LinkStatus) bool { return l.Missing > 0 && l.Filling == 0 && l.InSync == l.Slots })
	}
	logRun(t, x.run(x.form, x.begin, x.write, x.settle, func() {
		x.carryOut(opWrite, x.off+3*stripeBytes, placement.BlockSize)
		x.e.run(x.e.now + 2*time.Second) // it is destaged
		head := x.head()
		for _, id := range x.state().LinkNodes(x.link) {
			x.machine(id).brick.trouble = func(op vfs.Op) verdict {
				if op.Len > placement.BlockSize || dataUnreadable(op).err == nil {
					return verdict{}
				}
				return verdict{shift: placement.BlockSize}
			}
		}
		x.faults.victim, x.upkeep.mayLose = head.id, 1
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

// TestTooManyPlacesAway checks that hosts wait, and get no medium error, while three holders are down.
func TestTooManyPlacesAway(t *testing.T) {
	x := newScenario(t)
	logRun(t, x.run(x.form, x.begin, x.write, x.settle, func() {
		for _, p := range x.places()[3:] {
			m := x.machine(p.At.Server)
			m.powerOff("with two others")
			x.e.after(4*x.times.Lease, nil, nil, m.start)
		}
		x.carryOut(opRead, x.off, stripeBytes)
	}, x.end, x.audit, x.judge))
}

// TestHeadMissesSeals checks that a head which lacks sealed blocks, unknown to the cluster state, neither
// deletes their shards nor moves a place without them.
func TestHeadMissesSeals(t *testing.T) {
	testenv.CI(t)
	x := newScenario(t)
	logRun(t, x.run(x.form, x.begin, x.write, x.settle, func() {
		head := x.head()
		x.forgetStripe(head)
		head.start()
		x.moveWithout(wire.Fetched)
	}, x.end, x.audit))
}

// TestMoveWaitsForPuts checks that a place does not move to a brick that has refused its shards.
func TestMoveWaitsForPuts(t *testing.T) {
	testenv.CI(t)
	x := newScenario(t)
	logRun(t, x.run(x.form, x.begin, x.write, x.settle, func() { x.moveWithout(wire.Put) }, x.end, x.audit))
}

// TestSealWaitsForPuts checks that the copies of a stripe stay while the holders take its label, but refuse its shards.
func TestSealWaitsForPuts(t *testing.T) {
	x := newScenario(t)
	logRun(t, x.run(x.form, x.begin, func() {
		see, refused := x.net.see, 0
		x.net.see = func(to *machine, m *wire.Message) {
			if m.Kind == wire.Put {
				m.Status = wire.Damaged
				refused++
			}
			see(to, m)
		}
		x.write()
		x.e.run(x.e.now + 6*x.times.Lease)
		if x.net.see = see; refused == 0 || len(x.upkeep.seals) > 0 {
			x.failf("there are %d seals after %d refused shards", len(x.upkeep.seals), refused)
		}
	}, x.end, x.audit, x.judge))
}

// moveWithout drains a holder that is not a member of the link, while all messages of one kind are damaged
// for a time.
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

// forgetStripe kills a machine's process, and marks the chunks of the first stripe as missing on its brick.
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
