package telemetry

import (
	"context"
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
)

// growthFile is a file in the node's directory that says how full its bricks have been. Only
// forecasts depend on it, so it need not be durable.
const growthFile = "growth.json"

const (
	growthEvery      = 30 * time.Second   // between samples of the last hour; of older ones, one an hour is kept
	growthKept       = 7 * 24 * time.Hour // the age of the oldest
	growthStored     = 10 * time.Minute   // between writes of growthFile
	growthMinSamples = 6                  // samples that a forecast needs
	maxGrowthFile    = 4 << 20            // bytes
	farFuture        = 10 * 365 * 24 * time.Hour
)

// useSample says how many bytes of a brick were used at a time.
type useSample struct {
	Unix int64  `json:"t"`
	Used uint64 `json:"used"`
}

// useHistory holds the samples of one brick, the oldest first.
type useHistory []useSample

// with returns the history with one more sample, and without those that are no longer needed.
// Samples from the future go too: the clock has been set back.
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

// growth returns the bytes per second by which use has grown, and over how many seconds; 0 and 0
// if there are too few samples. One import or deletion is no trend, so the step that is furthest
// from the mean is left out. A step is two intervals long, since a sample may fall in its middle.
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
		// A step that takes most of the time, as while the node was off, is the trend.
		if off := math.Abs(bytes - seconds*grown/watched); off > furthest && seconds <= watched/2 {
			furthest, rate = off, (grown-bytes)/(watched-seconds)
		}
	}
	return rate, watched
}

// forecast is the growth of the whole history. But if that of the last hour is faster and fills
// the brick within a day, it is that: a quiet week must not hide it.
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

// fullAt returns when a brick will be full if it goes on growing, or nil if that is not in sight.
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

// sample adds a sample for each brick that serves, and forgets those that do not. While one is being
// opened it does nothing, because its number is not known yet.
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

// describe returns the space and the growth of the bricks that serve. FullAt is left to the node
// that was asked, so that all times of an answer are by one clock.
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

// read takes the histories from a file's text. If that makes no sense, they begin anew.
func (g *growthLog) read(r io.Reader, now time.Time) {
	var stored map[uint32]useHistory
	if json.NewDecoder(io.LimitReader(r, maxGrowthFile)).Decode(&stored) != nil {
		return
	}
	for number, h := range stored {
		h = h.with(useSample{Unix: now.Unix()}) // drops what is out of order
		stored[number] = h[:len(h)-1]
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.bricks = stored
}

// WatchGrowth samples the bricks until ctx ends.
func (m *Monitor) WatchGrowth(ctx context.Context) {
	path := filepath.Join(m.Config().Node.Dir, growthFile)
	if f, err := os.Open(path); err == nil {
		m.growth.read(f, time.Now())
		f.Close()
	}
	store := func() {
		if h := m.growth.histories(); len(h) > 0 {
			if err := offline.ReplaceJSON(path, h); err != nil {
				m.Log.Warn("how full the bricks have been could not be written down", "err", err)
			}
		}
	}
	defer store()
	sample, save := time.NewTicker(growthEvery), time.NewTicker(growthStored)
	for {
		select {
		case <-sample.C:
			m.growth.sample(m.Node.Status().Bricks, time.Now())
		case <-save.C:
			store()
		case <-ctx.Done():
			return
		}
	}
}
