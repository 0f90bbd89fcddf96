package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/backup/s3test"
	"petal/appliance/rebuild"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// fire is what is left of a cluster: a bucket and the key.
type fire struct {
	t      *testing.T
	server *s3test.Server
	vault  *vault
	store  *backup.Store
	origin string
}

// newFire removes the demo's own disk from a cluster, and adds the store "far".
func newFire(t *testing.T, old *demo) *fire {
	f := &fire{t: t, server: s3test.Start(t)}
	f.vault = newVault(t, f.server)
	old.dropDemoDisk()
	old.well(f.vault.add("far")...)
	f.origin = good(old.client().BackupStores(t.Context()))(t)[0].Origin
	f.store = good(backup.Open(backup.Config{URL: f.vault.store[0], Endpoint: f.server.Endpoint,
		Credentials: backup.Credentials{AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey}}))(t)
	t.Cleanup(f.store.Close)
	return f
}

// good returns a function that returns x, or ends its test if there is an error.
func good[T any](x T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return x
	}
}

func (d *demo) dropDemoDisk() {
	eventually(d.t, healLimit, "the demo has logged out", func() bool { return d.petal("target", "delete", "iqn.2026-11.petal:demo").status == 0 })
	d.well("disk", "delete", "demo")
}

// awaitSaved waits until the saved settings have a disk, or no longer have it.
func (f *fire) awaitSaved(disk string, has bool) {
	f.t.Helper()
	keys := good(backup.ParseKeys(good(os.ReadFile(f.vault.identity))(f.t)))(f.t)
	eventually(f.t, healLimit, "the settings are saved", func() bool {
		saved, err := f.store.LastSettings(f.t.Context(), f.origin, time.Time{})
		if err != nil {
			return false
		}
		s := good(rebuild.ParseSettings(good(saved.Open(keys))(f.t)))(f.t)
		return slices.ContainsFunc(s.Disks, func(d rebuild.Disk) bool { return d.Name == disk }) == has
	})
}

func (f *fire) command(args ...string) []string {
	return slices.Concat([]string{"cluster", "restore"}, f.vault.store, []string{"--identity", f.vault.identity}, args)
}

// restore runs the command in a cluster, and checks its exit status and the states of the disks, as in "a=restored b=failed". It
// returns all output.
func (f *fire) restore(d *demo, status int, states string, args ...string) string {
	f.t.Helper()
	o := d.petal(f.command(append(args, "--json")...)...)
	f.checkReport(o, status, states)
	return o.stdout + o.stderr
}

func (f *fire) checkReport(o outcome, status int, states string) {
	f.t.Helper()
	var report rebuild.Report
	json.Unmarshal([]byte(o.stdout), &report) // no report has no states
	var got []string
	for _, d := range report.Disks {
		got = append(got, d.Name+"="+string(d.State))
	}
	if o.status != status || strings.Join(got, " ") != states || strings.Contains(o.stdout+o.stderr, fireSecret) {
		f.t.Fatalf("status %d with %v; want %d with %s, and no secret\n%s%s", o.status, got, status, states, o.stdout, o.stderr)
	}
}

// restoreDuring starts the command, and calls a function while the command waits for the data of a backup.
func (f *fire) restoreDuring(d *demo, meanwhile func(*os.Process), args ...string) outcome {
	f.t.Helper()
	waiting, resume := make(chan struct{}), make(chan struct{})
	arrived, release := sync.OnceFunc(func() { close(waiting) }), sync.OnceFunc(func() { close(resume) })
	defer release()
	f.server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, ".age") && strings.Contains(r.URL.Path, f.origin) {
			arrived()
			<-resume
		}
		next.ServeHTTP(w, r)
	})
	var stdout, stderr syncBuffer
	cmd := command(f.t, binary, f.command(append(args, "--json", "--admin", filepath.Join(d.dir, "n1", "admin.sock"))...)...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	good(0, cmd.Start())(f.t)
	defer time.AfterFunc(runLimit, func() { cmd.Process.Kill() }).Stop()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case <-waiting:
		meanwhile(cmd.Process)
		release()
		<-ended
	case <-ended:
	}
	return outcome{stdout.String(), stderr.String(), cmd.ProcessState.ExitCode()}
}

