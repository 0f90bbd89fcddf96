package integration

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup/s3test"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// restoreOf returns the restore of the named disk as a node reports it, or the zero value.
func (d *demo) restoreOf(node int, name string) api.BackupRestore {
	list, _ := d.clientOf(node).Restores().List(d.t.Context())
	if at := slices.IndexFunc(list, func(r api.BackupRestore) bool { return r.Name == name }); at >= 0 {
		return list[at]
	}
	return api.BackupRestore{}
}

func (d *demo) awaitRestore(node int, name, what string, ok func(api.BackupRestore) bool) (r api.BackupRestore) {
	d.t.Helper()
	eventually(d.t, healLimit, what, func() bool { r = d.restoreOf(node, name); return ok(r) })
	return r
}

func inState(state string) func(api.BackupRestore) bool {
	return func(r api.BackupRestore) bool { return r.State == state }
}

// diskOfHost logs in to a disk with the name and the CHAP account of the host db, after checking that the name alone is not enough.
func (d *demo) diskOfHost(node int, name string) *initiator.Disk {
	d.t.Helper()
	ctx, hosts := d.t.Context(), d.clientOf(node).Hosts()
	host, err := hosts.Show(ctx, "db")
	if err != nil || len(host.Disks) != 1 || host.Disks[0].Disk != name {
		d.t.Fatalf("the host is %+v, %v", host, err)
	}
	url := initiator.URL{Host: d.portal(node), Target: host.Disks[0].Target, LUN: uint64(host.Disks[0].LUN)}
	script, err := hosts.Script(ctx, "db")
	if err != nil {
		d.t.Fatal(err)
	}
	var session *initiator.Session
	eventually(d.t, healLimit, "the host logs in", func() bool {
		session, err = initiator.Dial(ctx, url, initiator.Options{Name: restoredHost, User: "db", Secret: script.Secrets[url.Target], Reconnect: healLimit})
		return err == nil
	})
	d.t.Cleanup(session.Close)
	disk, err := initiator.OpenDisk(ctx, session)
	if err != nil {
		d.t.Fatal(err)
	}
	if s, err := initiator.Dial(ctx, url, initiator.Options{Name: restoredHost}); err == nil {
		s.Close()
		d.t.Error("the disk needs no CHAP")
	}
	return disk
}

const restoredHost = "iqn.2026-11.example:db"

// secretsOf returns the private key of a vault as text, in lower case, and as bytes.
func secretsOf(v *vault) (text string, forms [][]byte) {
	file, err := os.ReadFile(v.identity)
	if err != nil {
		v.t.Fatal(err)
	}
	text = strings.TrimSpace(string(file))
	digits := strings.TrimPrefix(text, "AGE-SECRET-KEY-1")
	var raw []byte
	bits, value := 0, 0
	for _, digit := range digits { // Bech32
		if bits, value = bits+5, value<<5&0xffff|strings.IndexRune("QPZRY9X8GF2TVDW0S3JN54KHCE6MUA7L", digit); bits >= 8 {
			bits -= 8
			raw = append(raw, byte(value>>bits))
		}
	}
	return text, [][]byte{[]byte(digits[:24]), []byte(strings.ToLower(digits[:24])), raw[:16]}
}

// wantNoKey searches all files of all nodes, their support bundles and some outputs for the private key of a vault. To show
// that the search works, it must find the public key.
func (d *demo) wantNoKey(v *vault, nodes int, outputs ...string) {
	d.t.Helper()
	_, forms := secretsOf(v)
	public := 0
	search := func(where string, r io.Reader) {
		buffer, kept := make([]byte, 1<<20), 0
		for {
			n, err := io.ReadFull(r, buffer[kept:])
			data := buffer[:kept+n]
			if slices.ContainsFunc(forms, func(form []byte) bool { return bytes.Contains(data, form) }) {
				d.t.Errorf("%s contains the private key", where)
			}
			if public += bytes.Count(data, []byte(v.recipient)); err != nil {
				return
			}
			kept = copy(buffer, data[len(data)-64:])
		}
	}
	for node := 1; node <= nodes; node++ {
		bundle := filepath.Join(d.t.TempDir(), "bundle.tar.gz")
		d.well("debug", "bundle", bundle, "--admin", filepath.Join(d.dir, fmt.Sprint("n", node), "admin.sock"))
		packed, _ := os.ReadFile(bundle)
		unpacked, err := gzip.NewReader(bytes.NewReader(packed))
		if err != nil {
			d.t.Fatal(err)
		}
		search(bundle, unpacked)
	}
	for _, command := range []string{"audit", "events", "job list", "backup restores"} {
		outputs = append(outputs, d.well(append(strings.Fields(command), "--json")...))
	}
	search("an output", strings.NewReader(strings.Join(outputs, "\n")))
	public = 0
	filepath.WalkDir(d.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil
		}
		if f, err := os.Open(path); err == nil {
			defer f.Close()
			const seekData, seekHole = 3, 4 // bricks have large sparse files
			for from, err := f.Seek(0, seekData); err == nil; from, err = f.Seek(from, seekData) {
				to, _ := f.Seek(from, seekHole)
				search(path, io.NewSectionReader(f, from, to-from))
				from = max(to, from+1)
			}
		}
		return nil
	})
	if public < nodes {
		d.t.Errorf("the files contain the public key only %d times", public)
	}
}

