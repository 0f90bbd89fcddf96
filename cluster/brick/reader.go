package brick

import (
	"sync"

	"petal/placement"
)

// readJob is work for a reader goroutine, which may wait for the drive. Each kind of read has its own type:
//
//	*ReadOp        Read           blocks of one chunk, unless the cache or AIO has served them
//	*rowRead       Prefetch       whole chunks, into the cache
//	runRead        ReadRun        whole chunks, with one completion
//	togetherRead   ReadTogether   whole chunks, each with its own completion
//	preparedRead   ReadPrepared   the data of a record that is not committed
type readJob interface{ perform(*Brick) }

// reader decides where and when the reads of a brick run. Its methods are safe for concurrent use, except init, start and close.
type reader struct {
	jobs       queue[readJob]
	async      asyncReads
	sweep      sweep
	prefetches sync.Pool // of the ops of prefetchChunk
}

func (r *reader) init() {
	r.jobs.init()
	r.jobs.onPop = func(job readJob) {
		if row, ok := job.(*rowRead); ok {
			row.beginFills()
		}
	}
}

// start lets AIO and goroutines serve the reads. A Manual brick calls step instead.
func (r *reader) start(b *Brick) {
	r.async.open(&b.o)
	r.jobs.serve(b.o.Readers, &b.wg, func(job readJob) { job.perform(b) })
}

// step performs the oldest job, and reports whether there was one.
func (r *reader) step(b *Brick) bool {
	job, ok := r.jobs.pop()
	if ok {
		job.perform(b)
	}
	return ok
}

// push queues a job. It does not block.
func (r *reader) push(job readJob) { r.jobs.push(job) }

// mayBypass reports whether op may try AIO without being queued. A whole chunk must not overtake a queued prefetch of its row.
func (r *reader) mayBypass(op *ReadOp) bool {
	return r.async.suits(op) && (op.Count < placement.BlocksPerChunk || r.jobs.len() == 0)
}

// load returns the number of reads that are queued or in flight.
func (r *reader) load() int { return r.jobs.load() + int(r.async.inFlight.Load()) }

// close waits for the asynchronous reads, and lets the goroutines end when the queue is empty.
func (r *reader) close() {
	r.async.close() // first, because it may pass reads to the goroutines
	r.jobs.close()
}
