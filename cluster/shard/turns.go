package shard

import (
	"cmp"
	"slices"
	"sync"

	"petal/cluster/brick"
	"petal/cluster/meta/layout"
	"petal/cluster/share"
)

// class returns the urgency of a run. Runs restore redundancy while a place of their link lacks shards.
func (r *request) class() share.Class {
	x := r.h.s.c.State().Shards(r.link)
	if x != nil && slices.ContainsFunc(x.Places, func(p layout.ShardPlace) bool { return p.Lacks }) {
		return share.Repair
	}
	return share.Routine
}

// inTurn calls do for parts of a run of chunks, each when the drive's scheduler allows it. When all parts have ended, it calls the function
// "then" with the first of their errors.
func (r *request) inTurn(chunks int, do func(from, to int, done func(error)), then func(error)) {
	if chunks == 0 {
		then(nil)
		return
	}
	var mu sync.Mutex
	drive, left, first := r.b.Share(), chunks, error(nil)
	drive.Enter(r.class(), chunks, func(from, to int) {
		do(from, to, func(err error) {
			drive.Leave(to - from)
			mu.Lock()
			left, first = left-(to-from), cmp.Or(first, err)
			last := left == 0
			mu.Unlock()
			if last {
				then(first)
			}
		})
	})
}

// readInTurn is brick.Brick.ReadRun, paced by the drive's scheduler.
func (r *request) readInTurn(ops []brick.ReadOp, then func()) {
	r.inTurn(len(ops), func(from, to int, done func(error)) { r.b.ReadRun(ops[from:to], func() { done(nil) }) }, func(error) { then() })
}