// TestRestoreJob holds a restore at an increment while its node dies, the store is away, and all nodes restart.
func TestRestoreJob(t *testing.T) {
	testenv.Long(t)
	size := testenv.Scale(4<<20, 96<<20)
	d, server := startDemo(t, t.TempDir(), "--nodes", "3", "--size", fmt.Sprint(size, "B"), "--unsupervised"), s3test.Start(t)
	v, ctx := newVault(t, server), t.Context()
	key, _ := secretsOf(v)
	d.awaitVoters(3)
	p, rng := fillPatterned(t, d.disk(1), size), rand.New(rand.NewPCG(1, 2))
	d.well(append(v.add("far"), "--lend-key", "--verify=false")...)
	d.well("backup", "set", "demo", "--to", "far", "--every", "366d")
	d.awaitPlan(1, "far", "the first backup", backedUp)
	for version := range uint8(2) {
		p.change(rng, version+2, size/8)
		d.backUp("demo")
	}
	d.well("host", "add", "db", "--system", "linux", "--initiator", restoredHost)
	outputs := d.refuseRestores(key)

	var held, full atomic.Int64 // requests for the objects of the first increment, and of the full backup
	var away, open atomic.Bool
	server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if object := strings.HasSuffix(r.URL.Path, ".age"); object && strings.Contains(r.URL.Path, "/0000000001-") {
			full.Add(1)
		} else if object && strings.Contains(r.URL.Path, "/0000000002-") {
			for held.Add(1); !open.Load() && !away.Load() && r.Context().Err() == nil; time.Sleep(20 * time.Millisecond) {
			}
		}
		if away.Load() {
			s3test.Refuse(w, http.StatusServiceUnavailable, "ServiceUnavailable")
			return
		}
		next.ServeHTTP(w, r)
	})
	awaitHeld := func(what string) {
		t.Helper()
		before := held.Load()
		eventually(t, healLimit, what, func() bool { return held.Load() > before })
	}

	// A cancelled restore leaves nothing.
	outputs = append(outputs, d.well("backup", "restore", "far", "demo", "unwanted", "--identity", v.identity, "--lend-key", "--no-wait"))
	eventually(t, healLimit, "the restore reaches the increment", func() bool { return held.Load() > 0 })
	d.well("backup", "cancel", "unwanted")
	d.awaitRestore(1, "unwanted", "the restore is gone", inState(""))
	if list := d.well("disk", "list"); strings.Contains(list, "unwanted") {
		t.Errorf("the disks are\n%s", list)
	}

	held.Store(0)
	const id = "5e1f0000-1111-4222-8333-444455556666"
	_, err := d.client().Restores().Start(ctx, api.NewRestore{Store: "far", Backup: "demo", SecretKey: key, Host: "db", RestoredDisk: api.RestoredDisk{
		Name: "new", ID: id, Scheme: "mirror3", Labels: map[string]string{"app": "db"}, Limits: &api.Limits{IOPS: 1e6}, WriteBack: true}})
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, healLimit, "the restore reaches the increment", func() bool { return held.Load() > 0 })
	r := d.awaitRestore(1, "new", "the restore shows progress", func(r api.BackupRestore) bool { return r.State == api.RestoreRunning && r.Percent > 0 })
	if list := d.well("job", "list"); !strings.Contains(list, "the restore of disk new") {
		t.Errorf("the jobs are\n%s", list)
	}
	victim, killed := int(r.Node[1]-'0'), time.Now()
	d.play("kill", victim)
	awaitHeld("another node continues")
	if took := time.Since(killed); took > within(30*time.Second) {
		t.Errorf("the restore has resumed after %v", took)
	} else {
		t.Logf("the restore has resumed after %v", took)
	}
	d.play("start", victim)
	d.awaitHealthy()

	away.Store(true)
	d.awaitRestore(1, "new", "the restore reports the store", func(r api.BackupRestore) bool { return r.Error != "" })
	before := held.Load()
	away.Store(false)
	eventually(t, healLimit, "the restore asks the store again", func() bool { return held.Load() > before })

	d.play("kill", 1, 2, 3)
	d.play("start", 1, 2, 3)
	d.awaitRestore(1, "new", "the restore asks for the key", inState(api.RestoreNeedsKey))
	conditions := d.status().Conditions
	at := slices.IndexFunc(conditions, func(c api.Condition) bool { return c.Code == "restore-stalled" })
	if at < 0 {
		t.Fatalf("the conditions are %+v", conditions)
	}
	open.Store(true)
	full.Store(0)
	d.awaitHealthy()
	o := d.petal(strings.Fields(strings.Replace(conditions[at].Fixes[0].Suggested, "FILE", v.identity, 1))[1:]...)
	if o.status != 0 || full.Load() > 4 { // the node notices from the first object that it has the full backup
		t.Fatalf("status %d, after %d requests for the full backup\n%s", o.status, full.Load(), o.stderr)
	}
	disk, err := d.client().Disk(ctx, "new")
	if err != nil || disk.ID != id || disk.Scheme != "mirror3" || disk.Labels["app"] != "db" || disk.Limits == nil || !disk.WriteBack {
		t.Errorf("the disk is %+v, %v", disk, err)
	}
	p.compare(d.diskOfHost(victim, "new"))
	if list := d.well("disk", "list"); strings.Contains(list, ".restore-") {
		t.Errorf("the disks are\n%s", list)
	}
	eventually(t, healLimit, "all nodes have forgotten the key, and so no longer run the job", func() bool {
		list, err := d.client().Jobs(ctx)
		return err == nil && len(list.Silent) == 0 && !slices.ContainsFunc(list.Jobs, func(j api.Job) bool { return j.Name == "restore" })
	})
	d.wantNoKey(v, 3, append(outputs, o.stdout, o.stderr)...)
}

