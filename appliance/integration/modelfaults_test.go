package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/target/scsi"
)

// modelFaults is what the present conditions mean for the operations.
type modelFaults struct {
	dead    *modelNode
	drained *modelNode
	moving  bool // data moves between nodes

	room   int  // bytes that operations may still take on each brick; none of them may be refused for lack of space
	full   bool // hosts may write all the same, and be refused
	filler *modelFiller
}

// afford reports whether an operation may use the given number of bytes on each brick of a cluster, and
// deducts them.
func (m *modelRun) afford(site *modelSite, bytes int) bool {
	if site != m.home {
		return true
	}
	if m.room < bytes {
		return false
	}
	m.room -= bytes
	return true
}

// disturbed reports whether background work may have to wait for a node or for space.
func (m *modelRun) disturbed() bool { return m.dead != nil || m.filler != nil }

// restart ends some nodes at the same time, calls a function, and starts them again.
func (m *modelRun) restart(nodes []*modelNode, end func(*modelNode), meanwhile func()) {
	m.logf("restart %d nodes", len(nodes))
	var all sync.WaitGroup
	for _, n := range nodes {
		m.dropSessions(n)
		all.Go(func() { end(n) })
	}
	all.Wait()
	meanwhile()
	for _, n := range nodes {
		n.start(m.t)
	}
	for _, site := range m.sites() {
		m.awaitNodes(site)
	}
}

func stopModelNode(n *modelNode) { n.stop() }

func cutPower(m *modelRun) {
	m.restart(m.home.nodes, func(n *modelNode) { n.kill() }, func() {})
}

// killNode kills a node at a moment at which all data has its copies. Half of the time a supervisor reports the death.
func killNode(m *modelRun) {
	for _, p := range m.pairs {
		if p.source.scheme == "stripe" {
			m.awaitReplica(p) // it could not be sent without the node
		}
	}
	m.awaitHealthy()
	n, reported := m.pickNode(m.home), m.oneIn(2)
	m.logf("kill %s", n.name)
	incarnation := n.status(m.t).Incarnation
	m.dropSessions(n)
	n.kill()
	m.dead = n
	for _, other := range m.live(m.home) {
		if reported {
			m.must(other.client().ReportEnd(m.t.Context(), n.name, incarnation))
		}
	}
}

func reviveNode(m *modelRun) {
	m.dead.start(m.t)
	m.dead = nil
	m.awaitNodes(m.home)
}

func joinNode(m *modelRun) {
	m.addNode(m.home)
	m.do(m.home, "cluster", "rebalance", "now")
	m.moving = true
}

func drainNode(m *modelRun) {
	m.drained = m.home.nodes[m.rng.IntN(len(m.home.nodes)-1)] // not the one that has just joined
	m.do(m.home, "node", "drain", m.drained.name)
}

// loseNode kills a node that never comes back. The disks of which it might have the only copy are deleted first.
func loseNode(m *modelRun) {
	m.awaitJobs()
	for _, d := range slices.Clone(m.disks) {
		if d.site == m.home && d.scheme == "stripe" {
			if d.pair != nil {
				m.endReplication(d.pair)
			}
			m.deleteDisk(d)
		}
	}
	killNode(m)
	m.drained = m.dead
	m.do(m.home, "node", "drain", m.drained.name)
}

func removeDrainedNode(m *modelRun) {
	n := m.drained
	m.do(m.home, "node", "drain", n.name, "--wait")
	m.dropSessions(n)
	m.home.nodes = slices.DeleteFunc(m.home.nodes, func(other *modelNode) bool { return other == n })
	m.do(m.home, "node", "remove", n.name)
	m.await(n.name+" is no member any more", func() error {
		nodes, err := m.observer(m.home).Nodes(m.t.Context())
		if err == nil && len(nodes) != len(m.home.nodes) {
			return fmt.Errorf("%+v", nodes)
		}
		return err
	})
	n.kill()
	m.must(errors.Join(os.RemoveAll(n.brick()), os.RemoveAll(n.secondBrick())))
	m.drained, m.dead, m.moving = nil, nil, false
}

