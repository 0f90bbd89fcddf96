package integration

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// hook is the receiver of a webhook.
type hook struct {
	url  string
	away atomic.Bool

	mu     sync.Mutex
	events []api.Event
}

const hookSecret = "T0ps3cretOfTheHook"

func startHook(t testing.TB) *hook {
	h := &hook{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var m struct {
			ClusterID string `json:"cluster_id"`
			Events    []api.Event
		}
		if h.away.Load() || json.NewDecoder(r.Body).Decode(&m) != nil || m.ClusterID == "" {
			http.Error(w, r.URL.Path, http.StatusServiceUnavailable)
			return
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		h.events = append(h.events, m.Events...)
	}))
	t.Cleanup(server.Close)
	h.url = server.URL + "/hooks/" + hookSecret
	return h
}

// await waits for events whose marked text has these words, and returns how many there are.
func (h *hook) await(t testing.TB, words string) (count int) {
	t.Helper()
	eventually(t, healLimit, fmt.Sprintf("the webhook is told %q", words), func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		count = len(slices.DeleteFunc(slices.Clone(h.events), func(e api.Event) bool { return !strings.Contains(e.Mark()+e.Text, words) }))
		return count > 0
	})
	return count
}

// TestNotifications kills the leader while the webhook receiver is down, and then removes the quorum.
func TestNotifications(t *testing.T) {
	testenv.Long(t)
	testenv.Timed(t)
	h := startHook(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--set", fmt.Sprintf("notify.webhook=%q", h.url), "--set", `notify.gather="100ms"`)
	d.awaitVoters(3)
	leader := d.leader()
	rest := others(3, leader)
	failing := func(node int) bool {
		return strings.Contains(d.at(node, "status").stdout, "notifications by webhook are not delivered: the server answered 503")
	}

	h.away.Store(true)
	d.play("kill", leader)
	eventually(t, healLimit, "both nodes say that the webhook fails", func() bool { return failing(rest[0]) && failing(rest[1]) })
	h.away.Store(false)
	down := fmt.Sprintf("ATTENTION: node n%d does not answer", leader)
	h.await(t, down)
	eventually(t, healLimit, "the webhook is well", func() bool { return !failing(rest[0]) })

	d.play("kill", rest[1])
	h.await(t, fmt.Sprintf("ATTENTION: node n%d has lost the quorum", rest[0]))
	if files := bundleOf(t, "--admin", fmt.Sprintf("%s/n%d/admin.sock", d.dir, rest[0]), "--cpu", "0"); files["missing.txt"] != "" ||
		!strings.Contains(files["state/status.json"], "no quorum") {
		t.Errorf("the bundle of a node without quorum lacks: %s", files["missing.txt"])
	}
	d.play("start", leader)
	h.await(t, fmt.Sprintf("resolved: node n%d has the quorum again", rest[0]))
	h.await(t, fmt.Sprintf("resolved: node n%d answers again", leader))
	// On a busy machine the sending node may seem to be down, and a duplicate is then correct.
	if n := h.await(t, down); n != 1 && testenv.Soaking() {
		t.Errorf("it was told %d times", n)
	}
}
