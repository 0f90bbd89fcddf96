package brick

import (
	"slices"
	"sync"

	"petal/cluster/brick/pmap"
	"petal/placement"
)

// A move is a record that transfers blocks of a chunk from an epoch, the child, to its parent, and leaves the child
// empty. It has no data and needs no space. Each block keeps its state: valid, zero, sealed or missing. A block that
// the child does not have stays unchanged in the parent, so a second move has no effect.
//
// The pending index holds a move as two halves, which are committed, abandoned and destaged together:
//
//	parent   typeMove, with the record's mask      newer records -> move -> older records -> map entry
//	                                                                 | twin
//	child    typeErase, of all blocks              newer records -> erase -> older records -> map entry
//
// Unlike other records, a move depends on the earlier state of its chunk. These rules preserve that state:
//
//   - A read of the parent continues at the child's older records (findMoved).
//   - A move is destaged after all earlier records of both epochs, and before all later ones (movePlan). Only
//     marks and repairs may overtake a move in doubt (pendingChunk.collect).
//   - If a move is in the map, recovery replays neither the move nor the earlier records of its chunk
//     (skipBeforeMoves).
//   - An epoch is not dropped until its moves are durable in the map (moveGate).

// MovesMax is the number of pending moves (Stats.PendingMoves) at which the caller should pause. A move takes
// almost no room in the journal, but may make the destager copy blocks. The size of the journal therefore
// does not limit this backlog, as it does for writes.
const MovesMax = 2048

// ChildKey returns the key of the chunk that a record of kind Move empties.
func (r *Record) ChildKey() placement.Key {
	return placement.Key{Family: r.Key.Family, Node: r.Child, Chunk: r.Key.Chunk}
}

// addTwin adds the child's half of a move to the indexes.
func (b *Brick) addTwin(move *pendingRecord, child placement.Epoch) {
	twin := b.recordPool.get()
	twin.key, twin.mask, twin.typ, twin.created = move.key, placement.Full, typeErase, move.created
	twin.key.Node, twin.stamp, twin.excluded, twin.progress = child, move.stamp, move.excluded, move.progress
	twin.setLSN(move.LSN(), move.origin())
	move.twin, twin.twin = twin, move
	b.progress.addStale(twin)
	s := b.pending.shard(twin.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.get(twin.key).addOpen(twin)
}

// isTwin reports whether p is the child's half of a move. That half has no entry in Brick.order, and is
// destaged only together with the parent's half.
func (p *pendingRecord) isTwin() bool { return p.twin != nil && p.typ != typeMove }

// findMoved does the work of findAt for a chunk that has a pending move into the key's epoch. It reads the map
// entries of all the epochs involved in one consistent lookup. The entries may already include the effect of
// some pending records. That is harmless as long as all those records are still in the index, so findMoved
// starts over if any was removed in the meantime.
func (s *pendingShard) findMoved(m *pmap.Map, key placement.Key, want placement.Mask, at *places) (gone placement.Mask, err error) {
	for {
		s.mu.Lock()
		epochs, finished := s.movedEpochs(key), s.finished
		s.mu.Unlock()
		entries := map[placement.Epoch]pmap.Entry{}
		err := m.LookupAlong(key, epochs, func(n placement.Epoch, e *pmap.Entry) bool {
			entries[n] = *e
			return true
		})
		if err != nil {
			return 0, err
		}
		s.mu.Lock()
		stable := s.finished == finished && slices.Equal(epochs, s.movedEpochs(key))
		if stable {
			gone = followMoves(key.Node, s.newest(key), entries, want, at)
		}
		s.mu.Unlock()
		if stable {
			return gone, nil
		}
	}
}

// newest returns the newest committed record of a chunk, or nil. The caller holds s.mu.
func (s *pendingShard) newest(k placement.Key) *pendingRecord {
	if c := s.chunks[k]; c != nil {
		return c.newest
	}
	return nil
}

// movedEpochs returns the key's epoch and the epochs whose blocks reach it through committed moves, youngest first. The
// caller holds s.mu.
func (s *pendingShard) movedEpochs(k placement.Key) []placement.Epoch {
	epochs := []placement.Epoch{k.Node}
	for i := 0; i < len(epochs); i++ {
		k.Node = epochs[i]
		for p := s.newest(k); p != nil; p = p.older {
			if p.typ == typeMove && !slices.Contains(epochs, p.twin.key.Node) {
				epochs = append(epochs, p.twin.key.Node)
			}
		}
	}
	slices.Sort(epochs)
	slices.Reverse(epochs)
	return epochs
}

// followMoves locates blocks in one epoch, ignoring the records that are newer than p, and returns the blocks
// that are absent. Where it meets a move, it continues in the child epoch. The caller holds the shard's lock.
func followMoves(epoch placement.Epoch, p *pendingRecord, entries map[placement.Epoch]pmap.Entry, want placement.Mask, at *places) placement.Mask {
	search := pendingSearch{left: want}
	for move := search.from(p, at); move != nil; move = search.from(move.older, at) {
		var child places
		moved := search.left & move.mask
		moved &^= followMoves(move.twin.key.Node, move.twin.older, entries, moved, &child)
		for i := range moved.All() {
			at[i] = search.above.over(i, child[i])
		}
		search.gone |= search.above.absent(moved & child.ofKind(placeMissing))
		search.left &^= moved
	}
	e := entries[epoch]
	return search.gone | search.above.fromMap(&e, search.left, at)
}

// skipBeforeMoves marks a record as destaged if a later move of its chunk is in the map. Recovery does not
// replay that move. If it replayed the earlier record alone, it would restore the parent's older data, or give
// the child an extent that now belongs to the parent.
func skipBeforeMoves(log []loggedRecord) {
	moved := map[placement.Key]bool{}
	for i := range slices.Backward(log) {
		r := &log[i]
		if r.header.Type.control() || r.superseded {
			continue
		}
		r.destaged = r.destaged || moved[r.header.Key]
		if r.destaged && r.header.Type == typeMove && !r.aborted {
			moved[r.header.Key], moved[r.header.childKey()] = true, true
		}
	}
}

// moveGate delays the drop of an epoch until the moves from and into the epoch are durable in the map. The
// cluster drops the child as soon as its moves are committed, but the blocks stay in the child until the moves are
// destaged, and a crash can undo the destage.
type moveGate struct {
	mu       sync.Mutex
	pending  int                     // moves in the pending index
	epochs   map[placement.Key]moves // keyed by epochOf
	dropping map[placement.Key]bool  // epochs whose drop has begun and is not complete
	held     []heldDrop
}

// moves counts the moves from or into one epoch that are not durable in the map yet.
type moves struct {
	all   int
	ended int // how many of them have left the pending index, and only wait for a flush of the map
}

type heldDrop struct {
	epoch placement.Key
	begin func()
}

// enter registers a move. It returns false if one of the two epochs is being dropped or has been dropped.
func (g *moveGate) enter(b *Brick, parent, child placement.Key) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.dropping[epochOf(parent)] || g.dropping[epochOf(child)] || b.HasDropped(parent) || b.HasDropped(child) {
		return false
	}
	g.count(parent, child, moves{all: 1})
	return true
}

