package telemetry

import (
	"errors"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"petal/appliance/history"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
)

// These are the keys of the series in a node's history. They are part of the stored format.
const (
	nodeKey     history.Key = 0       // all commands that the node received, and the space of all its bricks
	promisedKey history.Key = 1       // Size is the sum of the sizes of the cluster's disks
	firstBrick  history.Key = 1 << 32 // plus the number of a brick: its space
	firstDisk   history.Key = 1 << 63 // plus a hash of a disk's id: the commands that the node received for it, and its space
)

func brickKey(number uint32) history.Key { return firstBrick + history.Key(number) }

func diskKey(id meta.ID) history.Key {
	h := fnv.New64a()
	h.Write(id[:])
	return firstDisk | history.Key(h.Sum64())
}

// recorder feeds a node's history.
type recorder struct {
	store *history.Store

	mu      sync.Mutex // held during a sample
	sampled time.Time  // when the counters were last read
}

// shortestSample keeps frequent requests for the history from sampling constantly.
const shortestSample = 100 * time.Millisecond

// sample adds to the history what has happened since the last sample, unless that is more recent than minAge.
func (m *Monitor) sample(minAge time.Duration) {
	r := &m.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.sampled) < minAge {
		return
	}
	bricks := m.Node.Status().Bricks
	m.growth.sample(bricks, now)
	values := spaceOf(m.Node.State().AllDisks(), bricks, func(d *disks.Disk) uint64 { return m.Node.Stored(d.Family, 0) })
	m.Metrics.addLoad(values)
	m.Metrics.expire(now)
	r.store.Add(now, now.Sub(r.sampled), values)
	r.sampled = now
}

// spaceOf returns a sample without any load. It has an entry for the disks in the trash too, so that a restored disk
// has its whole history.
func spaceOf(disks []*disks.Disk, bricks []cluster.BrickStatus, stored func(*disks.Disk) uint64) map[history.Key]history.Values {
	values := make(map[history.Key]history.Values, len(disks)+len(bricks)+2)
	var node history.Values
	for _, b := range bricks {
		if b.Failed == nil {
			values[brickKey(b.Number)] = history.Values{Used: b.Used, Size: b.Total}
			node.Used, node.Size = node.Used+b.Used, node.Size+b.Total
		}
	}
	known := node.Size > 0 && !slices.ContainsFunc(bricks, isOpening)
	if !known {
		node = history.Values{}
	}
	values[nodeKey], values[promisedKey] = node, history.Values{Size: promised(disks)}
	for _, d := range disks {
		var v history.Values
		if known {
			v.Used, v.Size = stored(d), d.Size
		}
		values[diskKey(d.ID)] = v
	}
	return values
}

func isOpening(b cluster.BrickStatus) bool { return errors.Is(b.Failed, cluster.ErrOpening) }

// addLoad adds the commands since its last call to the node's entry of a sample, and to the entries of their disks. It
// must not be called concurrently.
func (m *Metrics) addLoad(values map[history.Key]history.Values) {
	m.mu.Lock()
	forgotten := m.forgotten
	m.forgotten = nil
	m.mu.Unlock()
	for _, l := range append(forgotten, m.allSeries()...) {
		load := l.sinceRecorded()
		for _, key := range [...]history.Key{nodeKey, diskKey(l.id)} {
			if v, exists := values[key]; exists {
				v.AddCounts(load, 1)
				values[key] = v
			}
		}
	}
}

// totals are the counters of a lunMetrics that the history records.
type totals struct {
	flows  [2]struct{ commands, bytes, micros uint64 } // reads, writes
	errors uint64
}

// sinceRecorded returns what has been counted since its last call.
func (l *lunMetrics) sinceRecorded() (v history.Values) {
	t, before := l.tally(), l.recorded
	l.recorded = totals{errors: t.errors}
	for i, op := range [...]operation{opRead, opWrite} {
		now, old := &l.recorded.flows[i], before.flows[i]
		for _, n := range t.flows[i].buckets {
			now.commands += n
		}
		now.bytes, now.micros = t.flows[i].bytes, l.ops[op].micros.Load()
		*[...]*history.Flow{&v.Read, &v.Write}[i] = history.Flow{Commands: float64(now.commands - old.commands), Bytes: float64(now.bytes - old.bytes),
			Seconds: float64(now.micros-old.micros) / 1e6}
	}
	v.Errors = float64(t.errors - before.errors)
	return v
}
