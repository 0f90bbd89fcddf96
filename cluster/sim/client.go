package sim

import (
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"petal/placement"
)

// servedDisk is a disk as one process serves it to initiators. Calls never block, and may call done before
// they return. No callback runs after the process has ended.
type servedDisk interface {
	read(off uint64, n int, done func(p []byte, err error))
	write(off uint64, p []byte, done func(error))
	zero(off, n uint64, done func(error))
	// miscompare is the offset of the first differing byte, or negative if there is none.
	compareAndWrite(off uint64, compare, p []byte, done func(miscompare int, err error))
}

// errBusy means that the node is healthy, and that the unfinished parts of the command will never be
// executed.
var errBusy = errors.New("sim: busy")

// client is a program on a host: it has one command in flight at a time, and
// resends it through another node as multipath does.
//
//	next --> try a node --> done: think, next
//	           ^   |  busy: same node, soon
//	           |   |  path lost (error, node dead, no answer): the others, after Replacement
//	           +---+
type client struct {
	s    *Sim
	id   int
	rng  *rand.Rand
	node placement.NodeID // the path in use

	op    *command
	fate  uint64 // generation of the current try; invalidates older timers
	flies bool   // a try is in flight
	ended int
	stop  bool
}

type command struct {
	kind   kind
	off    uint64
	n      int
	expect []byte     // data that a COMPARE AND WRITE expects
	tries  []*attempt // attempts of the current try, one for each block
	first  time.Duration
	count  int
}

// These are the timeouts of hosts. A host considers a silent path lost after hostTimeout: it waits 5 s before it
// sends a NOP-Out, and another 5 s for the answer. The host then waits again before it resends the path's
// commands. The constant "replacement" is the length of that wait, and is the minimum that petal requires of hosts
// (R13).
const (
	hostTimeout = 10 * time.Second
	replacement = 5 * time.Second
	busyWait    = 100 * time.Millisecond
)

func (c *client) next() {
	if c.stop || c.s.failed() {
		return
	}
	c.op = c.s.work.draw(c)
	c.op.first = c.s.e.now
	c.try()
}

// try sends the command through the client's node, or through another if that node is unreachable.
func (c *client) try() {
	m := c.s.reach(c.node)
	if m == nil {
		if m = c.s.reachAny(c.rng); m == nil {
			c.later(busyWait, c.try)
			return
		}
		c.node = m.id
	}
	op := c.op
	op.count++
	c.fate++
	c.flies = true
	fate := c.fate
	v := c.s.work.value()
	c.begin(m, op, v)
	if c.s.e.tracing() {
		c.s.tracef("client %d: %v of %d bytes at %d, value %d, through %d, try %d", c.id, op.kind, op.n, op.off, v, c.node, op.count)
	}
	answer := func(o outcome, seen []byte, err error) {
		if c.fate == fate {
			c.answer(o, seen, err)
		}
	}
	c.later(c.s.scaled(hostTimeout), func() { answer(unknown, nil, errors.New("no answer")) })
	c.send(m.proc.volume(), op, v, answer)
	m.kick()
}

// whole reports whether a volume executes the command atomically. For that, the command must lie in one
// chunk. A command that zeroes data must also either cover only whole blocks or lie within one block.
func (op *command) whole() bool {
	last := op.off + uint64(op.n) - 1
	if op.off/placement.ChunkSize != last/placement.ChunkSize {
		return false
	}
	const bs = placement.BlockSize
	return op.kind != opZero || op.off/bs == last/bs || op.off%bs == 0 && (last+1)%bs == 0
}

func (c *client) send(vol servedDisk, op *command, v value, answer func(outcome, []byte, error)) {
	ended := func(err error) {
		switch {
		case err == nil:
			answer(done, nil, nil)
		case errors.Is(err, errBusy) && op.whole():
			answer(never, nil, err)
		default:
			answer(unknown, nil, err)
		}
	}
	switch op.kind {
	case opRead:
		vol.read(op.off, op.n, func(p []byte, err error) {
			if err != nil {
				ended(err)
				return
			}
			answer(done, p, nil)
		})
	case opWrite:
		p := make([]byte, op.n)
		writeSectors(p, v, op.off)
		vol.write(op.off, p, ended)
	case opZero:
		vol.zero(op.off, uint64(op.n), ended)
	case opCAW:
		p := make([]byte, op.n)
		writeSectors(p, v, op.off)
		vol.compareAndWrite(op.off, op.expect, p, func(at int, err error) {
			if err == nil && at >= 0 {
				answer(miscompare, nil, nil)
				return
			}
			ended(err)
		})
	}
}

