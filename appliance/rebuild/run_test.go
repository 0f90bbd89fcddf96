package rebuild

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/tools/testenv"
)

// TestChangesNameTheirDisks checks the conditions of the requests that follow the arrival of the disk db. The schedule
// has the disk log already.
func TestChangesNameTheirDisks(t *testing.T) {
	testenv.PastLoss(t)
	var changes []string
	node := api.NewHandlerClient(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := "{}"
		switch path := r.URL.Path; {
		case r.Method != http.MethodGet:
			bound := slices.Sorted(slices.Values(r.Header.Values("Petal-Disk")))
			changes = append(changes, strings.TrimSpace(strings.Join(bound, " ")+" "+r.Header.Get("If-Match")))
		case strings.HasSuffix(path, "schedules"):
			answer = `[{"name": "daily", "disks": ["log"]}]`
		case strings.HasSuffix(path, "plans"), strings.HasSuffix(path, "policies"):
			answer = "[]"
		}
		fmt.Fprint(w, answer)
	}), "token", "127.0.0.1:1")
	both := []string{"db", "log"}
	p := &Plan{config: Config{Node: node}, store: api.BackupStore{Name: "nas"},
		here: &newCluster{byName: map[string]api.Disk{"log": {ID: "2"}}, stores: []api.BackupStore{{Name: "nas"}}},
		settings: &Settings{Disks: []Disk{{RestoredDisk: api.RestoredDisk{Name: "db", ID: "1"}, AutoLock: 3600}},
			Plans:     []BackupPlan{{NewBackupPlan: api.NewBackupPlan{Store: "nas", Disks: []string{"db"}}}},
			Schedules: []api.Schedule{{Name: "daily", Disks: both}},
			Policies:  []api.NewPolicy{{Name: "all", Add: both}}}}
	m := &member{DiskReport: &DiskReport{Name: "db", State: Held}, as: api.RestoredDisk{Name: waitingName("db"), ID: "1"},
		backup: backup.Backup{Contents: "chosen"}}
	r, g, ctx := p.newRun(), &group{members: []*member{m}}, t.Context()
	if err := r.prepareProtection(ctx); err != nil {
		t.Fatal(err)
	}
	if err := r.giveNames(ctx, g); err != nil {
		t.Fatal(err)
	}
	m.State = Restored
	r.protect(ctx, g)
	r.setPolicies(ctx)
	want := []string{waitingName("db") + `=1 "chosen"`, "db=1", "db=1 log=2", "db=1", "db=1"} // rename, plan, schedule, lock, policy
	if !slices.Equal(changes, want) || len(r.Failures) > 0 {
		t.Errorf("the conditions are %q, want %q; failures: %q", changes, want, r.Failures)
	}
}
