package form_test

import (
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/web/form"
)

//testenv:norace The package starts no goroutines.

func TestWhatPeopleType(t *testing.T) {
	const onTarget = "target=" + target
	for _, c := range []struct {
		address string
		typed   []string
		want    string // the request, or a part of the error
	}{
		{"create-disk", []string{"name", " web ", "size", "1.5\u00a0GB", "block_size", "4096", "initiators", "iqn.a, iqn.b my vm\tweb;iqn.c"},
			`POST /v1/disks {"block_size":4096,"initiators":["iqn.a","iqn.b my vm","web","iqn.c"],"name":"web","size":1500000256}`},
		{"create-disk", []string{"name", "web", "size", "1,5 GB"}, "use a decimal point"},
		{"create-disk", []string{"name", "web", "size", "500"}, "Size: 500 has no unit"},
		{"create-disk", []string{"size", "1G"}, "Name: a value is required"},
		{"create-disk", []string{"name", "web", "size", "1G", "lun", "70000"}, "LUN: 70000 is too large"},
		{"create-disk", []string{"name", "web", "size", "1G", "labels", "x"}, "KEY=VALUE"},
		{"change-scrub", []string{"every_seconds", "2 weeks"}, `PATCH /v1/scrub {"every_seconds":1209600}`},
		{"change-scrub", []string{"every_seconds", "off"}, `PATCH /v1/scrub {"every_seconds":0}`},
		{"change-scrub", []string{"every_seconds", "200y"}, "too long"},
		{"change-scrub", []string{"every_seconds", "-1h"}, "shorter than a second"},
		{"change-scrub", []string{"every_seconds", "14"}, "a number with a unit"},
		{"change-scrub", nil, "all values are as they were"},
		{"limit-disk?disk=data", []string{"limits.iops", "", "limits.burst", "1m"}, `PATCH /v1/disks/data {"limits":{"burst":60,"iops":0}}`},
		{"limit-disk?disk=data&disk=logs", []string{"limits.iops", "none"},
			`PATCH /v1/disks/data {"limits":{"iops":0}}` + "\n" + `PATCH /v1/disks/logs {"limits":{"iops":0}}`},
		{"resize-disk?disk=data&disk=logs", []string{"size", "2000001 KB"},
			`PATCH /v1/disks/data {"size":2000003072}` + "\n" + `PATCH /v1/disks/logs {"size":2000001024}`},
		{"resize-disk?disk=data", []string{"size", "1M", "shrink", "yes"}, "needs a confirmation"},
		{"set-schedule?name=nightly&disk=data", nil, `PUT /v1/schedules {"at":"02:00","disks":["logs","data"],"every_seconds":86400,` +
			`"keep":{"daily":5,"hourly":0,"last":0,"monthly":0,"weekly":0},"name":"nightly"}`},
		{"set-chap?" + onTarget, []string{"user", ""}, "needs a confirmation"},
		{"set-acl?" + onTarget, []string{"initiators", ""}, "needs a confirmation"},
		{"mask-lun?lun=3&" + onTarget, []string{"initiators", ""}, "needs a confirmation"},
		{"change-backup-store?store=s3", []string{"was.recipients", "age1a", "limit_bytes_per_second", "2M"}, "can be replaced, but not removed"},
		{"change-group", []string{"group", "..", "add", "iqn.a"}, `PATCH /v1/groups/.. {"add":["iqn.a"]}`},
	} {
		r := newRecorder()
		_, err := r.submit(t, c.address, c.typed...)
		if sent := r.sent(); err == nil && sent != c.want || err != nil && (sent != "" || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s with %q: sent %s, error %v; want %s", c.address, c.typed, sent, err, c.want)
		}
	}
}

// TestOthersChangesSurvive checks that a form does not send back a value that somebody has changed since it was shown.
func TestOthersChangesSurvive(t *testing.T) {
	r := newRecorder()
	values := untouched(r.open(t, "change-scrub", nil))
	if values.Get("rate") != "64 MiB/s" || values.Get("every_seconds") != "24h" {
		t.Fatalf("the form shows %v", values)
	}
	r.objects["/v1/scrub"] = api.Scrub{Every: 60, Rate: 1 << 20, Between: "always"}
	values.Set("between", "22:00-06:00")
	r.open(t, "change-scrub", values).Submit()
	if sent := r.sent(); sent != `PATCH /v1/scrub {"between":"22:00-06:00"}` {
		t.Error(sent)
	}
}