// files lists the versions below some directories of the store.
func (f *fire) files(prefixes ...string) (all []string) {
	for _, prefix := range prefixes {
		for _, v := range f.server.Versions(f.t, "site/"+prefix) {
			all = append(all, v.Key+" "+v.VersionID)
		}
	}
	return all
}

func wantWords(t testing.TB, text string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(text, w) {
			t.Errorf("%q is missing in:\n%s", w, text)
		}
	}
}

func (d *demo) awaitCondition(code string, raised bool) {
	d.t.Helper()
	eventually(d.t, healLimit, fmt.Sprintf("%s is raised: %t", code, raised), func() bool {
		return slices.ContainsFunc(d.status().Conditions, func(c api.Condition) bool { return c.Code == code }) == raised
	})
}

// describeAll returns what the API shows of a cluster's settings, apart from a disk that has no backup.
func describeAll(d *demo) map[string]any {
	t, ctx, c := d.t, d.t.Context(), d.client()
	all := map[string]any{"targets": good(c.Targets(ctx))(t), "groups": good(c.Groups(ctx))(t), "discovery": good(c.DiscoveryCHAP(ctx))(t),
		"trash": good(c.Trash(ctx))(t).Keep, "lock limit": good(c.Locks(ctx))(t).Limit}
	for i := range all["targets"].([]api.Target) {
		all["targets"].([]api.Target)[i].Sessions = 0
	}
	for _, x := range good(c.Disks(ctx))(t) {
		all["disk "+x.Name] = []any{x.WWID, x.Size, x.BlockSize, x.WriteBack, x.ReadOnly, x.Scheme, x.Class, x.Home, x.Limits, x.Labels,
			x.OffloadByMap, x.Exports, x.StoredAccess}
	}
	delete(all, "disk scratch")
	for _, x := range good(c.Hosts().List(ctx))(t) {
		all["host "+x.Name] = []any{x.System, x.Initiators, x.Disks}
	}
	for _, x := range good(c.Schedules(ctx))(t) {
		all["schedule "+x.Name] = []any{slices.Sorted(slices.Values(x.Disks)), x.Every, x.At, x.Zone, x.Keep, x.Lock}
	}
	for _, x := range good(c.BackupPlans(ctx))(t) {
		all[fmt.Sprint("plan ", slices.Sorted(slices.Values(x.Disks)))] = []any{x.Store, x.Every, x.At, x.Zone, x.Keep, x.Lock, x.Policy}
	}
	for _, x := range good(c.Policies(ctx))(t) {
		all["policy "+x.Name] = []any{x.NewPolicy, x.Disks, x.Unmatched}
	}
	for _, x := range good(c.BackupStores(ctx))(t) {
		all["store "+x.Name] = []any{x.URL, x.Recipients, x.Limit, x.Verify, x.LendKey, x.SaveSettings}
	}
	for _, x := range good(c.Locks(ctx))(t).Disks {
		if x.Auto != nil {
			all["automatic lock "+x.Disk] = x.Auto.For
		}
	}
	return all
}

func wantSameSettings(d *demo, want map[string]any) {
	d.t.Helper()
	if got := describeAll(d); !reflect.DeepEqual(got, want) {
		d.t.Errorf("the restored settings are\n%s, want\n%s", good(json.Marshal(got))(d.t), good(json.Marshal(want))(d.t))
	}
}

const (
	fireTarget = "iqn.2026-11.example:shop"
	fireSecret = "secret-of-the-shop"
)

