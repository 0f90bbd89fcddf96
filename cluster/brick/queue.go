package brick

import "sync"

// queue is an unbounded first-in, first-out queue. Its length is bounded by what its users have
// under way: each item is a record or a read with its buffers.
type queue[T any] struct {
	mu      sync.Mutex
	wake    sync.Cond
	items   []T // ring
	first   int
	n       int
	closed  bool
	working int // batches that popBatch has handed out, and that are not done
}

func (q *queue[T]) init() { q.wake.L = &q.mu }

// push adds items, all at one moment.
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
	due := q.batchDue()
	q.mu.Unlock()
	if due {
		q.wake.Signal()
	}
}

// pop takes the oldest item. With wait it waits until there is one. After close it hands out what
// is left and then returns false.
func (q *queue[T]) pop(wait bool) (v T, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.n == 0 {
		if !wait || q.closed {
			return v, false
		}
		q.wake.Wait()
	}
	return q.shift(), true
}

// batchMost is the most items in one batch. For extents that is 2 MiB, so a record never waits for
// more than that of others.
const batchMost = 32

// popBatch appends the oldest items to dst; done must follow if there are any. With wait it waits as
// pop does. While a batch is under way it also waits until the next would be full: items gather
// meanwhile, as the records of the journal do, and share a sync.
func (q *queue[T]) popBatch(dst []T, wait bool) []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	for wait && !q.closed && !q.batchDue() {
		q.wake.Wait()
	}
	if q.n > 0 {
		q.working++
	}
	for range min(q.n, batchMost) {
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

func (q *queue[T]) batchDue() bool { return q.n > 0 && q.working == 0 || q.n >= batchMost }

// shift takes the oldest item. The lock is held, and the queue is not empty.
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
