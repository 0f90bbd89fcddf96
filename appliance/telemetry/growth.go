package telemetry

import (
	"encoding/json"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/offline"
	"petal/cluster"
	"petal/cluster/job"
)

// growthFile, in the node's directory, stores the usage history of its bricks. Only forecasts depend on the
// file, so it need not be durable.
const growthFile = "growth.json"

const (
	growthEvery      = 30 * time.Second   // interval between samples; those older than an hour are thinned to one per hour
	growthKept       = 7 * 24 * time.Hour // maximum age of a sample
	growthStored     = 10 * time.Minute   // interval between writes of growthFile
	growthMinSamples = 6                  // samples that a forecast needs
	maxGrowthFile    = 4 << 20            // bytes
	farFuture        = 10 * 365 * 24 * time.Hour
)

type useSample struct {
	Unix int64  `json:"t"`
	Used uint64 `json:"used"`
}

// useHistory holds the samples of one brick, the oldest first.
type useHistory []useSample

// with returns the history with the sample s appended, and without the samples that are no longer needed. It
// also drops samples that are later than s, which exist only if the clock has been set back.
func (h useHistory) with(s useSample) (out useHistory) {
	const hour = int64(time.Hour / time.Second)
	for _, x := range h {
		age := s.Unix - x.Unix
		if age <= 0 || age > int64(growthKept/time.Second) {
			continue
		}
		if n := len(out); n == 0 || x.Unix > out[n-1].Unix && (age <= hour || x.Unix/hour != out[n-1].Unix/hour) {
			out = append(out, x)
		}
	}
	return append(out, s)
}

// growth returns the growth in bytes per second and the observed period in seconds, or zeros if there are too
// few samples.
//
// A single import or deletion is not a trend. This method therefore finds the short stretch of the history whose
// growth deviates most from the mean, and computes the rate without that stretch. A stretch is two sampling intervals
// long, because a sample may fall in the middle of an import.
func (h useHistory) growth() (rate, watched float64) {
	if len(h) < growthMinSamples {
		return 0, 0
	}
	between := func(i, j int) (bytes, seconds float64) {
		return float64(h[j].Used) - float64(h[i].Used), float64(h[j].Unix - h[i].Unix)
	}
	grown, watched := between(0, len(h)-1)
	furthest := -1.0
	for i := range len(h) - 2 {
		bytes, seconds := between(i, i+2)
		// Never leave out a stretch that covers most of the period, such as one during which the node was
		// off.
		if off := math.Abs(bytes - seconds*grown/watched); off > furthest && seconds <= watched/2 {
			furthest, rate = off, (grown-bytes)/(watched-seconds)
		}
	}
	return rate, watched
}

// forecast returns the growth in bytes per second, and the period in seconds over which it was measured. That period
// is normally the whole history. If the growth in the last hour is faster than over the whole history, and would fill
// the brick within a day, forecast uses only the last hour, so that a quiet week cannot hide a surge.
func (h useHistory) forecast(available uint64, now time.Time) (rate, watched float64) {
	rate, watched = h.growth()
	first := slices.IndexFunc(h, func(s useSample) bool { return s.Unix >= now.Add(-time.Hour).Unix() })
	if first > 0 {
		if r, w := h[first:].growth(); w > 0 && r > rate && r*(24*time.Hour).Seconds() > float64(available) {
			return r, w
		}
	}
	return rate, watched
}

// fullAt returns when a brick will be full at its current growth, or nil if that is too far away.
func fullAt(b api.BrickSpace, now time.Time) *time.Time {
	seconds := float64(b.Available) / b.Growth
	if b.Growth <= 0 || seconds > farFuture.Seconds() {
		return nil
	}
	return new(now.Add(time.Duration(seconds * float64(time.Second))).Truncate(time.Second))
}

// growthLog holds the histories of a node's bricks. It is safe for concurrent use.
type growthLog struct {
	mu     sync.Mutex
	bricks map[uint32]useHistory // by number; replaced, not modified
}

func (g *growthLog) histories() map[uint32]useHistory {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.bricks
}

// sample records the usage of each working brick, and forgets the others. It does nothing while a brick is
// being opened, because the number of that brick is not known yet.
func (g *growthLog) sample(bricks []cluster.BrickStatus, now time.Time) {
	if len(bricks) == 0 || slices.ContainsFunc(bricks, func(b cluster.BrickStatus) bool { return b.Failed == cluster.ErrOpening }) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	next := map[uint32]useHistory{}
	for _, b := range bricks {
		if b.Failed == nil {
			next[b.Number] = g.bricks[b.Number].with(useSample{now.Unix(), b.Used})
		}
	}
	g.bricks = next
}

// describe returns the space and growth of the working bricks. The node that merges the reports sets FullAt,
// so that all times in an answer come from one clock.
func (g *growthLog) describe(bricks []cluster.BrickStatus, now time.Time) (out []api.BrickSpace) {
	for _, b := range bricks {
		if b.Failed == nil {
			x := api.BrickSpace{Number: b.Number, Path: b.Path, Used: b.Used, Available: b.Available, Total: b.Total}
			x.Growth, x.Watched = g.histories()[b.Number].forecast(b.Available, now)
			out = append(out, x)
		}
	}
	return out
}

// read loads the histories from the contents of growthFile. It ignores invalid contents.
func (g *growthLog) read(r io.Reader, now time.Time) {
	var stored map[uint32]useHistory
	if json.NewDecoder(io.LimitReader(r, maxGrowthFile)).Decode(&stored) != nil {
		return
	}
	for number, h := range stored {
		h = h.with(useSample{Unix: now.Unix()}) // drops samples that are out of order
		stored[number] = h[:len(h)-1]
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.bricks = stored
}

// WatchGrowth starts the job that samples the bricks. The function stop ends it, and saves the samples.
func (m *Monitor) WatchGrowth() (stop func()) {
	path := filepath.Join(m.Config().Node.Dir, growthFile)
	if f, err := os.Open(path); err == nil {
		m.growth.read(f, time.Now())
		f.Close()
	}
	saved := time.Now()
	save := func() error {
		if h := m.growth.histories(); len(h) > 0 {
			return offline.ReplaceJSON(path, h)
		}
		return nil
	}
	sample := func(t *job.Task) error {
		m.growth.sample(m.Node.Status().Bricks, time.Now())
		if time.Since(saved) < growthStored && t.LastError() == nil {
			return nil
		}
		saved = time.Now()
		return save()
	}
	items := []job.Item{{Subject: "history", Name: "the recording of the bricks' usage", Run: sample}}
	remove := m.Node.Jobs().Add(job.Job{Name: "forecast", Local: true, Items: func() []job.Item { return items },
		Every: growthEvery, ReportAfter: growthStored})
	return func() {
		remove()
		if err := save(); err != nil {
			m.Log.Warn("cannot save the usage history of the bricks", "err", err)
		}
	}
}
