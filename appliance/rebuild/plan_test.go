package rebuild

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster/phrase"
	"petal/tools/testenv"
)

// TestPlace checks what a plan does with a disk, in a cluster of one node with 100 bytes of space.
func TestPlace(t *testing.T) {
	testenv.PastLoss(t)
	const begun = "begun.restore-000000000000"
	capacity := []api.Capacity{{Scheme: "stripe", Available: 100}}
	here := &newCluster{nodes: []api.Node{{Name: "n1", Kind: "data"}},
		space:  api.Space{Capacity: capacity, Classes: []api.ClassSpace{{Class: api.DefaultClass, Capacity: capacity}}},
		byName: map[string]api.Disk{"taken": {ID: "a stranger"}},
		byID: map[string]api.Disk{"done": {Name: "renamed"}, "arrived": {Name: "arrived"}, "other": {Name: "other"},
			"used": {Name: "used", Exports: []api.Export{{}}}, "waiting": {Name: waitingName("waiting")},
			"stale": {Name: waitingName("stale"), Stale: true}, "begun": {Name: begun}, "abandoned": {Name: "abandoned.restore-111111111111"}},
		markers: map[string]api.Snapshot{"arrived": {Contents: "chosen"}, "other": {Contents: "earlier"}, "used": {Contents: "earlier"},
			waitingName("waiting"): {Contents: "chosen"}, waitingName("stale"): {Contents: "chosen"}}}
	for _, x := range []struct {
		disk      api.RestoredDisk
		used      uint64
		anyLayout bool
		state     State
		note      string
	}{
		{disk: api.RestoredDisk{Scheme: "stripe", Home: "n1"}, used: 100, state: Planned},
		{disk: api.RestoredDisk{Scheme: "stripe"}, used: 101, state: Planned, note: "may not fit"},
		{disk: api.RestoredDisk{Scheme: "stripe", Home: "n7"}, state: Planned, note: "another node becomes its home"},
		{disk: api.RestoredDisk{Scheme: "parity:2+1"}, state: Refused, note: "too few nodes"},
		{disk: api.RestoredDisk{Scheme: "stripe", Class: "ssd"}, state: Refused, note: "no bricks of class ssd"},
		{disk: api.RestoredDisk{Scheme: "parity:2+1", Class: "ssd", SealedClass: "hdd"}, anyLayout: true, state: Planned, note: "gets the default"},
		{disk: api.RestoredDisk{Name: "taken"}, state: Refused, note: "another disk of this name"},
		{disk: api.RestoredDisk{Name: "taken", ID: "done"}, state: Untouched, note: "it is named renamed in this cluster, where taken is another disk"},
		{disk: api.RestoredDisk{Name: "arrived", ID: "arrived"}, state: Planned},
		{disk: api.RestoredDisk{Name: "other", ID: "other"}, state: Refused, note: "from another backup"},
		{disk: api.RestoredDisk{Name: "used", ID: "used"}, state: Refused, note: "hosts may have written to it; keep it"},
		{disk: api.RestoredDisk{Name: "waiting", ID: "waiting"}, state: Planned},
		{disk: api.RestoredDisk{Name: "stale", ID: "stale"}, state: Planned},
		{disk: api.RestoredDisk{Name: "begun", ID: "begun"}, state: Planned},
		{disk: api.RestoredDisk{Name: "abandoned", ID: "abandoned"}, state: Refused, note: "abandoned.restore-111111111111"},
	} {
		p := &Plan{config: Config{AnyLayout: x.anyLayout, Temporary: func(string, backup.Backup) string { return begun }}, here: here}
		m := &member{DiskReport: &DiskReport{Name: x.disk.Name, State: Planned}, saved: &Disk{Used: x.used}, as: x.disk, bytes: 1,
			backup: backup.Backup{Contents: "chosen", Size: 1000}}
		peer := &member{DiskReport: &DiskReport{State: Planned}, saved: &Disk{}, as: api.RestoredDisk{Scheme: "stripe"}}
		g := &group{members: []*member{m, peer}}
		p.add(g)
		p.checkSpace()
		notes := strings.Join(m.Notes, "\n")
		if m.State != x.state || !strings.Contains(notes, x.note) || x.note == "" && notes != "" {
			t.Errorf("%+v is %s: %s", x, m.State, notes)
		}
		if held := p.checkWhole(g) != nil; held != (x.state == Refused) || held != (len(peer.Notes) > 0) {
			t.Errorf("%+v: its companion is held back: %t, %q", x, held, peer.Notes)
		}
		if x.disk.Name == "stale" && m.bytes == 0 {
			t.Error("a disk that has lost data while it waited is not restored again")
		}
		if x.anyLayout && m.as.Scheme+m.as.Class+m.as.SealedClass != "" {
			t.Errorf("%+v gets the layout %+v", x, m.as)
		}
	}
}

func wantText(t *testing.T, got any, want string) {
	t.Helper()
	if text := fmt.Sprint(got); want == "" && text != "<nil>" && text != "[]" || !strings.Contains(text, want) {
		t.Errorf("got %s, want %q", text, want)
	}
}

