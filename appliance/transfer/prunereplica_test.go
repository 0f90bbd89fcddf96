package transfer

import (
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestPruningStatesContents checks that a sender tells which snapshot it means, because a name can pass to another disk.
func TestPruningStatesContents(t *testing.T) {
	testenv.PastLoss(t)
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	conditions := make(chan string, 1)
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete {
			conditions <- r.Header.Get("If-Match")
			w.WriteHeader(http.StatusNoContent)
			return
		}
		json.NewEncoder(w).Encode([]api.Snapshot{{Disk: "data", Name: "old", Contents: "1", Labels: map[string]string{"received": "1"}}})
	}))
	if err := pruneReplica(t.Context(), api.NewClient(socket), "data", 1, "2"); err != nil || len(conditions) != 1 {
		t.Fatalf("%d deletions: %v", len(conditions), err)
	}
	if got := <-conditions; got != `"1"` {
		t.Errorf("the deletion has the condition %q", got)
	}
}