// TestLinksHideNoChange checks that a form points out the present values that its URL changes, and folds none of them away.
func TestLinksHideNoChange(t *testing.T) {
	for address, changed := range map[string]string{
		"set-schedule?name=nightly": "", "set-schedule?name=nightly&at=": "At the time of day", "set-schedule?name=new&disk=data": "",
		"set-oidc": "", "set-oidc?admin_groups=Everyone": "Groups of admins", "change-disk?disk=data&sender=": "Token that may update this replica",
	} {
		f := newRecorder().open(t, address, nil)
		_, said, _ := strings.Cut(strings.Join(f.About, " "), "has changed ")
		folded := slices.ContainsFunc(f.Inputs(), func(in form.Input) bool { return in.Label == changed && in.Rare })
		if (said == "") != (changed == "") || !strings.Contains(said, changed) || folded {
			t.Errorf("%s says %q; folded: %v", address, said, folded)
		}
	}
}

func TestSeveralRows(t *testing.T) {
	const address = "delete-disk?disk=data&disk=missing&disk=logs&disk=data"
	r := newRecorder()
	r.accepts = true
	if _, err := r.submit(t, address, "confirm", "data"); err == nil || r.sent() != "" {
		t.Errorf("the name of one disk has confirmed the deletion of all: %v", err)
	}
	results, err := r.submit(t, address, "confirm", "3 disks")
	if err != nil || len(results) != 3 || results[0].Done != "Disk data was deleted." || !api.IsKind(results[1].Err, api.NotFound) ||
		results[1].Subject != "missing" || results[2].Done != "Disk logs was deleted." || r.sent() != "DELETE /v1/disks/data\nDELETE /v1/disks/logs" {
		t.Errorf("%+v, %v", results, err)
	}
	if _, err := r.submit(t, "roll-back?snapshot=data@old&snapshot=logs@old"); err == nil || r.sent() != "" {
		t.Errorf("several rollbacks need no confirmation: %v", err)
	}
	many := url.Values{}
	for i := range form.MaxRows + 1 {
		many.Add("disk", fmt.Sprint(i))
	}
	if _, err := catalog.Task("delete-disk").Open(t.Context(), r.client(), many, nil); !api.IsKind(err, api.Invalid) {
		t.Errorf("%d rows: %v", len(many["disk"]), err)
	}
}

// TestEveryConfirmationHolds checks, for each form that asks for a confirmation, that a wrong one sends nothing.
func TestEveryConfirmationHolds(t *testing.T) {
	r, asked := newRecorder(), map[string]bool{}
	for _, x := range trials(t, r) {
		f := r.open(t, x.address, x.values)
		if r.changes = nil; f.Confirm != "" {
			asked[f.Task.Name] = true
			if _, err := f.Submit(); err == nil || len(r.changes) > 0 {
				t.Errorf("%s needs no confirmation", x.address)
			}
		}
	}
	for _, name := range strings.Fields("delete-disk delete-snapshot roll-back resize-disk clear-loss unmap-lun delete-target delete-trash-entry " +
		"force-clear-loss empty-trash remove-node remove-brick accept-loss force-link replace-brick yield-disks lock-snapshot") {
		if !asked[name] {
			t.Errorf("%s asks for no confirmation", name)
		}
	}
}

func TestHostsThatWouldLoseAccess(t *testing.T) {
	r := newRecorder()
	r.objects["/v1/targets/"+target+"/logins"] = []api.Login{{Initiator: "iqn.2026-11.example:a vm"}}
	for _, address := range []string{"set-acl?target=" + target, "mask-lun?lun=3&target=" + target, "share-disk?disk=data"} {
		if _, err := r.submit(t, address, "initiators", "web, iqn.b"); err != nil || r.sent() == "" {
			t.Errorf("%s with the host's group: %v", address, err)
		}
		f := r.open(t, address, url.Values{"initiators": {"iqn.b"}})
		if _, err := f.Submit(); err == nil || r.sent() != "" || !strings.Contains(strings.Join(f.About, " "), "iqn.2026-11.example:a vm") {
			t.Errorf("%s without the host: %v, %q", address, err, f.About)
		}
	}
}

func TestHintsNameFields(t *testing.T) {
	results, _ := newRecorder().submit(t, "delete-disk?disk=data", "confirm", "data")
	if got := results[0].Err.(*api.Error).Advice; got != "use \"Even if hosts use it\", or `petal x --force`" {
		t.Error(got)
	}
}