// begin records a try in the history of each block that it touches.
func (c *client) begin(m *machine, op *command, v value) {
	op.tries = op.tries[:0]
	vver := m.proc.state().Disk(diskName).VVer
	for off, end := op.off, op.off+uint64(op.n); off < end; {
		block := off / placement.BlockSize
		next := min(end, (block+1)*placement.BlockSize)
		a := &attempt{kind: op.kind, client: c.id, node: c.node, mask: sectors(off, next), ret: forever, at: c.s.e.now, vver: vver}
		if op.kind == opWrite || op.kind == opCAW {
			a.v = v
		}
		if op.kind == opCAW {
			a.seen = c.s.contentOf(op.expect, off)
		}
		a.call = c.s.history.now()
		c.s.history.add(block, a)
		op.tries = append(op.tries, a)
		off = next
	}
}

// sectors returns a mask of the sectors that the bytes [off, end) cover. The bytes must lie within one block.
func sectors(off, end uint64) uint8 {
	first := off % placement.BlockSize / sectorBytes
	n := (end - off) / sectorBytes
	return uint8((1<<n - 1) << first)
}

// answer completes a try.
func (c *client) answer(o outcome, seen []byte, err error) {
	c.fate++
	c.flies = false
	op := c.op
	now := c.s.history.now()
	for _, a := range op.tries {
		a.until = c.s.e.now
		a.outcome = o
		if o != unknown { // otherwise ret is set when the next try begins
			a.ret = now
		}
		if op.kind == opRead && o == done {
			from := max(op.off, a.block*placement.BlockSize)
			a.seen = c.s.contentOf(seen[from-op.off:min(uint64(len(seen)), from-op.off+placement.BlockSize-from%placement.BlockSize)], from)
		}
	}
	if c.s.e.tracing() {
		c.s.tracef("client %d: %v through %d: %v %v", c.id, op.kind, c.node, outcomeNames[o], err)
	}
	switch {
	case o == done || o == miscompare:
		c.s.work.learn(op, seen)
		c.s.latency(c.s.e.now - op.first)
		c.ended++
		c.op = nil
		c.later(c.s.work.think(c), c.next)
	case o == never:
		c.later(busyWait, c.again)
	default:
		c.later(c.s.scaled(replacement)+between(c.rng, 0, 500*time.Millisecond), func() {
			c.node = c.s.otherNode(c.node, c.rng)
			c.again()
		})
	}
}

var outcomeNames = [...]string{unknown: "unknown", done: "done", miscompare: "miscompare", never: "never"}

// again resends or abandons the command. In either case the previous try must not take effect afterwards
// (R13).
func (c *client) again() {
	for _, a := range c.op.tries {
		if a.outcome == unknown {
			a.ret = c.s.history.now()
		}
	}
	if c.rng.IntN(2) == 0 { // the program gives up
		c.op = nil
		c.next()
		return
	}
	c.try()
}

// lost closes the client's connection if it is to a node whose process has ended.
func (c *client) lost(node placement.NodeID) {
	if c.flies && c.node == node {
		c.fate++
		fate := c.fate
		c.s.e.after(between(c.rng, time.Millisecond, 20*time.Millisecond), nil, nil, func() {
			if c.fate == fate {
				c.answer(unknown, nil, errors.New("connection closed"))
			}
		})
	}
}

func (c *client) later(d time.Duration, f func()) { c.s.e.after(d, nil, nil, f) }

// workload generates the commands of all clients. The seed decides their rate, kinds and locality. Many
// commands on few blocks find races between commands; few commands on many blocks find faults in background
// work.
type workload struct {
	s     *Sim
	rng   *rand.Rand
	last  value
	known map[uint64][]byte // last content seen in each logical block, for COMPARE AND WRITE

	link   *placement.LinkID // if set, all chunks are in this link
	hot    []uint64          // chunks
	hosts  uint64            // the chunk that the clustered hosts use; it is not in w.hot, but is in w.link if possible
	blocks []int             // within a chunk
	unit   int               // logical block length, bytes
	pause  time.Duration     // usual upper limit of the time between a client's commands
	// Percentages of the commands; the rest are reads.
	write, caw, zero, whole int
}

