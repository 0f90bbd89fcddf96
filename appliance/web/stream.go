package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
)

// An event stream polls for changes and sends a heartbeat several times a second. A page therefore shows the
// failure of any node within two seconds, even if that node is the one serving the page. maxStreams is below
// the port's connection limit, so that streams cannot lock out API clients.
const (
	beat       = 200 * time.Millisecond
	writeLimit = 10 * time.Second
	maxStreams = 16
	// historyLength is how far the charts go back.
	historyLength = 2 * time.Minute
)

// history holds recent load samples. Samples are taken only while a page is open.
type history struct {
	mu      sync.Mutex
	samples []api.Activity // oldest first
}

func (h *history) add(a api.Activity) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.samples = append(h.samples, a)
	time.AfterFunc(historyLength, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.samples = slices.Delete(h.samples, 0, 1)
	})
}

// after returns the samples that follow the sample with time t, or all samples if none has that time. It
// compares times only for equality, so that setting the clock back does not stop the charts.
func (h *history) after(t time.Time) []api.Activity {
	h.mu.Lock()
	defer h.mu.Unlock()
	known := len(h.samples)
	for known > 0 && !h.samples[known-1].Time.Equal(t) {
		known--
	}
	return slices.Clone(h.samples[known:])
}

// subject is the object whose load is shown: a disk, a host, a node, or the cluster if Kind is empty.
type subject struct{ Kind, Name string }

func (s subject) loadIn(a api.Activity) api.Load {
	switch s.Kind {
	case "disk":
		return loadOf(a.Disks, s.Name)
	case "host":
		return loadOf(a.Hosts, s.Name)
	case "node":
		return activityOf(a, s.Name).Load
	}
	return a.Total
}

func loadOf(all []api.NamedLoad, name string) api.Load {
	l, _ := find(all, func(l api.NamedLoad) bool { return l.Name == name })
	return l.Load
}

func activityOf(a api.Activity, node string) api.NodeActivity {
	n, _ := find(a.Nodes, func(n api.NodeActivity) bool { return n.Name == node })
	return n
}

func find[T any](all []T, such func(T) bool) (found T, ok bool) {
	if i := slices.IndexFunc(all, such); i >= 0 {
		return all[i], true
	}
	return found, false
}

// point is a sample for the charts.
type point struct {
	Time float64 `json:"time"` // seconds since 1970
	api.Load
}

// stream sends server-sent events to a page:
//
//	tick  fetch the page again; the data holds the new points for its charts
//	beat  the node is alive
//	out   the login has ended
//	wait  too many streams, or too many wrong tokens from this address; the browser retries
func (d *dashboard) stream(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	send := func(event, data string) bool {
		control := http.NewResponseController(w)
		control.SetWriteDeadline(time.Now().Add(writeLimit))
		fmt.Fprintf(w, "event: %s\ndata: %s\n\n", event, data)
		return control.Flush() == nil
	}
	admitted := func() bool {
		switch _, _, err := d.identify(r); err {
		case nil:
			return true
		case errLoggedOut:
			send("out", "-")
		default:
			send("wait", "-")
		}
		return false
	}
	if !admitted() {
		return
	}
	select {
	case d.streams <- struct{}{}:
		defer func() { <-d.streams }()
	default:
		send("wait", "-")
		return
	}
	news := d.news(subject{r.FormValue("kind"), r.FormValue("name")})
	beats := time.NewTicker(beat)
	defer beats.Stop()
	for admitted() && send(news()) {
		select {
		case <-r.Context().Done():
			return
		case <-beats.C:
		}
	}
}

// news returns a function for one stream. Each call of that function returns the stream's next event.
func (d *dashboard) news(of subject) func() (event, data string) {
	var (
		seen, ticked time.Time
		states       string
	)
	return func() (string, string) {
		d.lists.activity.renew()
		nodes, _ := d.lists.nodes.peek()
		status, _ := d.lists.status.peek()
		points := []point{}
		for _, a := range d.lists.history.after(seen) {
			points, seen = append(points, point{float64(a.Time.UnixMilli()) / 1000, of.loadIn(a)}), a.Time
		}
		now := statesOf(nodes, status)
		if len(points) == 0 && now == states && time.Since(ticked) < freshLong {
			return "beat", "-"
		}
		states, ticked = now, time.Now()
		data, _ := json.Marshal(points) // numbers only
		return "tick", string(data)
	}
}

// statesOf returns a text that changes whenever the state of a node or the list of conditions changes.
func statesOf(nodes []api.Node, status api.Status) string {
	var b strings.Builder
	for _, c := range status.Conditions {
		b.WriteString(c.Code)
	}
	for _, n := range nodes {
		b.WriteString(stateOf(n).Word)
	}
	return b.String()
}