// TestLastUpload gives times in hours ago. An upload must be confirmed if it is recent or later than the first run, and a later one again.
func TestLastUpload(t *testing.T) {
	now := time.Now()
	ago := func(hours int) time.Time { return now.Add(-time.Duration(hours) * time.Hour) }
	for _, x := range []struct {
		upload, began, off int // 0 for none
		saved              int // the upload by the old cluster's clock
		behind             int // by how much the store's clock is behind this machine's
		want               string
	}{
		{upload: 5},
		{upload: 5, began: 4},
		{upload: 1, want: "less than"},
		{upload: 1, off: 1},
		{upload: 5, began: 6, want: "after this restore began"},
		{upload: 5, began: 6, off: 7, want: "after the time of --off-since"},
		{upload: 5, began: 6, off: 4},
		{upload: 9001, behind: 9000, want: "less than"},
		{upload: 9005, behind: 9000},
		{upload: 9001, behind: 9000, off: 3, want: "after the time of --off-since"},
		{upload: 9001, saved: 1, want: "another clock"}, // the store's clock has been corrected since
		{upload: -8995, behind: -9000, want: "another clock"},
		{upload: -8995, behind: -9000, off: 4},
		{upload: -8995, behind: -9000, off: 6, want: "after the time of --off-since"},
		{upload: -9000, off: 1},
	} {
		p := &Plan{Report: Report{LastUpload: ago(x.upload)}, here: new(newCluster)}
		if x.off > 0 {
			p.config.OffSince = ago(x.off)
		}
		if x.saved > 0 {
			p.Saved = ago(x.saved)
		}
		if x.began > 0 {
			wantText(t, p.checkSuccessors([]backup.Succession{{Stored: ago(x.began)}}), "")
		}
		wantText(t, p.checkLastUpload(now, -time.Duration(x.behind)*time.Hour), x.want)
	}
}

// TestLimitInCopiedStore checks that a time selects no backup of a copied store, and that the reference which the refusal offers does.
func TestLimitInCopiedStore(t *testing.T) {
	testenv.PastLoss(t)
	now := time.Now()
	var all []backup.Backup
	for i := range 3 {
		made := now.AddDate(0, 0, i-5)
		all = append(all, backup.Backup{ID: fmt.Sprintf("%012d", i), Disk: "former", Created: made, Written: made, Stored: now})
	}
	_, err := Limit{Time: now.AddDate(0, 0, -4)}.apply("db", all)
	wantText(t, phrase.HintOf(err), "DISK@ID: db@000000000001 ")
	if list, err := (Limit{ID: "000000000001"}).apply("db", all); err != nil || len(list) != 2 {
		t.Errorf("%d backups are left: %v", len(list), err)
	}
	_, err = Limit{ID: "000000000007"}.apply("db", all)
	wantText(t, err, "has no backup")
	all[1].Broken = true
	_, err = Limit{ID: "000000000001"}.apply("db", all)
	wantText(t, err, "cannot be restored")
}

// TestWarnings checks the warnings about stale settings, a target that does not return, and the cluster of a drill.
func TestWarnings(t *testing.T) {
	saved := time.Now()
	p := &Plan{Report: Report{Saved: saved, Disks: []*DiskReport{{Name: "a", Taken: saved.Add(time.Hour)}, {Name: "b", State: NoBackup}}},
		here: new(newCluster), settings: &Settings{Targets: []api.SavedTarget{
			{Name: "both", LUNs: []api.LUN{{Disk: "a"}, {Disk: "b"}}}, {Name: "lost", LUNs: []api.LUN{{Disk: "b"}}}}}}
	p.checkAge()
	p.checkSpare()
	wantText(t, p.Warnings, "")

	p.Disks[0].Taken = saved.Add(3 * time.Hour)
	p.here.policies, p.here.byID = []api.Policy{{}}, map[string]api.Disk{"id": {Name: waitingName("left")}}
	p.checkAge()
	p.checkSpare()
	for _, want := range []string{"older than the backup of disk a", "has a policy", waitingName("left")} {
		wantText(t, p.Warnings, want)
	}
	p.listByHand()
	wantText(t, p.ByHand, "[target lost with")
}

func FuzzSettings(f *testing.F) {
	const id = "01234567-89ab-cdef-0123-456789abcdef"
	good, _ := json.Marshal(Settings{Format: Format, ClusterID: id, Nodes: []Node{{Portals: []string{"\x1b[2J"}}}, ByHand: []string{"a\nb"},
		Disks: []Disk{{RestoredDisk: api.RestoredDisk{Name: "a", ID: id}}}, Targets: []api.SavedTarget{{LUNs: []api.LUN{{Disk: "a"}}}}})
	if _, err := ParseSettings(good); err != nil {
		f.Fatal(err)
	}
	if _, err := ParseSettings([]byte(`{"format": 2, "disks": 1}`)); err == nil || !strings.Contains(err.Error(), "newer version") {
		f.Fatalf("settings of a later format: %v", err)
	}
	f.Add(good)
	f.Fuzz(func(t *testing.T, text []byte) {
		s, err := ParseSettings(text)
		if err != nil {
			return
		}
		p := &Plan{settings: s, here: new(newCluster), exports: s.exports()}
		p.listByHand()
		p.compareClusters()
		for _, text := range append(p.ByHand, p.Warnings...) {
			if api.OneLine(text) != text {
				t.Errorf("the report has the text %q", text)
			}
		}
	})
}