// rotBlocks damages one copy or shard of some blocks of each disk that has several. It also damages all copies of one block
// that a disk shares with its snapshot, and deletes the snapshot before that one, so that a merge meets the lost block.
// The blocks are newly written, so that no other disk has the same data. The nodes are restarted, which empties their caches.
func rotBlocks(m *modelRun) {
	m.awaitJobs()
	victim := m.pickWritable(func(d *shadowDisk) bool { return d.site == m.home && d.idle() && !d.hasParity() })
	if victim == nil {
		victim = m.createDisk(m.home, "mirror")
	}
	var repairable [][]byte
	sealed := false
	for _, d := range m.disks {
		if d.site != m.home || d.scheme == "stripe" || d.readOnly || d == victim {
			continue
		}
		offset := m.between(0, modelMinSize-4*modelChunk, 2*modelChunk)
		m.write(d, offset, 4*modelChunk)
		if d.hasParity() && (!sealed || m.soak && m.oneIn(2)) {
			sealed = true
			m.do(m.home, "disk", "seal", d.name)
		}
		for i := range 4 { // no two of them at the same place of a stripe
			repairable = append(repairable, d.data[offset+i*(modelChunk+modelBlock):][:modelBlock])
		}
	}
	before, offset := m.snapshot(victim), m.between(0, modelMinSize-modelChunk, modelChunk)
	m.write(victim, offset, modelChunk)
	offset += m.between(0, modelChunk-modelBlock, modelBlock)
	victim.lost = []int{offset}
	m.snapshot(victim)
	m.logf("the block of %s at %d is lost, and %d other blocks rot on one node", victim, offset, len(repairable))

	m.awaitHealthy()
	first := m.rng.IntN(len(m.home.nodes))
	m.restart(m.home.nodes, stopModelNode, func() {
		lost := victim.data[offset:][:modelBlock]
		copies := 0
		for _, n := range slices.Concat(m.home.nodes[first:], m.home.nodes[:first]) {
			found := m.flipBits(n, append(slices.Clone(repairable), lost))
			repairable = slices.DeleteFunc(repairable, func(block []byte) bool { return found[string(block)] })
			if found[string(lost)] {
				copies++
			}
		}
		if copies == 0 || len(repairable) > 0 {
			m.fatalf("the bricks have %d copies of the block that is to be lost, and lack %d of the others", copies, len(repairable))
		}
	})
	m.deleteSnapshot(before)
}

// flipBits flips a bit in each place of a stopped node's data files that holds one of the blocks, and returns those found.
func (m *modelRun) flipBits(n *modelNode, blocks [][]byte) map[string]bool {
	files, err := filepath.Glob(filepath.Join(n.brick()+"*", "data", "*"))
	m.must(err)
	found, piece := map[string]bool{}, make([]byte, 1<<20)
	for _, path := range files {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		m.must(err)
		for at := 0; err != io.EOF; at += len(piece) {
			var length int
			if length, err = f.ReadAt(piece, int64(at)); err != io.EOF {
				m.must(err)
			}
			for i := 0; i+modelBlock <= length; i += modelBlock {
				if block := piece[i : i+modelBlock]; slices.ContainsFunc(blocks, func(b []byte) bool { return bytes.Equal(b, block) }) {
					found[string(block)] = true
					_, err := f.WriteAt([]byte{block[100] ^ 0x10}, int64(at+i+100))
					m.must(err)
				}
			}
		}
		m.must(f.Sync())
		m.must(f.Close())
	}
	return found
}

// hasLoss reports whether the disk or one of its snapshots has a lost block.
func (d *shadowDisk) hasLoss() bool {
	return !d.intact() || slices.ContainsFunc(d.snapshots, func(x *shadowSnapshot) bool { return !x.intact() })
}

// repairRot does what the manual says: it writes the lost blocks again, deletes the snapshots that have them, and scrubs.
func repairRot(m *modelRun) {
	m.awaitJobs()
	for _, d := range slices.Clone(m.disks) {
		if d.readOnly && d.hasLoss() {
			m.deleteDisk(d)
			continue
		}
		for !d.intact() {
			m.write(d, d.lost[0], modelBlock)
		}
		for _, x := range slices.Clone(d.snapshots) {
			if !x.intact() {
				m.deleteSnapshot(x)
			}
		}
	}
	m.scrub() // it may still find the lost block in a deleted snapshot, until that is merged
}

// modelFiller is a large disk with three copies that fills all bricks evenly. How much that takes depends on timing, so it
// has no shadow: its data follows from the offsets.
type modelFiller struct {
	disk   *shadowDisk
	pieces int // that it holds
}

const (
	fillerSize  = 256 << 20
	fillerPiece = 4 << 20
	// brickReserve is the end of a brick that disks with several copies cannot use.
	brickReserve = 64 << 20
)

func fillerData(piece int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "piece %9d ", piece), fillerPiece/16)
}

func (m *modelRun) fillerSession() *initiator.Disk {
	return m.session(m.filler.disk, m.live(m.home)[0])
}

// extendFiller writes the next piece of the filler.
func (m *modelRun) extendFiller() error {
	f, disk := m.filler, m.fillerSession()
	err := m.send(func(ctx context.Context) error {
		return disk.Write(ctx, f.disk.lba(f.pieces*fillerPiece), fillerData(f.pieces))
	})
	if err == nil {
		f.pieces++
	}
	return err
}

// fullest returns how full the fullest brick of the first cluster is, in percent.
func (m *modelRun) fullest() (percent uint64) {
	for _, n := range m.live(m.home) {
		b := n.status(m.t).Bricks[0]
		percent = max(percent, 100*b.Used/(b.Total-brickReserve))
	}
	return percent
}

