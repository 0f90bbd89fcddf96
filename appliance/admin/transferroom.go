package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/cluster/query"
	"petal/placement"
)

// checkRoom refuses a transfer that cannot fit without the space that is reserved for hosts. In doubt it accepts, because the
// drives stop a transfer at that reserve, whereas a wrong refusal would prevent a restore.
func (a *core) checkRoom(ctx context.Context, x transfer.Demand) error {
	last, failed := a.overruns.find(x)
	if x.Bytes == 0 && !failed {
		return nil
	}
	s := a.node.State()
	room, certain := a.roomFor(ctx, x)
	start := fmt.Sprintf("there is not enough space for disk %q: ", disks.WithoutTemporarySuffix(x.Disk))
	has := func(room uint64) string {
		return fmt.Sprintf("the drives have room for %s%s", phrase.Size(room), s.InClass(x.Classes.Shards))
	}
	advice := "add a drive (`" + health.BrickAddCommand(s, x.Classes.Shards) + "`), or delete unneeded snapshots or other data" + orEmptyTrash(s)
	if certain && x.Bytes > room {
		if soon := room + a.beingFreed(ctx); x.Bytes > soon {
			return &api.Error{Kind: api.NoSpace, Message: fmt.Sprintf("%sit needs at least %s, and %s", start, phrase.Size(x.Bytes), has(soon)),
				Advice: advice + "; then try again"}
		}
	}
	if !failed {
		return nil
	}
	// Data that is being freed does not count here. An attempt that overtook the freeing would raise the limit for the next one too far.
	if room < last.enough() && time.Now().Before(last.until) {
		return &api.Error{Kind: api.NoSpace, Message: start + "its last transfer has filled a drive, and " + has(room),
			Advice: fmt.Sprintf("%s; the next transfer is accepted when there is room for %s, or at %s",
				advice, phrase.Size(last.enough()), last.until.UTC().Format(time.RFC3339))}
	}
	a.overruns.admit(x, room)
	return nil
}

// roomFor estimates how many bytes of data fit into the scheme and the classes of x.
// certain is false if a node has not answered, or if too few nodes accept data.
func (a *core) roomFor(ctx context.Context, x transfer.Demand) (room uint64, certain bool) {
	s, class := a.node.State(), x.Classes.Shards
	if len(newDiskNodes(s, class, time.Now())) < x.Scheme.Width() {
		return 0, false
	}
	asking, cancel := context.WithTimeout(ctx, copyingTimeout)
	defer cancel()
	space := cluster.ClassSpace(asking, a.node, class)
	room = roomAt(space, x.Scheme)
	certain = !slices.ContainsFunc(s.DataNodes(), func(v *layout.Node) bool {
		_, answered := space[v.ID]
		return !answered
	})
	return room, certain
}

// beingFreed estimates the bytes of deleted data that still take space.
func (a *core) beingFreed(ctx context.Context) (bytes uint64) {
	stored := a.stored(ctx, 0)
	for _, f := range a.node.State().Families() {
		for epoch := range f.Epochs() {
			if f.Dropped || epoch.Dropped {
				bytes += stored(f.ID, epoch.ID)
			}
		}
	}
	return bytes
}

// roomAt returns how many bytes of data fit on some nodes. A node holds at most one copy of a block.
func roomAt(space map[placement.NodeID]query.CopyProgress, kind placement.Scheme) uint64 {
	var free []uint64
	for _, answer := range space {
		if answer.Total > 0 {
			free = append(free, usableSpace(answer))
		}
	}
	return kind.Capacity(free)
}

// noteFilled records that a stream has filled a drive with the data in its part.
func (a *core) noteFilled(ctx context.Context, x transfer.Demand, part *disks.Disk) {
	stored := a.stored(ctx, part.Family)(part.Family, part.Epoch)
	left, _ := a.roomFor(ctx, x)
	a.overruns.add(x, left+stored, stored, time.Now())
}

// overruns remembers the replications that have filled a drive, so that they do not send the same data again and again. Their senders
// cannot tell how much space they need. After a restart of the node, each gets another attempt. It is safe for concurrent use.
type overruns struct {
	mu   sync.Mutex
	last map[transfer.Demand]overrun
}

// overrun describes the failed attempts of one replication.
type overrun struct {
	room     uint64 // bytes; the most with which an attempt has begun
	stored   uint64 // bytes that the last attempt had stored when it failed
	failures int
	until    time.Time // then an attempt needs no more room, because the source may have shrunk, or the drives be filled more evenly
}

// The pause after a failure is a second for each MiB that was stored, within these limits. It doubles with each further failure.
const (
	minOverrunPause = 10 * time.Minute
	maxOverrunPause = 24 * time.Hour
	maxDoublings    = 5
)

// enough returns the room that is clearly more than the failed attempts had.
func (o overrun) enough() uint64 { return o.room + o.stored/4 + placement.ChunkSize }

func (m *overruns) find(x transfer.Demand) (overrun, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, found := m.last[x]
	return o, found
}

// admit records the room with which another attempt begins. The estimate at its failure may be lower, which would admit one more.
func (m *overruns) admit(x transfer.Demand, room uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o, found := m.last[x]; found {
		o.room = max(o.room, room)
		m.last[x] = o
	}
}

// add records a failed attempt, and forgets those whose pauses have ended long ago.
func (m *overruns) add(x transfer.Demand, room, stored uint64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.last == nil {
		m.last = map[transfer.Demand]overrun{}
	}
	maps.DeleteFunc(m.last, func(_ transfer.Demand, o overrun) bool { return now.Sub(o.until) > maxOverrunPause<<maxDoublings })
	o := m.last[x]
	pause := min(max(time.Duration(stored>>20)*time.Second, minOverrunPause), maxOverrunPause)
	pause <<= min(o.failures, maxDoublings)
	m.last[x] = overrun{room: max(o.room, room), stored: stored, failures: o.failures + 1, until: now.Add(pause)}
}
