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

// startReadRun starts the ops of a run, and sends them all to one copy. The chunks of a parity disk are an exception,
// because their shards are on different nodes.
func startReadRun(st *volumeState, run []*chunkOp) {
	c, r := run[0].v.c, st.linkOf(run[0].span.chunk)
	var to placement.NodeID
	if len(run) > 1 && len(r.data) == 0 {
		if run[0].Ahead = len(run) - 1; !r.singleCopy() {
			to = c.choose(run[0], r)
			c.copies.followers.Add(uint64(len(run) - 1))
		}
	}
	for _, p := range run {
		p.hint = to
		p.startUnlocked(st, false)
	}
}