// refuseRestores sends requests that must be refused, and returns the refusals. Some have the key in the wrong field.
func (d *demo) refuseRestores(key string) (outputs []string) {
	t := d.t.(*testing.T)
	original, err := d.client().Disk(t.Context(), "demo")
	if err != nil {
		t.Fatal(err)
	}
	holder := func(name string, args ...string) tokenHolder {
		return tokenHolder{t, d.dashboard(1), d.well(append([]string{"access", "create", name}, args...)...)}
	}
	wide, narrow, viewer := holder("wide", "--role", "operator"), holder("narrow", "--role", "operator", "--prefix", "de"), holder("viewer", "--role", "viewer")
	refused := func(h tokenHolder, kind api.Kind, request string, upload []byte) {
		t.Helper()
		response, refusal := h.send(request, upload)
		if outputs = append(outputs, string(response)); refusal == nil || refusal.Kind != kind {
			t.Errorf("%s: the refusal is %#v, want the kind %s", request, refusal, kind)
		}
	}
	start := func(field string, value any) string {
		request := map[string]any{"name": "demo2", "store": "far", "backup": "demo", "secret_key": key}
		request[field] = value
		text, _ := json.Marshal(request)
		return "POST /v1/restores " + string(text)
	}
	for _, request := range []string{start("salvage", true), "DELETE /v1/restores/demo2", "GET /v1/backup-stores/far/files?prefix=manifests/",
		"GET /v1/backup-stores/far/file?key=x"} {
		refused(narrow, api.Forbidden, request, nil)
		refused(viewer, api.Forbidden, request, nil)
	}
	refused(narrow, api.Forbidden, "GET /v1/backup-stores/far/backups", nil)
	refused(narrow, api.Forbidden, "GET /v1/restores", nil)
	stream := []byte(d.well("snapshot", "send", "demo@"+d.awaitPlan(1, "far", "a backup", backedUp).Snapshot))
	refused(narrow, api.Forbidden, "POST /v1/disks/demo2/contents?id=5e1f0000-1111-4222-8333-444455556666", stream)
	refused(wide, api.Exists, "POST /v1/disks/demo2/contents?id="+original.ID, stream)
	refused(wide, api.Exists, start("id", original.ID), nil)
	refused(wide, api.Invalid, start("limits", api.Limits{IOPS: 1}), nil)
	refused(wide, api.Invalid, start("secret_key", key[:len(key)-1]), nil)
	refused(wide, api.Invalid, start("labels", map[string]string{"key": key}), nil)
	refused(wide, api.NotFound, "DELETE /v1/restores/"+key, nil)
	for field, kind := range map[string]api.Kind{"name": api.Invalid, "store": api.Invalid, "backup": api.NotFound, "host": api.NotFound,
		"origin": api.Invalid, "id": api.Invalid, "scheme": api.Invalid} {
		refused(wide, kind, start(field, key), nil)
	}
	return outputs
}

