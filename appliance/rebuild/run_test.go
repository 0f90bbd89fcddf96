package rebuild

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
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

// TestNameTakenInLargeRequest lets another disk take the first of more names than a request can bind, before the request or during it.
func TestNameTakenInLargeRequest(t *testing.T) {
	testenv.PastLoss(t)
	for _, when := range []string{"never", "before", "during"} {
		for kind, set := range map[string]func(r *run, all []string){
			"plan":     func(r *run, all []string) { r.setPlan(t.Context(), api.NewBackupPlan{Store: "nas", Disks: all}) },
			"schedule": func(r *run, all []string) { r.setSchedule(t.Context(), api.Schedule{Name: "daily", Disks: all}) },
			"policy": func(r *run, all []string) {
				r.settings.Policies = []api.NewPolicy{{Name: "all", Add: all}}
				r.setPolicies(t.Context())
			},
		} {
			var present []api.Disk
			changed := false
			node := api.NewHandlerClient(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.Method != http.MethodGet:
					changed = true
					fmt.Fprint(w, "{}")
				case strings.HasSuffix(r.URL.Path, "disks"):
					if when == "before" || when == "during" && changed {
						present[0].ID = "a stranger"
					}
					json.NewEncoder(w).Encode(present)
				default:
					fmt.Fprint(w, "[]")
				}
			}), "token", "127.0.0.1:1")
			r := (&Plan{config: Config{Node: node}, settings: new(Settings)}).newRun()
			r.protection.done = r.protection.whole
			var all []string
			for i := range maxBound + 1 {
				name := fmt.Sprint("d", i)
				all = append(all, name)
				present = append(present, api.Disk{Name: name, ID: name})
				r.protection.whole[name], r.protection.ids[name] = name, name
			}
			set(r, all)
			if changed != (when != "before") || (len(r.Failures) == 0) != (when == "never") {
				t.Errorf("%s, %s: it was set: %t; failures: %q", kind, when, changed, r.Failures)
			}
		}
	}
}

// TestRenamedTemporaryDisk checks that a disk which holds only the start of its chain does not count as restored after a rename.
func TestRenamedTemporaryDisk(t *testing.T) {
	testenv.PastLoss(t)
	unfinished := map[string]string{disks.UnfinishedKey: "restore"}
	received := func(contents string) []api.Snapshot {
		return []api.Snapshot{{Name: "backup-0123456789ab", Contents: contents, Labels: map[string]string{"received": contents}}}
	}
	node := api.NewHandlerClient(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var answer any
		switch r.URL.RequestURI() {
		case "/v1/status":
			answer = api.Status{Cluster: api.Cluster{Release: change.Release}}
		case "/v1/disks":
			answer = []api.Disk{{Name: "db", ID: "1", Labels: unfinished}, {Name: "log", ID: "2", Snapshots: 1}, {Name: "old", ID: "3", Snapshots: 1}}
		case "/v1/snapshots?disk=log": // the name proves nothing
			answer = received("last")
		case "/v1/snapshots?disk=old": // petal 0.4 has renamed it
			answer = received("first")
		}
		json.NewEncoder(w).Encode(answer)
	}), "token", "127.0.0.1:1")
	here, err := examine(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	p := &Plan{config: Config{Temporary: func(string, backup.Backup) string { return "" }}, here: here}
	for name, want := range map[string]State{"db": Refused, "log": Untouched, "old": Refused} {
		m := &member{DiskReport: &DiskReport{Name: name, State: Planned}, as: api.RestoredDisk{ID: here.byName[name].ID},
			backup: backup.Backup{Contents: "last"}}
		m.as.Labels = maps.Clone(unfinished) // the old cluster's label says nothing about this restore
		p.place(m)
		if m.State != want || len(m.as.Labels) > 0 {
			t.Errorf("disk %s is %s, with the labels %v: %q", name, m.State, m.as.Labels, m.Notes)
		}
	}
}
