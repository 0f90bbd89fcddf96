package brick

import "sync"

// queue is a FIFO queue. It needs no limit, because each item is a record or a read in flight, and callers
// limit those.
type queue[T any] struct {
	mu      sync.Mutex
	wake    sync.Cond
	items   []T // ring
	first   int
	n       int
	closed  bool
	working int     // batches returned by popBatch that are not done yet
	onPop   func(T) // if not nil, pop calls it with the item before any later item can be removed

	// The workers of serve.
	workers, maxWorkers int
	idle                int // workers that are waiting for an item, or are about to take one
	startWorker         func()
}

func (q *queue[T]) init() { q.wake.L = &q.mu }

// push adds items atomically.
func (q *queue[T]) push(items ...T) {
	q.mu.Lock()
	for _, v := range items {
		if q.n == len(q.items) {
			bigger := make([]T, max(64, 2*q.n))
			for i := range q.n {
				bigger[i] = q.items[(q.first+i)%len(q.items)]
			}
			q.items, q.first = bigger, 0
		}
		q.items[(q.first+q.n)%len(q.items)] = v
		q.n++
	}
	q.addWorker()
	due := q.batchDue()
	q.mu.Unlock()
	if due {
		q.wake.Signal()
	}
}

// serve calls f for each item, in up to limit goroutines of wg. A goroutine starts when an item finds none idle. All
// of them end when the queue is closed and empty.
func (q *queue[T]) serve(limit int, wg *sync.WaitGroup, f func(T)) {
	work := func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		for q.n > 0 || !q.closed {
			v, ok := q.take()
			if !ok {
				q.wake.Wait()
				continue
			}
			q.idle--
			q.mu.Unlock()
			func() {
				defer q.mu.Lock()
				f(v)
			}()
			q.idle++
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.maxWorkers, q.startWorker = limit, func() { wg.Go(work) }
	q.addWorker()
}

// addWorker starts workers for the items that no idle worker will take. The caller holds q.mu.
func (q *queue[T]) addWorker() {
	for q.n > q.idle && q.workers < q.maxWorkers && !q.closed {
		q.workers, q.idle = q.workers+1, q.idle+1
		q.startWorker()
	}
}

// load returns the number of items that are queued or being served.
func (q *queue[T]) load() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.n + q.workers - q.idle
}

// pop removes the oldest item, if there is one.
func (q *queue[T]) pop() (v T, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.take()
}

// take is pop for a caller that holds q.mu.
func (q *queue[T]) take() (v T, ok bool) {
	if q.n == 0 {
		return v, false
	}
	if v = q.shift(); q.onPop != nil {
		q.onPop(v)
	}
	return v, true
}

// batchMax is the maximum number of items in a batch. A full batch of extent-writes holds 2 MiB. The limit
// bounds how long a record waits for the others in its batch.
const batchMax = 32

// popBatch appends the oldest items to dst. If there are any, the caller must call done later. If "wait" is
// true, popBatch blocks until an item is queued. While another batch is in flight, it blocks until a full
// batch is queued or the other batch is done. Items thus accumulate and share a sync, like the records of a
// journal group.
func (q *queue[T]) popBatch(dst []T, wait bool) []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	for wait && !q.closed && !q.batchDue() {
		q.wake.Wait()
	}
	if q.n > 0 {
		q.working++
	}
	for range min(q.n, batchMax) {
		dst = append(dst, q.shift())
	}
	if q.batchDue() {
		q.wake.Signal()
	}
	return dst
}

// done ends a batch.
func (q *queue[T]) done() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.working--; q.batchDue() {
		q.wake.Signal()
	}
}

func (q *queue[T]) batchDue() bool { return q.n > 0 && q.working == 0 || q.n >= batchMax }

// shift removes the oldest item. The caller holds q.mu, and the queue is not empty.
func (q *queue[T]) shift() (v T) {
	var none T
	v = q.items[q.first]
	q.items[q.first] = none
	q.first = (q.first + 1) % len(q.items)
	q.n--
	return v
}

func (q *queue[T]) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.n
}

func (q *queue[T]) close() {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.wake.Broadcast()
}