// TestPickersUsePlainWords checks what some pickers offer, and the words that stand for missing values in commands.
func TestPickersUsePlainWords(t *testing.T) {
	for address, want := range map[string]string{
		"change-host?host=web": "[Linux] [Windows] [VMware ESXi] [Proxmox VE]", "require-encryption": "[no] [yes]",
		"take-over": "Replicas: [logs] Host", "connect-host?initiators=iqn.2026-11.example:new+vm": "new vm (from ",
		"lock-snapshot?snapshot=data@old": "--for DURATION", "set-mail": "--from SENDER", "give-disks?host=web": "--add-disk DISKS",
		"label-disk?disk=data": "labels are: team=web", "delete-group": "[There are none to choose from]",
	} {
		r := newRecorder()
		r.objects["/v1/groups"], r.objects["/v1/disks/data"] = []api.Group{}, api.Disk{Labels: map[string]string{"team": "web"}}
		f := r.open(t, address, nil)
		words := slices.Concat(f.About, f.Commands())
		for _, in := range f.Inputs() {
			words = append(words, in.Label+":")
			for _, o := range in.Options {
				words = append(words, "["+o.Label+"]")
			}
		}
		if shown := strings.Join(words, " "); !strings.Contains(shown, want) {
			t.Errorf("%s lacks %q: %s", address, want, shown)
		}
	}
}

func TestJoining(t *testing.T) {
	r := newRecorder()
	r.accepts, r.objects["POST /v1/tokens"] = true, api.Token{Token: "petal-Ax"}
	for address, want := range map[string][2]string{
		"add-node":             {"petal setup --token -", "progress?after=2"},
		"replace-node?node=n1": {"petal setup --token - --replace n1", "progress?returning=n1"},
		"replace-node?node=n2": {"petal node witness --token - --replace n2", "progress?returning=n2"},
	} {
		results, err := r.submit(t, address)
		if err != nil || results[0].Facts[0].Text != want[0] || results[0].Facts[1].Text != "petal-Ax" || results[0].Follow != want[1] {
			t.Errorf("%s: %+v, %v", address, results, err)
		}
	}
	says := func() bool {
		return strings.Contains(strings.Join(r.open(t, "replace-node?node=n1", nil).About, " "), "`petal setup --token - --replace n1`")
	}
	before := says()
	if r.objects["/v1/locks"] = (api.Locks{Disks: []api.DiskLocks{{Disk: "data"}}}); before || !says() {
		t.Errorf("the form explains locks: without them %v, with them %v", before, says())
	}
}

// TestNewFieldsAppear gives an operation further fields, as a later version would.
func TestNewFieldsAppear(t *testing.T) {
	type body struct {
		api.ScrubChange
		Pause    *uint64 `json:"pause_seconds,omitempty" doc:"time between two links"`
		Buffer   uint64  `json:"buffer,omitempty" doc:"bytes"`
		Mode     string  `json:"mode,omitempty" enum:"quick,deep"`
		Password string  `json:"password,omitempty"`
	}
	op := server.Operation{Method: "PATCH", Path: "/v1/scrub", Role: api.Admin, Input: reflect.TypeFor[struct{ Body body }]()}
	r := newRecorder()
	typed := url.Values{"rate": {"1M"}, "between": {"always"}, "pause_seconds": {"1m"}, "buffer": {"1 KiB"}, "mode": {"deep"}, "password": {"p"}}
	task := form.NewCatalog([]server.Operation{op}).Task("change-scrub")
	f, _ := task.Open(t.Context(), r.client(), nil, nil)
	var got []string
	for _, in := range f.Inputs()[3:] {
		got = append(got, fmt.Sprint(in.Label, " ", in.Control, " ", in.Rare, " ", in.Help))
	}
	want := []string{"Pause line true Time between two links.", "Buffer line true Bytes.", "Mode select true ", "Password password true "}
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
	f, _ = task.Open(t.Context(), r.client(), nil, typed)
	f.Submit()
	if sent := r.sent(); sent != `PATCH /v1/scrub {"between":"always","buffer":1024,"mode":"deep","password":"p","pause_seconds":60,"rate":1048576}` {
		t.Error(sent)
	}
	if line := f.Commands()[0]; line != "petal cluster scrub set --rate 1M --between always --pause 1m --buffer 1KiB --mode deep --password-file password.txt" {
		t.Error(line)
	}
}
