package form_test

import (
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestFormsKeepWhatIsNotChanged names existing objects in blank forms, whose defaults must not replace their settings.
func TestFormsKeepWhatIsNotChanged(t *testing.T) {
	testenv.PastLoss(t)
	c := newRecorder()
	c.accepts = true
	c.objects["/v1/schedules"] = []api.Schedule{{Name: "nightly", Disks: []string{"logs"}, Every: 86400, Keep: api.Keep{Daily: 90, Monthly: 12}, Lock: 3600}}
	c.objects["/v1/replications"] = []api.Replication{{Disks: []string{"data"}, Names: []string{"far"}, To: []string{"far:3261"}, Keep: 30, Class: "hdd"}}
	c.objects["/v1/backup-plans"] = []api.BackupPlan{{NewBackupPlan: api.NewBackupPlan{Disks: []string{"data"}, Store: "s3",
		Every: 3600, Keep: 365 * 86400, Lock: true}}}
	for _, x := range []struct{ form, typed, want string }{
		{"set-schedule", "name nightly disks logs every_seconds 4h", `"every_seconds":14400 "daily":90 "hourly":0 "monthly":12 "lock_seconds":3600`},
		{"set-replication", "disks logs,data to far:3261", `"keep":30 "names":["logs","far"] "class":"hdd"`},
		{"set-backup-plan", "disks data store s3 every_seconds 4h", `"every_seconds":14400 "keep_seconds":31536000 "lock":true`},
	} {
		results, err := c.submit(t, x.form, strings.Fields(x.typed)...)
		if err != nil || results[0].Err != nil {
			t.Fatalf("%s: %v %v", x.form, err, results)
		}
		sent := c.sent()
		for want := range strings.FieldsSeq(x.want) {
			if !strings.Contains(sent, want) {
				t.Errorf("%s lacks %s: %s", x.form, want, sent)
			}
		}
		if !strings.Contains(strings.Join(results[0].Warnings, "\n"), "kept the present settings of") {
			t.Errorf("%s does not say what it has kept: %q", x.form, results[0].Warnings)
		}
	}
}

// TestOpenFormKeepsChangesOfOthers changes an access list while its form is open.
func TestOpenFormKeepsChangesOfOthers(t *testing.T) {
	testenv.PastLoss(t)
	const address, path = "set-acl?target=" + target, "/v1/targets/" + target
	c := newRecorder()
	values := untouched(c.open(t, address, nil))
	values.Add("initiators", "iqn.2026-11.example:mine")
	changed := c.objects[path].(api.Target)
	changed.Initiators = []string{"iqn.2026-11.example:theirs"}
	c.objects[path], c.objects["/v1/targets"] = changed, []api.Target{changed}
	if _, err := c.open(t, address, values).Submit(); err != nil {
		t.Fatal(err)
	}
	if sent := c.sent(); !strings.HasSuffix(sent, `["iqn.2026-11.example:mine","iqn.2026-11.example:theirs"]}`) {
		t.Errorf("the form sends %s", sent)
	}
}