// choose picks the chunks to use, usually all from one link.
func (w *workload) choose(g *placement.GMap) {
	family := w.s.state().Disk(diskName).Family
	linkOf := func(c uint64) placement.LinkID {
		return g.LinkOf(placement.BucketOf(family, placement.Chunk(c)))
	}
	first := uint64(w.rng.IntN(diskChunks / 2))
	if w.rng.IntN(3) > 0 {
		l := linkOf(first)
		w.link = &l
	}
	most := []int{1, 3, 8, 40}[w.rng.IntN(4)]
	if w.s.scheme.Seals() {
		most = max(most, 5) // a chunk without neighbours is not sealed
	}
	for c := first; c < diskChunks && len(w.hot) < most; c++ {
		if w.link == nil || linkOf(c) == *w.link {
			w.hot = append(w.hot, c)
		}
	}
	for c := range uint64(diskChunks) {
		if !slices.Contains(w.hot, c) {
			if w.hosts = c; w.link == nil || linkOf(c) == *w.link {
				break
			}
		}
	}
	w.blocks = [][]int{{0}, {0, 1, 15}, {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}}[w.rng.IntN(3)]
	w.s.tracef("workload: chunks %v of link %v, blocks %v of %d bytes, pause %v", w.hot, w.link, w.blocks, w.unit, w.pause)
}

// value returns a value that was never written before.
func (w *workload) value() value { w.last++; return w.last }

// learn records the data of a read, as the expected value for a later COMPARE AND WRITE.
func (w *workload) learn(op *command, seen []byte) {
	for i := 0; i+w.unit <= len(seen); i += w.unit {
		w.known[op.off+uint64(i)] = slices.Clone(seen[i : i+w.unit])
	}
}

// think returns the time until the next command.
func (w *workload) think(c *client) time.Duration {
	if c.rng.IntN(20) == 0 {
		return between(c.rng, 0, 500*time.Millisecond)
	}
	return between(c.rng, 0, w.pause)
}

func (w *workload) draw(c *client) *command {
	r := c.rng
	if r.IntN(40) == 0 {
		c.node = c.s.otherNode(0, r)
	}
	op := &command{kind: opRead}
	chunk := w.hot[r.IntN(len(w.hot))]
	op.off = chunk*placement.ChunkSize + uint64(w.blocks[r.IntN(len(w.blocks))])*placement.BlockSize
	x := r.IntN(100)
	if w.s.outages.draw(op) || w.s.scheme.Seals() && w.drawSealed(r, op) {
		return op
	}
	among := func(share int) bool { x -= share; return x < 0 }
	switch {
	case among(w.write):
		op.kind, op.n = opWrite, w.span(c, op, 4)
	case among(w.caw):
		op.kind, op.n = opCAW, w.unit
		op.expect = w.known[op.off]
		if op.expect == nil || r.IntN(30) == 0 {
			op.expect = make([]byte, op.n)
		}
		op.expect = slices.Clone(op.expect)
	case among(w.zero):
		op.kind, op.n = opZero, w.span(c, op, 2)
	case among(w.whole): // a brick has a separate path for whole chunks
		op.kind, op.off, op.n = opWrite, chunk*placement.ChunkSize, placement.ChunkSize
	default:
		op.n = w.span(c, op, 3)
	}
	return op
}

// drawSealed may adapt the command to a parity disk, and reports whether it did. The later a chunk comes in w.hot,
// the more of its writes drawSealed turns into reads, so that some chunks stay sealed for a long time. It also
// makes a few commands write or unmap whole stripes.
func (w *workload) drawSealed(r *rand.Rand, op *command) bool {
	chunk := op.off / placement.ChunkSize
	at := slices.Index(w.hot, chunk)
	if r.IntN(1<<(10*at/len(w.hot))) != 0 {
		op.n = placement.BlockSize
		return true
	}
	if r.IntN(50) != 0 {
		return false
	}
	op.kind, op.off = []kind{opWrite, opZero}[r.IntN(2)], chunk*placement.ChunkSize
	for n := range uint64(1 + r.IntN(4)) {
		if slices.Contains(w.hot, chunk+n) {
			op.n += placement.ChunkSize
		}
	}
	return true
}

// span chooses a length, and sometimes moves the start within its block.
func (w *workload) span(c *client, op *command, blocks int) int {
	r := c.rng
	if w.unit == sectorBytes && r.IntN(3) == 0 {
		first := r.IntN(sectorsPerBlock)
		op.off += uint64(first * sectorBytes)
		rest := int(placement.ChunkSize - op.off%placement.ChunkSize)
		return min(rest, (1+r.IntN(sectorsPerBlock))*sectorBytes)
	}
	rest := int(placement.ChunkSize - op.off%placement.ChunkSize)
	return min(rest, (1+r.IntN(blocks))*placement.BlockSize)
}
