package cluster

import (
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/atomicfile"
	"petal/journal/vfs"
)

// lastLeaseName names the file that records when this node last held a lease (RFC 3339). Up to that time, the
// cluster cannot have continued without the node. `petal cluster recover` uses the time to report which
// writes may be lost.
const lastLeaseName = "leased"

// lastLeaseEvery is how often the file is written during a lease. It is also written when the lease ends.
const lastLeaseEvery = time.Minute

// lastLease maintains the file lastLeaseName.
type lastLease struct {
	*base
	leased  func() bool
	end     atomic.Int64 // end of the latest lease, on Env.Clock
	waiting atomic.Bool  // a timer for the next write is set
	writing sync.Mutex
}

// record keeps the file up to date. It is called when the lease begins or ends.
func (l *lastLease) record(leased bool) {
	if l.env.Manual || l.net == nil {
		return
	}
	l.run(l.write)
	if leased && !l.waiting.Swap(true) {
		l.env.Clock.AfterFunc(lastLeaseEvery, func() {
			l.waiting.Store(false)
			if l.ctx.Err() == nil && l.leased() {
				l.record(true)
			}
		})
	}
}

func (l *lastLease) write() {
	l.writing.Lock()
	defer l.writing.Unlock()
	wall := l.env.Wall()                                          // read first, so that a stall makes the result earlier
	over := max(0, l.env.Clock.Now()-time.Duration(l.end.Load())) // time since the lease ended; a node that was suspended notices the end late
	text := wall.Add(-over).UTC().AppendFormat(nil, time.RFC3339)
	if err := atomicfile.WriteFS(l.env.FS, lastLeaseName, text); err != nil && l.ctx.Err() == nil {
		l.opt.Log.Info("could not record when this node last took part in the cluster", "error", err)
	}
}

// readLastLease returns the zero time if the file does not exist, as with petal 0.1.
func readLastLease(fsys vfs.FS) (time.Time, error) {
	b, err := readFile(fsys, lastLeaseName, 100)
	if errors.Is(err, fs.ErrNotExist) {
		return time.Time{}, nil
	}
	if err != nil {
		return time.Time{}, err
	}
	return time.Parse(time.RFC3339, string(b))
}