// fillNearly fills the bricks beyond the first warning, which leaves about 30 MiB. It then deletes a snapshot
// whose successor holds more than that. The merge must not use the space that is left for hosts.
func fillNearly(m *modelRun) {
	m.awaitJobs()
	d := &shadowDisk{site: m.home, name: m.newName("filler"), block: modelBlock, sessions: map[*node]*initiator.Disk{}}
	d.data = make([]byte, fillerSize) // only its length is used
	m.filler = &modelFiller{disk: d}
	m.do(m.home, "disk", "create", d.name, "--open", "--size", fmt.Sprint(fillerSize, "B"), "--block-size", fmt.Sprint(d.block), "--scheme", "mirror3")
	fillTo := func(percent uint64, snapshot string) {
		for first := true; first || m.fullest() < percent; first = false {
			m.must(m.extendFiller())
		}
		m.do(m.home, "snapshot", "create", d.name, "--name", snapshot)
	}
	fillTo(55, "first")
	fillTo(81, "second")
	m.do(m.home, "snapshot", "delete", d.name+"@first")
	m.room = 16 << 20
}

// verifyFiller reads the filler.
func (m *modelRun) verifyFiller() {
	for piece := range m.filler.pieces {
		got, err := m.read(m.filler.disk, m.live(m.home)[0], piece*fillerPiece, fillerPiece)
		if err != nil || !bytes.Equal(got, fillerData(piece)) {
			m.fatalf("piece %d of %s is wrong: %v", piece, m.filler.disk, err)
		}
	}
}

// awaitSpace waits until no brick has a warning any more.
func (m *modelRun) awaitSpace() {
	m.await("the bricks have space again", func() error {
		nodes, err := m.observer(m.home).Nodes(m.t.Context())
		if percent := m.fullest(); percent > 60 || slices.ContainsFunc(nodes, func(n api.Node) bool { return n.Full > 0 }) {
			return fmt.Errorf("the fullest is at %d %%", percent)
		}
		return err
	})
}

func deleteFiller(m *modelRun) {
	m.verifyFiller()
	m.deleteDisk(m.filler.disk)
	m.awaitSpace()
	m.filler, m.room = nil, math.MaxInt
}

// fillCompletely writes to the filler until that is refused.
func fillCompletely(m *modelRun) {
	m.logf("fill the bricks")
	err := m.extendFiller()
	for err == nil {
		err = m.extendFiller()
	}
	if senseOf(err).Code != scsi.CodeSpaceAllocFailed {
		m.fatalf("filling the bricks ends at piece %d with: %v", m.filler.pieces, err)
	}
	m.room, m.full = 0, true
}

// opFillAgain takes the space that other operations have freed.
func opFillAgain(m *modelRun) bool {
	if m.full {
		fillCompletely(m)
	}
	return m.full
}

// tryOnFull gives a command that makes a disk on full bricks, and gives the disk up. The command may succeed if other
// operations have freed enough space, so the disk gets no shadow.
func (m *modelRun) tryOnFull(name string, args ...string) {
	if _, refusal, _ := m.try(m.home, args...); refusal != nil && (refusal.Kind != api.NoSpace || refusal.Advice == "") {
		m.fatalf("petal %v on full bricks: the refusal is %#v", args, refusal)
	}
	m.await("the deletion of "+name, func() error {
		disks, err := m.observer(m.home).Disks(m.t.Context())
		for _, d := range disks {
			if d.Name == name || strings.HasPrefix(d.Name, name+".part-") {
				err = errors.Join(err, m.observer(m.home).DeleteDisk(m.t.Context(), d.Name, api.DeleteDisk{Snapshots: true, Force: true}))
			}
		}
		return err
	})
	m.sync(m.home)
}

func opImportOnFull(m *modelRun) bool {
	if m.full {
		file, name := m.file(".img"), m.newName("d")
		m.must(os.WriteFile(file, m.newData(0, modelMaxSize), 0o600))
		m.tryOnFull(name, "disk", "import", "--format", "raw", file, name, "--scheme", m.pickScheme(m.home, "stripe"))
	}
	return m.full
}

func opCopyOnFull(m *modelRun) bool {
	if m.full {
		name := m.newName("d")
		m.tryOnFull(name, "disk", "copy", m.filler.disk.name, name, "--no-wait")
	}
	return m.full
}

// discardFiller makes room on full bricks without deleting a disk: it discards most of the filler, and deletes its snapshot.
func discardFiller(m *modelRun) {
	const kept = 2
	m.verifyFiller()
	d, disk := m.filler.disk, m.fillerSession()
	m.logf("unmap all of %s but %d pieces", d, kept)
	for at := kept * fillerPiece; at < fillerSize; at += kept * fillerPiece {
		m.must(m.send(func(ctx context.Context) error {
			return disk.Unmap(ctx, initiator.Extent{LBA: d.lba(at), Blocks: d.blocks(kept * fillerPiece)})
		}))
	}
	m.filler.pieces = min(m.filler.pieces, kept)
	m.do(m.home, "snapshot", "delete", d.name+"@second")
	m.awaitSpace()
	m.full = false
}