// TestDashboardRestore restores a deleted disk to an earlier time and gives it to a host, using only the keyboard.
func TestDashboardRestore(t *testing.T) {
	testenv.Long(t)
	d, v := startDemo(t, t.TempDir(), "--size", "1MiB"), newVault(t, nil)
	d.token("first") // a standalone node gets its certificate with its first token
	b, disk := d.browse(watched), d.disk(1)
	d.well(append(v.add("nas"), "--lend-key")...)
	d.well("host", "add", "db", "--system", "linux", "--initiator", restoredHost)
	retryTimeouts(t, func() error { return disk.Write(t.Context(), 0, blockOf("good")) })
	d.well("backup", "set", "demo", "--to", "nas", "--every", "366d")
	good := d.awaitPlan(1, "nas", "the first backup", backedUp)
	retryTimeouts(t, func() error { return disk.Write(t.Context(), 0, blockOf("encrypted")) })
	d.backUp("demo")
	disk.Session.Logout(t.Context())
	d.well("disk", "delete", "demo", "--snapshots", "--force")
	list, err := d.client().Restores().Backups(t.Context(), "nas", api.BackupSearch{Disk: "demo"})
	if err != nil || len(list) != 2 || list[0].Snapshot != good.Snapshot {
		t.Fatalf("%+v, %v", list, err)
	}

	var pages []string
	keep := func() {
		var page string
		b.eval("return location.href + document.documentElement.outerHTML", &page)
		pages = append(pages, page)
	}
	key, _ := secretsOf(v)
	b.choose("Backups")
	b.choose("Restore a disk nas")
	b.says("main", "deleted")
	b.shoot("restore-disks")
	b.choose("Choose a time demo")
	b.shoot("restore-times")
	b.choose("Restore " + list[0].ID[:12])
	b.send("", "Restore", "does not contain a valid private key", "Host", "db", "Private key", key[:len(key)-1])
	keep()
	b.hasNoComplaintsBut("status of 422")
	b.fill("Private key", key)
	b.says("#command", "--host db --identity identity.txt")
	keep()
	b.send("", "Restore", "Disk demo is being restored")
	b.says("#restores", "done")
	b.shoot("restore-done")
	keep()
	b.hasNoComplaints("the restore")

	got := make([]byte, 4096)
	if err := d.diskOfHost(1, "demo").Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, blockOf("good")) {
		t.Errorf("the host reads %.16q, %v", got, err)
	}
	d.wantNoKey(v, 1, pages...)
}

func (b *browser) hasNoComplaintsBut(expected string) {
	b.t.Helper()
	if list := slices.DeleteFunc(b.complaints(), func(text string) bool { return strings.Contains(text, expected) }); len(list) > 0 {
		b.t.Errorf("%q", list)
	}
}

// BenchmarkRestoreJob compares the job with a restore by the command, in alternating runs. It needs about four times
// PETAL_BACKUP_SIZE as free space.
func BenchmarkRestoreJob(b *testing.B) {
	useShippedCollector(b)
	size := backupSize(b, "1GiB")
	d, v := startDemo(b, b.TempDir(), "--size", fmt.Sprint(size, "B"), "--set", `cache.size="64MiB"`), newVault(b, nil)
	fillPatterned(b, d.disk(1), size)
	d.well(append(v.add("near"), "--lend-key", "--verify=false")...)
	d.well("backup", "set", "demo", "--to", "near", "--every", "366d")
	d.awaitFirstBackup("near")
	byName := []string{"backup", "restore", "near", "demo", "restored", "--identity", v.identity}
	ways := []struct {
		name string
		args []string
		took []time.Duration
	}{{name: "command", args: v.restore("demo", "restored")}, {name: "job", args: append(byName, "--lend-key")}, {name: "relayed", args: byName}}
	used := func() uint64 { return d.status().Bricks[0].Used }
	before := used()
	for range 3 {
		for i, way := range ways {
			syscall.Sync()
			took, _ := d.timeCommand(way.args...)
			ways[i].took = append(way.took, took)
			d.well("disk", "delete", "restored", "--snapshots", "--permanently")
			eventually(b, healLimit, "the space is free again", func() bool { return used() < before+uint64(size)/8 })
		}
	}
	for _, way := range ways {
		slices.Sort(way.took)
		b.ReportMetric(float64(size>>20)/way.took[1].Seconds(), way.name+"-MiB/s")
		b.ReportMetric(100*ways[0].took[1].Seconds()/way.took[1].Seconds(), way.name+"-%")
	}
}
