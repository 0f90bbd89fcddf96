package replica

import (
	"sync"

	"petal/cluster/share"
)

// arrivals passes the replies to a brick's backfills on in the order of their requests. The brick allocates extents in
// that order, so the chunks of all its links end up sorted by address, and are written with few seeks.
//
// A reply waits only for earlier fetches, which end after Times.Command at the latest, and then for its turn at the drive.
// It keeps its slot in store.copyIn meanwhile, which bounds the memory.
type arrivals struct {
	mu       sync.Mutex
	queue    []*arrival
	draining bool // a call of arrive is passing replies on
}

// arrival is a fetch in the queue.
type arrival struct {
	drive   *share.Scheduler
	class   share.Class
	receive func(*fetch)
	reply   *fetch // nil until the fetch has ended
}

// expect returns the function "done" for the next fetch. The function "receive" is later called with the reply, without
// any mutex. If it sets fetch.writing, it must call drive.Leave when that write has ended.
func (x *arrivals) expect(drive *share.Scheduler, class share.Class, receive func(*fetch)) (done func(*fetch)) {
	a := &arrival{drive: drive, class: class, receive: receive}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.queue = append(x.queue, a)
	return func(f *fetch) { x.arrive(a, f) }
}

func (x *arrivals) arrive(a *arrival, f *fetch) {
	x.mu.Lock()
	defer x.mu.Unlock()
	a.reply, f.refs = new(*f), nil
	if x.draining {
		return
	}
	x.draining = true
	for len(x.queue) > 0 && x.queue[0].reply != nil {
		a := x.queue[0]
		x.queue[0], x.queue = nil, x.queue[1:]
		x.mu.Unlock()
		if a.reply.data == 0 {
			a.receive(a.reply)
		} else {
			a.drive.Enter(a.class, 1, a.store)
		}
		x.mu.Lock()
	}
	x.draining = false
}

// store passes on a reply with data, in its turn.
func (a *arrival) store(int, int) {
	a.receive(a.reply)
	if a.reply.refs.Release(); !a.reply.writing {
		a.drive.Leave(1)
	}
}