// atShop logs in as the host "web", and calls use for a LUN.
func atShop(d *demo, lun uint64, use func(*initiator.Disk) error) {
	d.t.Helper()
	ctx := d.t.Context()
	s := good(initiator.Dial(ctx, initiator.URL{Host: d.portal(1), Target: fireTarget, LUN: lun},
		initiator.Options{Name: hostName("web"), User: "shop", Secret: fireSecret, MutualUser: "petal", MutualSecret: "secret-of-the-target"}))(d.t)
	defer s.Logout(ctx)
	disk := good(initiator.OpenDisk(ctx, s))(d.t)
	retryTimeouts(d.t, func() error { return use(disk) })
}

func writeAtShop(d *demo, lun uint64, text string) {
	d.t.Helper()
	atShop(d, lun, func(disk *initiator.Disk) error { return disk.Write(d.t.Context(), 0, blockOf(text)) })
}

func wantAtShop(d *demo, lun uint64, text string) {
	d.t.Helper()
	block := make([]byte, 4096)
	if atShop(d, lun, func(disk *initiator.Disk) error { return disk.Read(d.t.Context(), 0, block) }); !bytes.Equal(block, blockOf(text)) {
		d.t.Errorf("LUN %d has %q, want %q", lun, bytes.TrimRight(block, "\x00"), text)
	}
}

// furnish gives a cluster one of each kind of setting. The disks db and log are backed up together, although a policy selects db;
// vm is backed up by a policy that it no longer matches, and scratch not at all.
func furnish(d *demo) {
	t, ctx, c := d.t, d.t.Context(), d.client()
	good(c.SetTrash(ctx, api.TrashChange{Keep: 2 * 86400}))(t)
	good(0, c.SetLockLimit(ctx, api.Lock{For: 40 * 86400}))(t)
	good(c.CreateAccess(ctx, api.NewAccess{Name: "kubernetes", Role: api.Operator}))(t)
	good(c.ChangeBackupStore(ctx, "far", api.BackupStoreChange{Limit: new(uint64(1 << 30)), Verify: new(false)}))(t)
	good(c.Hosts().Add(ctx, api.NewHost{Name: "web", System: "linux", Initiators: []string{hostName("web")}}))(t)
	good(c.CreateTarget(ctx, fireTarget))(t)
	good(c.CreateDisk(ctx, api.NewDisk{Name: "db", Size: 1 << 20, BlockSize: 4096, Target: fireTarget, LUN: new(uint16(3)),
		Labels: map[string]string{"app": "shop"}, Open: true}))(t)
	good(c.CreateDisk(ctx, api.NewDisk{Name: "log", Size: 1 << 20, WriteBack: true, Target: fireTarget, LUN: new(uint16(5)), Open: true}))(t)
	good(c.CreateDisk(ctx, api.NewDisk{Name: "pve-1", Size: 1 << 20, Initiators: []string{"web"}}))(t)
	good(c.ChangeDisk(ctx, "db", api.DiskChange{Limits: &api.LimitsChange{IOPS: new(uint64(5000))}, OffloadByMap: new(true)}))(t)
	good(c.MaskLUN(ctx, fireTarget, 5, []string{"web"}))(t)
	good(c.LimitTarget(ctx, fireTarget, api.TargetLimits{Subnets: &[]string{"127.0.0.0/8"}, Nodes: &[]string{"n1"}}))(t)
	good(c.SetCHAPUser(ctx, fireTarget, "web", api.CHAPAccount{User: "shop", Secret: fireSecret, MutualUser: "petal", MutualSecret: "secret-of-the-target"}))(t)
	good(0, c.SetDiscoveryCHAP(ctx, api.CHAPAccount{User: "finder", Secret: "secret-of-discovery"}))(t)
	good(c.SetSchedule(ctx, api.Schedule{Name: "yearly", Disks: []string{"db", "pve-1"}, Every: 366 * 86400, At: "02:00", Keep: api.Keep{Last: 2}}))(t)
	good(c.SetAutoLock(ctx, "pve-1", api.Lock{For: 86400}))(t)
	good(c.SetPolicy(ctx, api.NewPolicy{Name: "vms", Match: []string{"pve-*"}, Store: "far", BackupEvery: 366 * 86400}))(t)
	good(c.ChangeDisk(ctx, "pve-1", api.DiskChange{Name: new("vm"), ReadOnly: new(true)}))(t)
	writeAtShop(d, 3, "the first rows")
	d.well("backup", "set", "db,log", "--to", "far", "--every", "30d", "--keep", "30d", "--lock")
	good(c.SetPolicy(ctx, api.NewPolicy{Name: "shop", Labels: []string{"app=shop"}, Store: "far", BackupEvery: 366 * 86400, BackupKeep: 400 * 86400}))(t)
	d.awaitAllBackedUp(2)
	writeAtShop(d, 3, "rows")
	writeAtShop(d, 5, "entries")
	d.backUp("db")
	good(c.ChangeDisk(ctx, "log", api.DiskChange{Size: new(uint64(2 << 20))}))(t)
	good(c.CreateDisk(ctx, api.NewDisk{Name: "scratch", Size: 1 << 20, NoExport: true}))(t)
}

