package cluster

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

const mergeableSize = 8 << 20

// newMergeable creates a mirror3 disk with the snapshots "one" and "two". In between, 1, 6, 11 or 16 blocks of each
// chunk were overwritten.
func newMergeable(t *testing.T) *modelled {
	d := newModelled(t, 3, "mirror3", mergeableSize, 0)
	d.snapshot("one")
	for c := range mergeableSize / placement.ChunkSize {
		d.write(c*placement.ChunkSize, (1+c%4*5)*placement.BlockSize)
	}
	d.snapshot("two")
	return d
}

// mergedEverywhere waits for the end of the merge, and checks that all copies are equal and correct.
func (d *modelled) mergedEverywhere() {
	d.t.Helper()
	d.hasEpochs(2)
	d.whole(0)
	d.takes(3*mergeableSize, 0)
	d.scrub(0)
	d.holds("data", d.want)
}

func isMove(m *wire.Message) bool { return m.Kind == wire.Replicate && m.Flags&wire.FlagMove != 0 }

// TestNodeFailsDuringMoves checks that the copies stay equal when a node fails while moves are in doubt, because
// either their records or their acknowledgements were lost. The node returns before or after it is excluded.
func TestNodeFailsDuringMoves(t *testing.T) {
	testenv.CI(t)
	for _, lost := range []wire.Kind{wire.Replicate, wire.Ack} {
		for _, excluded := range []bool{false, true} {
			t.Run(fmt.Sprint(lost, "-excluded-", excluded), func(t *testing.T) {
				virtual(t, func(t *testing.T) {
					d := newMergeable(t)
					var moves atomic.Int64
					d.net.lose(func(from, to placement.NodeID, m *wire.Message) bool {
						if isMove(m) {
							moves.Add(1)
						}
						return moves.Load() > 0 && m.Kind == lost && (from == 3 || to == 3)
					})
					d.deleteSnapshots("one")
					d.reaches("nodes, once moves are sent", 3, func(*memMachine) int { return int(min(1, moves.Load())) })
					d.kill(2)
					d.net.lose(nil)
					if excluded {
						d.without(2)
						d.mergeWithout(2)
						d.hasEpochs(2)
					}
					d.start(2)
					d.mergedEverywhere()
				})
			})
		}
	}
}

// TestNoMovesWhileAMemberCatchesUp checks that a merge copies the blocks while a member in sync is missing some.
func TestNoMovesWhileAMemberCatchesUp(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, noMovesWhileAMemberCatchesUp)
}

func noMovesWhileAMemberCatchesUp(t *testing.T) {
	d := newModelled(t, 3, "mirror3", mergeableSize, 0)
	d.snapshot("one")
	d.kill(2)
	d.without(2)
	d.write(0, mergeableSize)
	d.snapshot("two")
	var moves atomic.Int64
	d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool {
		if isMove(m) {
			moves.Add(1)
		}
		return m.Kind == wire.Fetched
	})
	d.start(2)
	<-time.After(5 * time.Second) // virtual time, in which the node rejoins
	d.deleteSnapshots("one")
	d.hasEpochs(2)
	if n := moves.Load(); n != 0 {
		t.Errorf("%d moves were sent", n)
	}
	d.net.lose(nil)
	d.mergedEverywhere()
}

// TestMemberLosesMoves checks a member that has lost the moves of a completed merge from its journal, and drops the child
// when it restarts. The other members have committed the moves, or have them in doubt if this member was the head. The
// member must copy the parent's blocks, and the cluster state must record that it lacks them.
func TestMemberLosesMoves(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, memberLosesMoves)
}

func memberLosesMoves(t *testing.T) {
	d := newMergeable(t)
	n := d.nodes[2]
	revert := n.image()
	d.net.lose(func(from, _ placement.NodeID, m *wire.Message) bool {
		return from == n.id && m.Kind == wire.LinkControl
	})
	d.deleteSnapshots("one")
	d.until("the merge is complete", func(s *meta.State) bool { return len(s.Merges(s.Family(d.family))) == 0 })
	d.kill(2)
	revert()
	d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Fetched })
	d.start(2)
	d.until("every link is recorded as incomplete", func(s *meta.State) bool {
		return !slices.ContainsFunc(s.LinksIn(s.Family(d.family).GMap), func(id placement.LinkID) bool { return s.LinkInfo(id).Filling == 0 })
	})
	d.net.lose(nil)
	d.mergedEverywhere()
}

// TestRepliesToMovesAreLost checks that a merge completes if its moves are committed, but the job does not learn that.
func TestRepliesToMovesAreLost(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, repliesToMovesAreLost)
}

func repliesToMovesAreLost(t *testing.T) {
	d := newMergeable(t)
	var lost atomic.Int64
	d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool {
		return m.Kind == wire.Reply && m.Bad == placement.Full && lost.Add(1) > 0
	})
	d.deleteSnapshots("one")
	d.reaches("nodes, once replies are lost", 3, func(*memMachine) int { return int(min(1, lost.Load())) })
	d.net.cut(1, 3, true) // the coordinator resends its operations when the connection returns
	d.net.cut(1, 2, true)
	d.net.lose(nil)
	d.net.cut(1, 2, false)
	d.net.cut(1, 3, false)
	d.mergedEverywhere()
}

