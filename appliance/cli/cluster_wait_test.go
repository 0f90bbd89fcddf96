package cli

import (
	"context"
	"io"
	"maps"
	"net/http"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
)

// phases returns a client of a healthy node. For the first ten seconds of each given phase, that phase's answers replace the
// usual ones. An answer with a kind is an error.
func phases(list ...map[string]string) *api.Client {
	began := time.Now()
	return api.NewHandlerClient(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answers := map[string]string{"/v1/status": `{"cluster":{"quorum":true}}`, "/v1/nodes": `[{"name":"n1","state":"up"}]`}
		if i := int(time.Since(began) / (10 * time.Second)); i < len(list) {
			maps.Copy(answers, list[i])
		}
		text, ok := answers[r.URL.Path]
		if !ok {
			text = "null"
		} else if strings.HasPrefix(text, `{"kind"`) {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		io.WriteString(w, text)
	}), "", "")
}

// inVirtualTime is like synctest.Test. It first starts the goroutines that handle signals, which never end.
func inVirtualTime(t *testing.T, f func(*testing.T)) {
	_, stop := signal.NotifyContext(context.Background(), syscall.SIGUSR1)
	stop()
	synctest.Test(t, f)
}

func TestClusterWait(t *testing.T) {
	type phase = map[string]string
	var (
		off      = phase{"/v1/sync": `{"kind":"unreachable","message":"no node answers"}`}
		noQuorum = phase{"/v1/sync": `{"kind":"unavailable","message":"no quorum"}`}
		refused  = phase{"/v1/sync": `{"kind":"unauthorized","message":"unknown token"}`}
		down     = phase{"/v1/nodes": `[{"name":"n2","state":"down"}]`}
		silent   = phase{"/v1/nodes": `[{"name":"n2","state":"up","silent":true}]`}
		aside    = phase{"/v1/nodes": `[{"name":"n2","state":"up","set_aside":true}]`}
		degraded = phase{"/v1/disks": `[{"name":"d","health":{"state":"degraded"}}]`}
		problem  = phase{"/v1/status": `{"problems":["two nodes"],"conditions":[{"code":"no-witness","message":"two nodes"}]}`}
	)
	for _, c := range []struct {
		flags  string
		phases []phase
		status int
		after  time.Duration
		says   string
	}{
		{"", nil, exitOK, 0, "the cluster is healthy"},
		{"", []phase{off, noQuorum, down, off, silent, degraded, problem}, exitOK, 70 * time.Second, "waiting: disk d: degraded"},
		{"--ignore no-witness", []phase{degraded, problem}, exitOK, 10 * time.Second, "the cluster is healthy"},
		{"--timeout 5s", []phase{off}, exitUnreachable, 5 * time.Second, "not healthy after 5s: no node answers"},
		{"--timeout 15s", []phase{off, noQuorum}, exitFailed, 15 * time.Second, "not healthy after 15s: no quorum"},
		{"--timeout 5s", []phase{down}, exitFailed, 5 * time.Second, "node n2 is down"},
		{"", []phase{aside, down}, exitOK, 20 * time.Second, "waiting: node n2 is set aside"},
		{"--timeout -5s", nil, exitUsage, 0, "negative"},
		{"", []phase{refused}, exitRefused, 0, "unknown token"},
	} {
		inVirtualTime(t, func(t *testing.T) {
			var out strings.Builder
			began := time.Now()
			status := RunAt(phases(c.phases...), strings.Fields("petal cluster wait "+c.flags), nil, &out, &out)
			if took := time.Since(began); status != c.status || took != c.after || !strings.Contains(out.String(), c.says) {
				t.Errorf("%q, %v: exit status %d after %v; want %d after %v, and %q\n%s", c.flags, c.phases, status, took, c.status, c.after, c.says, &out)
			}
		})
	}
}

func TestStatusShowsWhatMatters(t *testing.T) {
	busy := map[string]string{
		"/v1/jobs": `{"jobs":[{"name":"merge","node":"n1","state":"waiting"},{"name":"scrub","node":"n1","state":"running","done":1,"total":4},
			{"name":"scrub","node":"n2","state":"running","done":2,"total":6}]}`,
		"/v1/space": `{"provision":{"total":9,"watched_seconds":9999,"full_at":"2030-01-02T12:00:00Z","full_node":"n1","full_brick":"/b"}}`,
	}
	for _, c := range []struct{ line, want, not string }{
		{"status", "scrub: 3 of 10, running on n1 and n2", "merge"},
		{"status", "will be full around", "not growing"},
		{"status --cluster", "scrub: 3 of 10, running on n1 and n2", "merge"},
		{"status jobs", "2 of 6", "merge"},
		{"status jobs --json", `"scrub"`, "merge"},
		{"job list --json", `"merge"`, "hint"},
	} {
		var out strings.Builder
		RunAt(phases(busy), strings.Fields("petal "+c.line), nil, &out, &out)
		if !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), c.not) {
			t.Errorf("%s: want %q without %q:\n%s", c.line, c.want, c.not, &out)
		}
	}
}

func TestRebalanceWaits(t *testing.T) {
	for flag, want := range map[string]time.Duration{"--wait": 10 * time.Second, "--no-wait": 0} {
		inVirtualTime(t, func(t *testing.T) {
			node, began := phases(map[string]string{"/v1/moves": `{"rebalancing":true}`}), time.Now()
			status := RunAt(node, []string{"petal", "cluster", "rebalance", "now", flag}, nil, io.Discard, io.Discard)
			if status != 0 || time.Since(began) != want {
				t.Errorf("%s: exit status %d after %v", flag, status, time.Since(began))
			}
		})
	}
}