func (d *demo) awaitAllBackedUp(plans int) {
	d.t.Helper()
	eventually(d.t, healLimit, "all plans have a backup", func() bool {
		list, _ := d.client().BackupPlans(d.t.Context())
		return len(slices.DeleteFunc(list, func(x api.BackupPlan) bool { return !backedUp(x) })) == plans
	})
}

// nextSecond waits for the beginning of a second, and returns it as a value for --before.
func nextSecond(t testing.TB) string {
	next := time.Now().Truncate(time.Second).Add(time.Second)
	eventually(t, healLimit, "the next second", func() bool { return time.Now().After(next) })
	return next.Format(time.RFC3339)
}

// TestClusterRestore rehearses the restore of a living cluster, and then restores it after a break-in. Before that succeeds, it
// is interrupted, meets a damaged backup, and finds that the old cluster has returned.
func TestClusterRestore(t *testing.T) {
	testenv.CI(t)
	const planned = "db=planned log=planned scratch=no-backup vm=planned"
	old, next := startDemo(t, t.TempDir(), "--size", "1MiB"), startDemo(t, t.TempDir(), "--size", "1MiB")
	f := newFire(t, old)
	next.dropDemoDisk()
	furnish(old)
	f.awaitSaved("scratch", true)
	want, backups := describeAll(old), f.files("manifests/"+f.origin, "data/"+f.origin)
	if all := f.server.Versions(t, "site/settings/"); time.Until(f.server.LockedUntil(t, all[len(all)-1].Key)) < 24*time.Hour {
		t.Error("the settings are not locked as long as a backup")
	}
	logID := good(old.client().Disk(t.Context(), "log"))(t).ID
	wantNoExports := func() {
		t.Helper()
		if targets := good(next.client().Targets(t.Context()))(t); len(targets) > 0 {
			t.Fatalf("the new cluster has the targets %+v", targets)
		}
	}

	// The old cluster lives.
	wantWords(t, f.restore(next, 1, planned, "--yes"), "still running: portal "+old.portal(1), "access token kubernetes")
	wantWords(t, old.petal(f.command("--drill")...).stderr, "this is the cluster that has saved the settings")
	f.restore(next, 0, "db=restored log=restored", "--drill", "log")
	f.restore(next, 0, "db=restored-earlier log=restored-earlier scratch=no-backup vm=restored", "--drill")
	wantNoExports()
	if stores, files := good(next.client().BackupStores(t.Context()))(t), f.files("restored/"); len(stores)+len(files) > 0 {
		t.Errorf("the drill has added %v and %v", stores, files)
	}
	for _, d := range good(next.client().Disks(t.Context()))(t) {
		if d.WWID == good(old.client().Disk(t.Context(), d.Name))(t).WWID {
			t.Errorf("the drill has given disk %s its old WWID", d.Name)
		}
		good(0, next.client().DeleteDisk(t.Context(), d.Name, api.DeleteDisk{Snapshots: true, Permanently: true}))(t)
	}

	// An intruder backs up junk, and deletes a disk.
	breakIn := nextSecond(t)
	writeAtShop(old, 3, "junk")
	old.backUp("db")
	old.well("disk", "delete", "log", "--snapshots", "--force")
	f.awaitSaved("log", false)
	old.kill()
	wantWords(t, f.restore(next, 5, planned, "--before", breakIn, "--yes"), "may still be running", "--off-since")
	off := nextSecond(t)
	wantWords(t, f.restore(next, 0, "db=planned scratch=no-backup vm=planned", "--dry-run", "--off-since", off), "log (last stored ", "--before")
	wantWords(t, f.restore(next, 1, "", "--before", breakIn, "--off-since", off), "warnings:", "nothing was changed", "--yes")
	backupOfDB := func(states string, args ...string) string {
		var report rebuild.Report
		good(0, json.NewDecoder(strings.NewReader(f.restore(next, 0, states, append(args, "--dry-run", "--off-since", off)...))).Decode(&report))(t)
		if skips := strings.Contains(strings.Join(report.Warnings, " "), "work again"); skips != (args[0] == "--before") {
			t.Errorf("%v: the warnings are %q", args, report.Warnings)
		}
		return report.Disks[0].Backup
	}
	earlier := good(time.Parse(time.RFC3339, breakIn))(t).Add(-time.Second).Format(time.RFC3339)
	got := backupOfDB("db=planned", "db@"+earlier)
	if got != backupOfDB("db=planned log=planned", "--before", breakIn, "db") || got == backupOfDB("db=planned", "db") {
		t.Errorf("db@%s selects backup %s", earlier, got)
	}
	wantWords(t, f.restore(next, 2, "", "--off-since", time.Now().Add(time.Hour).Format(time.RFC3339), "--yes"), "in the future")
	args := []string{"--before", breakIn, "--yes", "--off-since", off}

	// The old cluster returns while the data arrives.
	o := f.restoreDuring(next, func(*os.Process) { old = startDemo(t, old.dir, "--port", strconv.Itoa(old.port)) }, append(args, "db")...)
	f.checkReport(o, 1, "db=not-exported log=not-exported")
	wantWords(t, o.stderr, "the old cluster is still running")
	wantNoExports()
	old.awaitCondition("cluster-replaced", true)
	old.well("backup", "store", "set", "far", "--save-settings=false")
	old.awaitCondition("cluster-replaced", false)
	old.kill()
	off = nextSecond(t)
	args[len(args)-1] = off
	wantWords(t, f.restore(next, 5, "", "--off-since", off, "--yes"), "an earlier run had --before "+breakIn)
	wantWords(t, f.restore(next, 1, "db=refused", "--before", off, "--off-since", off, "--yes", "db"), "from another backup")
	next.well("disk", "delete", "db", "--snapshots")
	next.well("disk", "delete", "log", "--snapshots")
	next.well("trash", "empty", "--all", "--yes")

	// The command is killed, and then finds a damaged backup.
	f.restoreDuring(next, func(p *os.Process) { p.Signal(syscall.SIGKILL) }, args...)
	wantNoExports()
	f.server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, ".age") && strings.Contains(r.URL.Path, logID) {
			s3test.Refuse(w, http.StatusNotFound, "NoSuchKey")
			return
		}
		next.ServeHTTP(w, r)
	})
	f.restore(next, 6, "db=not-exported log=failed scratch=no-backup vm=restored", args...)
	if _, err := next.client().Target(t.Context(), fireTarget); !api.IsKind(err, api.NotFound) {
		t.Errorf("half a group is exported: %v", err)
	}
	if members := good(next.client().Policies(t.Context()))(t)[0].Disks; len(members) > 0 {
		t.Errorf("half a group has joined a policy, which could lock it: %v", members)
	}
	f.server.Intercept(nil)
	f.restore(next, 0, "db=restored log=restored scratch=no-backup vm=restored-earlier", args...)
	wantSameSettings(next, want)
	wantAtShop(next, 3, "rows")
	wantAtShop(next, 5, "entries")

	wantWords(t, f.restore(next, 5, "", "--drill", "--origin", f.origin), "not a spare cluster")

	// A further run keeps what has changed since.
	writeAtShop(next, 3, "new rows")
	good(0, next.client().UnmapLUN(t.Context(), fireTarget, 5, true))(t)
	want = describeAll(next)
	wantWords(t, next.well(f.command(args...)...), "restored-earlier", "to be set again by hand")
	wantSameSettings(next, want)
	wantAtShop(next, 3, "new rows")

	// The new cluster has its own backups, and reports the old ones when their retention is over.
	next.awaitAllBackedUp(2)
	if left := f.files("manifests/"+f.origin, "data/"+f.origin); slices.ContainsFunc(backups, func(v string) bool { return !slices.Contains(left, v) }) {
		t.Errorf("of the old backups %v, only %v are left", backups, left)
	}
	good(0, f.store.AddSuccession(t.Context(), backup.Succession{Origin: f.origin, Cluster: next.status().ClusterID, Expires: time.Unix(1, 0)}))(t)
	next.well("backup", "store", "set", "far")
	next.awaitCondition("backup-inherited", true)
	if text := strings.Join(next.status().Problems, "\n"); strings.Contains(text, "only copy") {
		t.Errorf("all disks have new backups, but: %s", text)
	}
	if x := good(f.store.Inherited(t.Context(), f.origin, strings.Repeat("0", 32)))(t); x.Only != 3 || !slices.Contains(x.Names, "log") {
		t.Errorf("a cluster without backups inherits %+v", x)
	}
	for _, v := range f.server.Versions(t, "site/restored/") {
		good(0, f.server.Client.RemoveObject(t.Context(), s3test.Bucket, v.Key, minio.RemoveObjectOptions{}))(t)
	}
	next.well("backup", "store", "set", "far")
	next.awaitCondition("backup-inherited", false)
}