// TestCorruptBlockInAMoveInDoubt checks that a block survives if it is corrupt on all members that commit its move, while the
// member with the good copy fails. Each case says what happens until that member is back.
func TestCorruptBlockInAMoveInDoubt(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for name, bringBack := range map[string]func(d *modelled, good int){
		"nothing": func(d *modelled, good int) { d.start(good) },
		"the others restart": func(d *modelled, good int) {
			<-time.After(5 * time.Second) // virtual time, in which the move is committed and destaged
			others := []int{(good + 1) % 3, (good + 2) % 3}
			for _, i := range others {
				d.kill(i)
			}
			d.open(others[0])
			d.start(others[1])
			d.leased(others[0])
			d.start(good)
		},
		"space runs short": func(d *modelled, good int) {
			d.mergeWithout(good)
			<-time.After(time.Minute) // virtual time, in which the merge would end and the wait is reported
			if s := d.nodes[0].State(); !strings.Contains(fmt.Sprint(d.nodes[0].Jobs().Status()), "may have a good copy") {
				d.t.Errorf("the merge does not say what it waits for; pending merges: %v", s.Merges(s.Family(d.family)))
			}
			d.start(good)
		},
		"its answers are lost": func(d *modelled, good int) {
			d.net.lose(func(from, _ placement.NodeID, m *wire.Message) bool {
				return m.Kind == wire.Fetched && int(from) == good+1
			})
			d.start(good)
			<-time.After(10 * time.Second) // virtual time, in which the member would rejoin
			d.net.lose(nil)
		},
	} {
		for failure := range headFailsAndNextMissesMove + 1 {
			t.Run(fmt.Sprint(name, ", failure ", failure), func(t *testing.T) {
				virtual(t, func(t *testing.T) { corruptBlockInAMoveInDoubt(t, failure, bringBack) })
			})
		}
	}
}

// TestCorruptBlockInAMoveBeforeManyWrites is TestCorruptBlockInAMoveInDoubt for a member that misses so many writes that it gets
// its marks before the sync points. Those of the move must not be among them, or they would hide the good copy.
func TestCorruptBlockInAMoveBeforeManyWrites(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		corruptBlockInAMoveInDoubt(t, otherFails, func(d *modelled, good int) {
			s := d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "other", Size: 1 << 40, BlockSize: 4096, Scheme: "mirror3", Links: modelledLinks})
			other := s.Disk("other").Family
			if s.PlacementOf(other).ID != d.link().GMap {
				t.Fatal("the other disk does not share the link")
			}
			v, next, c := d.volume(0, "other"), s.PlacementOf(other).Chunks(other, d.link().Position), placement.Chunk(0)
			for range 130 { // more than a page of marks
				var writes []<-chan error
				for range 64 {
					c = next(c + 1)
					writes = append(writes, volumetest.Write(v, uint64(c)*placement.ChunkSize, volumetest.Pattern(1, placement.BlockSize), false))
				}
				for _, done := range writes {
					if err := <-done; err != nil {
						t.Fatal(err)
					}
				}
			}
			<-time.After(5 * time.Second) // virtual time, in which the marks are destaged
			d.start(good)
		})
	})
}

// moveFailure says which member fails during a move.
type moveFailure int

const (
	otherFails moveFailure = iota
	headFails
	headFailsAndNextMissesMove // the next head gets the move only when the link opens
)

func corruptBlockInAMoveInDoubt(t *testing.T, failure moveFailure, bringBack func(d *modelled, good int)) {
	const size = placement.ChunkSize
	head := failure != otherFails
	d := newModelled(t, 3, "mirror3", size, 0)
	d.snapshot("one")
	d.write(0, size)
	d.snapshot("two")
	d.takes(3*2*size, 0)
	l := d.nodes[0].State().LinkInfo(d.link())
	good := 2
	if head {
		good = int(l.Nodes[l.Head] - 1)
	} else if l.Nodes[l.Head] == 3 {
		good = 1
	}
	for i, n := range d.nodes {
		if n.cache.Clear(); i != good {
			d.flip(n, d.block(0, 3))
		}
	}
	var moves atomic.Int64
	next := l.Nodes[l.InSync.Without(l.Head).First()]
	d.net.lose(func(_, to placement.NodeID, m *wire.Message) bool {
		if failure == headFailsAndNextMissesMove && isMove(m) && to == next {
			return true
		}
		return (isMove(m) || head && m.Kind == wire.Ack) && int(to) == good+1 && moves.Add(1) > 0
	})
	d.deleteSnapshots("one")
	d.reaches("nodes, once the move is sent", 3, func(*memMachine) int { return int(min(1, moves.Load())) })
	d.kill(good)
	d.net.lose(nil)
	d.without(good)
	bringBack(d, good)
	d.hasEpochs(2)
	d.whole(0)
	d.holds("data", d.want)
}

// TestMergeAtTheEndOfTheLargestDisk checks that a merge reaches every offset that a disk can have.
func TestMergeAtTheEndOfTheLargestDisk(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		const size, last = placement.ChunkSize, disks.MaxDiskSize - placement.ChunkSize
		d := newModelled(t, 3, "mirror3", size, 0)
		d.propose(&metapb.UpdateDisk{Name: "data", Size: new(uint64(disks.MaxDiskSize))})
		d.snapshot("one")
		d.must(<-volumetest.Write(d.volume(0, "data"), last, d.want, false))
		d.snapshot("two")
		d.deleteSnapshots("one")
		d.hasEpochs(2)
		d.takes(3*2*size, 0)
		d.nodes[0].cache.Clear()
		if r := <-volumetest.Read(d.volume(0, "data"), last, size); r.Err != nil || !bytes.Equal(r.Data, d.want) {
			t.Errorf("the last chunk is lost: %v", r.Err)
		}
	})
}