// restore registers a move that recovery has found in the journal.
func (g *moveGate) restore(move *pendingRecord) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.count(move.key, move.twin.key, moves{all: 1})
}

// leave records that a move has been destaged or abandoned.
func (g *moveGate) leave(move *pendingRecord) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.count(move.key, move.twin.key, moves{ended: 1})
}

func (g *moveGate) count(parent, child placement.Key, more moves) {
	if g.epochs == nil {
		g.epochs = map[placement.Key]moves{}
	}
	g.pending += more.all - more.ended
	for _, k := range [...]placement.Key{epochOf(parent), epochOf(child)} {
		g.epochs[k] = moves{g.epochs[k].all + more.all, g.epochs[k].ended + more.ended}
	}
}

func (g *moveGate) len() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.pending
}

// allFlushed reports whether all moves are durable in the map.
func (g *moveGate) allFlushed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.epochs) == 0
}

// drop calls the function "begin" as soon as the epoch has no moves. The caller must call dropped when the
// drop is complete.
func (g *moveGate) drop(epoch placement.Key, begin func()) {
	g.mu.Lock()
	wait := g.epochs[epoch].all > 0
	if wait {
		g.held = append(g.held, heldDrop{epoch, begin})
	} else if g.dropping == nil {
		g.dropping = map[placement.Key]bool{epoch: true}
	} else {
		g.dropping[epoch] = true
	}
	g.mu.Unlock()
	if !wait {
		begin()
	}
}

func (g *moveGate) dropped(epoch placement.Key) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.dropping, epoch)
}

// needsFlush reports whether a drop is waiting only for a flush of the map.
func (g *moveGate) needsFlush() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(g.held, func(d heldDrop) bool { return g.epochs[d.epoch].all == g.epochs[d.epoch].ended })
}

// flushed begins the drops that have waited for a flush of the map. The destager calls it after each flush.
func (g *moveGate) flushed() {
	g.mu.Lock()
	for k, n := range g.epochs {
		if g.epochs[k] = (moves{all: n.all - n.ended}); n.all == n.ended {
			delete(g.epochs, k)
		}
	}
	held := g.held
	g.held = nil
	g.mu.Unlock()
	for _, d := range held {
		g.drop(d.epoch, d.begin)
	}
}
