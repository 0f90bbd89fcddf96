package cluster

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// newSalvageable returns a disk with one copy and the snapshot "one". Its node was given up, and has returned.
func newSalvageable(t *testing.T) (*flaky, *memMachine) {
	d := newFlaky(t, 3, "stripe")
	d.snapshot("one")
	holder := d.members()[0]
	d.giveUpAndReturn(holder)
	return d, holder
}

// giveUpAndReturn kills a node, gives it up, and starts it again.
func (d *flaky) giveUpAndReturn(x *memMachine) {
	d.t.Helper()
	d.kill(int(x.id - 1))
	d.returnGivenUp(x)
}

// returnGivenUp gives up a node that is dead, and starts it again.
func (d *flaky) returnGivenUp(x *memMachine) {
	d.t.Helper()
	<-time.After(10 * time.Second) // its lease expires
	_, err := d.up()[0].Propose(d.t.Context(), meta.Command(layout.AcceptLoss([]placement.Brick{{Server: x.id}})))
	d.must(err)
	d.start(int(x.id - 1))
	d.until("the copy is readable, and the disk writable", func(s *meta.State) bool {
		disk := s.Disk("data")
		return len(s.NeededBy(disk)) > 0 && !disk.Gaps.Hide(disk.Epoch)
	})
}

func (d *flaky) beginSalvage() {
	d.propose(&metapb.Salvage{Disk: d.nodes[0].State().Disk("data").ID[:], Force: true})
}

func (d *flaky) salvageEnds() {
	d.t.Helper()
	d.until("the salvage has ended", func(s *meta.State) bool {
		return !slices.ContainsFunc(s.Kept(), func(k layout.KeptCopy) bool { return len(k.Salvages) > 0 })
	})
}

// TestSalvageOutlastsReadErrors checks that a salvage skips no block because of an error that passes, and that it reports a
// bad sector instead of waiting for good.
func TestSalvageOutlastsReadErrors(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	t.Run("outage", func(t *testing.T) {
		virtual(t, func(t *testing.T) {
			d, holder := newSalvageable(t)
			d.outage(5*time.Second, []*memMachine{holder}, d.beginSalvage)
			d.salvageEnds()
			d.holds("data", d.want)
			if b := holder.Status().Bricks[0]; b.ReadErrors == 0 || b.ReadErrors != b.ChecksumErrors {
				t.Errorf("%d of %d bad blocks count as read errors", b.ReadErrors, b.ChecksumErrors)
			}
		})
	})
	t.Run("bad sector", func(t *testing.T) {
		virtual(t, func(t *testing.T) {
			d, holder := newSalvageable(t)
			d.spoil(holder)
			d.beginSalvage()
			<-time.After(holder.opt.Times.GiveUp())
			d.salvageEnds()
			d.lacksExactly(blockAt(placement.ChunkSize + 3*placement.BlockSize))
			if !d.leftBlocksLost() {
				t.Error("no event reports the remaining loss")
			}
		})
	})
}

// TestSalvageSparesCurrentBlocks lets the drive with the current data fail for a moment during a salvage. Blocks that a host has written
// since the loss must not get older data because of a bad sector nearby, or because their earlier version lies in one.
func TestSalvageSparesCurrentBlocks(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const sector = placement.ChunkSize + 3*placement.BlockSize // see spoil
	withBadSector := func(t *testing.T) (*flaky, *memMachine) {
		d, _ := newSalvageable(t)
		d.write(0, len(d.want))
		d.snapshot("two")
		<-time.After(time.Second) // the data is destaged
		head := d.members()[0]
		d.spoil(head)
		d.propose(&metapb.SetScrub{Now: true})
		<-time.After(head.opt.Times.GiveUp() + time.Minute)
		if got := head.State().Scrubbed(d.link()).LostIn(d.family, 1); got != placement.Span(3, 1) {
			t.Fatalf("the scrub lists the blocks %#x", got)
		}
		return d, head
	}
	rewrite := func(d *flaky) {
		d.write(sector, placement.BlockSize)
		<-time.After(time.Second) // the data is destaged
	}
	t.Run("neighbours", func(t *testing.T) {
		virtual(t, func(t *testing.T) {
			d, head := withBadSector(t)
			d.outage(5*time.Second, []*memMachine{head}, d.beginSalvage)
			d.salvageEnds()
			rewrite(d)
			d.holds("data", d.want)
		})
	})
	t.Run("rewritten before", func(t *testing.T) {
		virtual(t, func(t *testing.T) {
			d, head := withBadSector(t)
			rewrite(d)
			d.outage(5*time.Second, []*memMachine{head}, d.beginSalvage)
			d.salvageEnds()
			d.holds("data", d.want)
		})
	})
	t.Run("rewritten during the wait", func(t *testing.T) {
		virtual(t, func(t *testing.T) {
			d, head := withBadSector(t)
			d.beginSalvage()
			<-time.After(head.opt.Times.GiveUp() - 20*time.Second)
			d.outage(100*time.Second, []*memMachine{head}, func() { rewrite(d) })
			d.salvageEnds()
			d.holds("data", d.want)
		})
	})
}

// TestSalvageFillsBadSector checks that a block whose read errors last gets the older data, although no scrub has listed it.
func TestSalvageFillsBadSector(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d, _ := newSalvageable(t)
		older := slices.Clone(d.block(1, 3))
		d.write(placement.ChunkSize, placement.ChunkSize)
		d.snapshot("two")
		<-time.After(time.Second) // the data is destaged
		head := d.members()[0]
		d.spoil(head)
		d.beginSalvage()
		<-time.After(head.opt.Times.GiveUp())
		d.salvageEnds()
		copy(d.block(1, 3), older)
		d.holds("data", d.want)
	})
}

// TestSalvageReplyIsLost checks that the second run of lost blocks in a chunk is filled, if the write of the first is resent.
func TestSalvageReplyIsLost(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		d, holder := newSalvageable(t)
		d.write(5*placement.BlockSize, placement.BlockSize)
		var lost atomic.Int64
		d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool {
			return m.Kind == wire.Reply && m.Bad == placement.Span(0, 5) && lost.Add(1) == 1
		})
		d.beginSalvage()
		d.until("a reply is lost", func(*meta.State) bool { return lost.Load() > 0 })
		head := d.members()[0]
		d.net.cut(holder.id, head.id, true)
		d.net.cut(holder.id, head.id, false)
		d.salvageEnds()
		d.holds("data", d.want)
	})
}

// TestSalvagePrefersTheLatestCopy lets the only current copy of a mirror return, after the link has continued with an
// outdated one.
func TestSalvagePrefersTheLatestCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newFlaky(t, 3, "mirror")
		both := d.members()
		slices.SortFunc(both, func(a, b *memMachine) int { return int(a.id) - int(b.id) })
		current, outdated := int(both[0].id-1), int(both[1].id-1)
		d.die(outdated)
		d.write(0, len(d.want))
		d.kill(current)
		d.start(outdated)
		d.returnGivenUp(both[0])
		d.write(0, placement.BlockSize)
		d.useOlderData()
		d.holds("data", d.want)
	})
}