// TestSettingsNotSaved checks that the status reports a store that does not receive the settings, although it has no plan.
func TestSettingsNotSaved(t *testing.T) {
	testenv.Long(t)
	d, v := startDemo(t, t.TempDir(), "--size", "1MiB"), newVault(t, nil)
	d.well(v.add("near")...)
	good(0, os.Rename(v.store[0], v.store[0]+".share"))(t)
	d.well("disk", "create", "new", "--open", "--size", "1MiB")
	d.awaitCondition("job-failing", true)
	wantWords(t, strings.Join(d.status().Problems, "\n"), "the copy of the cluster's settings in store near")
	good(0, os.Rename(v.store[0]+".share", v.store[0]))(t)
	d.awaitCondition("job-failing", false)
}

// TestFire destroys all nodes while a Linux host with multipath and CHAP has three disks mounted. After one command in a new
// cluster, the host must find every file with the settings that it has.
func TestFire(t *testing.T) {
	testenv.Long(t)
	root, options := needGuests(t), []string{"--nodes", "3", "--size", "1MiB", "--scale", "5"}
	old := startDemo(t, t.TempDir(), options...)
	f, g := newFire(t, old), startGuest(t, root, 1)
	old.well("disk", "create", "db", "--size", "64MiB", "--scheme", "mirror3", "--no-export", "--label", "app=shop")
	old.well("disk", "create", "log", "--size", "64MiB", "--scheme", "mirror", "--no-export", "--home", "n2")
	old.well("disk", "create", "files", "--size", "320MiB", "--scheme", "parity:2+1", "--no-export")
	old.well("disk", "set", "db", "--iops", "5000")
	good(old.client().Hosts().Add(t.Context(), api.NewHost{Name: "web", System: "linux", Initiators: []string{g.name},
		Disks: []string{"db", "log", "files"}}))(t)
	if status, out := g.runScript(t, old.well("host", "script", "web")); status != 0 {
		t.Fatalf("the host's script ends with status %d:\n%s", status, out)
	}
	for name, system := range map[string]string{"db": "ext4", "log": "ext4", "files": "xfs"} {
		device := "/dev/mapper/3" + good(old.client().Disk(t.Context(), name))(t).WWID
		g.must(t, fmt.Sprintf("mkfs.%s -q %s && mkdir -p /tmp/fs/%s && echo %[2]s /tmp/fs/%[3]s %[1]s defaults >>/etc/fstab", system, device, name))
	}
	g.must(t, `write() { for d in /tmp/fs/*; do for n in "$@"; do head -c $((n * 70001)) /dev/urandom >$d/$n || return; done; done; sync; }
		sums() { (cd /tmp/fs && find . -type f | sort | xargs sha256sum); }
		await paths 9 && mount -a && write 1 2 3 20`)
	old.well("backup", "set", "db,log", "--to", "far", "--every", "30d", "--keep", "30d", "--lock")
	good(old.client().SetPolicy(t.Context(), api.NewPolicy{Name: "files", Match: []string{"file*"},
		Store: "far", BackupEvery: 366 * 86400}))(t)
	old.awaitAllBackedUp(2)
	sums := g.must(t, "rm /tmp/fs/*/1 && write 2 4 30 && sums")
	old.backUp("db")
	old.backUp("files")
	old.well("disk", "create", "scratch", "--size", "1MiB", "--no-export")
	f.awaitSaved("scratch", true)
	want := describeAll(old)

	old.play("kill", 1, 2, 3)
	old.stop()
	good(0, os.RemoveAll(old.dir))(t)
	// The host drops its devices and its cache, as in a restart.
	g.must(t, `multipathd disablequeueing maps && await paths 0 && umount /tmp/fs/* && iscsiadm -m node --logoutall=all
		await multipath -F && udevadm settle && ! ls /dev/mapper/3* /sys/class/iscsi_session/* 2>/dev/null && [ -z "$(sums </dev/null | grep /)" ]`)

	// Two of the new nodes have each other's address, so the host's records have the wrong portal group tags.
	next := startDemo(t, t.TempDir(), append(options, "--port", strconv.Itoa(old.port))...)
	next.dropDemoDisk()
	next.movePortal(1, 1, 4)
	next.movePortal(2, 2, 1)
	next.movePortal(1, 4, 2)
	next.awaitVoters(3)
	wantWords(t, f.restore(next, 0, "db=restored files=restored log=restored scratch=no-backup", "--yes", "--off-since", nextSecond(t)),
		"other portal group tags")
	wantSameSettings(next, want)

	got := g.must(t, `iscsiadm -m node --loginall=automatic >/dev/null && await paths 9 && await mount -a && sums`)
	if got != sums || strings.Count(got, "\n") != 3*5-1 {
		t.Errorf("the host finds\n%s\nwant\n%s", got, sums)
	}
	wantWords(t, g.must(t, "iscsiadm -m session"), next.portal(1)+",2 ", next.portal(2)+",1 ")
	if users := g.must(t, "sort -u /sys/class/iscsi_session/*/username"); users != "web" {
		t.Errorf("the sessions have the CHAP users %q", users)
	}
	next.play("kill", 3)
	g.must(t, "await paths 6 && write 5 && umount /tmp/fs/*")
}

// movePortal gives a node the address that the demo uses for the portal of another one.
func (d *demo) movePortal(node, from, to int) {
	d.t.Helper()
	file := filepath.Join(d.dir, fmt.Sprint("n", node), "petal.toml")
	good(0, os.WriteFile(file, bytes.Replace(good(os.ReadFile(file))(d.t), []byte(d.portal(from)), []byte(d.portal(to)), 1), 0o600))(d.t)
	good(0, d.clientOf(node).Reload(d.t.Context()))(d.t)
	eventually(d.t, healLimit, "the cluster knows the portal", func() bool { return slices.Equal(d.nodes(1)[node-1].Portals, []string{d.portal(to)}) })
}
