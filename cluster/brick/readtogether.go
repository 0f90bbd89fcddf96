package brick

import "petal/placement"

// ReadTogether is like a Read of each op, except that whole chunks in adjacent extents share one request. The ops must be
// Raw and unused. Unlike in ReadRun, the other chunks are read concurrently, and each op completes by itself.
func (b *Brick) ReadTogether(ops []*ReadOp) {
	if b.Failed() != nil {
		b.serveTogether(ops) // fails each op
		return
	}
	b.reads.push(&ReadOp{together: ops})
}

func (b *Brick) serveTogether(ops []*ReadOp) {
	var whole []*ReadOp
	for _, op := range ops {
		if op.b = b; b.Failed() == nil && op.Count == placement.BlocksPerChunk && b.findWhole(op) {
			whole = append(whole, op)
		} else {
			b.Read(op)
		}
	}
	b.readWhole(whole)
	for _, op := range whole {
		if len(op.Bufs) > 0 {
			op.Done(op)
		} else {
			b.Read(op)
		}
	}
}
