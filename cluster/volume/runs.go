package volume

import (
	"petal/cluster/replica"
	"petal/placement"
)

// A run is a part of a command that consists of up to replica.RunChunks consecutive whole chunks with the same
// members. Each chunk remains a separate op. Op.Ahead announces the rest of the run, so that a brick can store the run in
// adjacent extents and read it with one request.

// runLength returns the number of leading ops that form a run. It is at least 1.
func runLength(st *volumeState, ops []*chunkOp) int {
	if len(ops) == 1 || ops[0].span.bytes() != placement.ChunkSize {
		return 1
	}
	n, first := 1, st.linkOf(ops[0].span.chunk)
	for n < min(len(ops), replica.RunChunks) && ops[n].span.bytes() == placement.ChunkSize &&
		(st.routes.sole != 0 || st.linkOf(ops[n].span.chunk) == first) {
		n++
	}
	return n
}

// markWriteRuns sets Ahead in the ops of a write.
func markWriteRuns(st *volumeState, ops []*chunkOp) {
	for len(ops) > 0 {
		n := runLength(st, ops)
		for i, p := range ops[:n] {
			p.Ahead = n - 1 - i
		}
		ops = ops[n:]
	}
}

// startReadRun starts the ops of a run, and sends them all to one copy. The chunks of a parity disk are divided
// by their places first, because these are on different nodes.
func startReadRun(st *volumeState, run []*chunkOp) {
	c, r := run[0].v.c, st.linkOf(run[0].span.chunk)
	step := max(1, len(r.data))
	for first := range min(step, len(run)) {
		var to placement.NodeID
		if ahead := len(run) - 1 - first; ahead >= step {
			if run[first].Ahead = ahead; !r.singleCopy() {
				to = c.choose(run[first], r)
				c.copies.followers.Add(uint64(ahead / step))
			}
		}
		for i := first; i < len(run); i += step {
			run[i].hint = to
			run[i].startUnlocked(st, 0, false)
		}
	}
}
