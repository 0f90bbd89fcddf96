package admin

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/appliance/transfer"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// restoreRig is a lone node with the hosts a and b, and the store nas of writeTwoBackups. Its job waits for runJob.
type restoreRig struct {
	*core
	t        *testing.T
	must     func(any, error)
	dir, key string
	store    *backup.Store
}

func newRestoreRig(t *testing.T) *restoreRig {
	t.Cleanup(func() { unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0) })
	r := &restoreRig{core: loneService(t), t: t, must: succeeds(t), dir: filepath.Join(t.TempDir(), "share")}
	r.must(nil, os.Mkdir(r.dir, 0o700))
	r.store, r.key = writeTwoBackups(t, r.dir)
	keys, _ := backup.ParseKeys([]byte(r.key))
	r.must(r.api.AddBackupStore(t.Context(), api.NewBackupStore{Name: "nas", URL: r.dir, Recipients: keys.Recipients(), LendKey: true}))
	for _, host := range []string{"a", "b"} {
		r.must(r.api.AddHost(t.Context(), api.NewHost{Name: host, System: "linux", Initiators: []string{"iqn.2026-11.host:" + host}}))
	}
	return r
}

func (r *restoreRig) request(name string) api.NewRestore {
	return api.NewRestore{RestoredDisk: api.RestoredDisk{Name: name}, Store: "nas", Backup: "data", Origin: backup.AllOrigins, SecretKey: r.key, Host: "a"}
}

func (r *restoreRig) start(name string) api.BackupRestore {
	x, err := r.api.StartRestore(r.t.Context(), r.request(name))
	r.must(x, err)
	return x
}

func (r *restoreRig) runJob() { r.t.Cleanup(r.node.Jobs().Add(r.api.RestoreJob())) }

func (r *restoreRig) await(name string, ok func(*plans.Restore) bool) *plans.Restore {
	r.t.Helper()
	changed, limit := make(chan struct{}, 1), time.After(time.Minute)
	r.node.Watch(func(*meta.State) {
		if len(changed) == 0 {
			changed <- struct{}{}
		}
	})
	for {
		x := r.node.State().RestoreOf(name)
		if ok(x) {
			return x
		}
		select {
		case <-changed:
		case <-limit:
			r.t.Fatalf("the restore is still %+v", x)
		}
	}
}

func (r *restoreRig) awaitOutcome(name string) *plans.Restore {
	r.t.Helper()
	return r.await(name, func(x *plans.Restore) bool { return x.Phase != plans.RestoreActive || x.Error != "" })
}

// TestRestoreWithoutShare checks that a bare mount point does not pass for a store without backups, and that restores which fail
// leave room for a later one, also when that fails too.
func TestRestoreWithoutShare(t *testing.T) {
	r, ctx, names := newRestoreRig(t), t.Context(), []string{"n1", "n2", "n3", "n4", "n5"}
	for _, name := range names {
		r.start(name)
	}
	r.must(nil, os.Rename(r.dir, r.dir+"-away"))
	r.must(nil, os.Mkdir(r.dir, 0o700))
	_, all := r.api.StoredBackups(ctx, "nas", api.BackupSearch{})
	_, one := r.api.StoredBackups(ctx, "nas", api.BackupSearch{Disk: "data"})
	for i, err := range []error{all, one, r.api.StoredFiles(ctx, "nas", "manifests/", nil)} {
		if err == nil || !strings.Contains(err.Error(), "is not a backup store") {
			t.Errorf("list %d: %v", i, err)
		}
	}
	fail := func(names ...string) {
		j := r.api.RestoreJob()
		all := j.Items
		j.Items = func() []job.Item {
			return slices.DeleteFunc(all(), func(x job.Item) bool { return !slices.Contains(names, x.Subject) })
		}
		defer r.node.Jobs().Add(j)()
		for _, name := range names {
			if x := r.awaitOutcome(name); x.Phase != plans.RestoreActive || !strings.Contains(x.Error, "is not a backup store") {
				t.Errorf("%s: %+v", name, x.RestoreStatus)
			}
		}
	}
	fail(names...)
	x := r.node.State().RestoreOf("n1")
	r.must(nil, r.node.Submit(ctx, x.Note(plans.RestoreStatus{Node: x.Node}))) // without an error, its next attempt does not pause
	fail("n1")
	var next []string
	for _, item := range r.api.RestoreJob().Items() {
		next = append(next, item.Subject)
	}
	if slices.Sort(next); !slices.Equal(next, names[1:]) {
		t.Errorf("after n1 has failed again, the job retries %v", next)
	}
}

func TestDamagedManifestIsReported(t *testing.T) {
	testenv.PastLoss(t)
	r, ctx := newRestoreRig(t), t.Context()
	newest, _ := filepath.Glob(r.dir + "/manifests/*/d/0000000002-*")
	r.must(nil, os.WriteFile(newest[0], []byte("junk"), 0o600))
	c, warnings := remoteClient(t, r.core, api.NewAccess{Name: "wide", Role: api.Operator}), ""
	c.OnWarning = func(text string) { warnings += text + "\n" }
	r.must(c.Restores().Backups(ctx, "nas", api.BackupSearch{}))
	r.must(c.Restores().Backups(ctx, "nas", api.BackupSearch{Disk: "data"}))
	r.must(c.Restores().Start(ctx, r.request("new")))
	if strings.Count(warnings, "/d/0000000002-") != 3 {
		t.Errorf("the warnings are\n%s", warnings)
	}
}

// TestAccessToRestoredDisks checks that a later attempt gives the disk to nobody, and that no host gets it without CHAP.
func TestAccessToRestoredDisks(t *testing.T) {
	testenv.PastLoss(t)
	r, ctx := newRestoreRig(t), t.Context()
	keys, _ := backup.ParseKeys([]byte(r.key))
	catalog, err := r.store.List(ctx, backup.Filter{})
	r.must(nil, err)
	for _, name := range []string{"moved", "taken"} { // an earlier attempt has completed these disks
		chain, err := r.store.OpenChain(ctx, catalog, catalog.Backups[1], backup.ChainOptions{Keys: keys})
		r.must(nil, err)
		r.must((&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: name, ID: r.start(name).ID}}).Run(ctx, r.api))
	}
	r.must(r.api.ChangeHost(ctx, "b", api.HostChange{AddDisks: []string{"moved"}}))
	r.must(r.api.ChangeDisk(ctx, "taken", api.DiskChange{Name: new("renamed")}))
	r.start("late") // its target appears during the restore
	r.must(r.api.CreateDisk(ctx, api.NewDisk{Name: "other", Size: 1 << 20, Target: r.admit.DefaultTarget("late"), Open: true}))
	r.must(r.api.CreateTarget(ctx, r.admit.DefaultTarget("open")))
	r.must(r.api.SetACL(ctx, r.admit.DefaultTarget("open"), []string{"iqn.2026-11.host:other"}))
	r.start("open")
	r.start("plain")
	r.runJob()
	for name, want := range map[string]struct {
		text  string
		given bool
	}{"moved": {}, "taken": {"host a does not have the disk", false}, "late": {"", true}, "open": {"", true}, "plain": {"", true}} {
		x, given := r.awaitOutcome(name), false
		for _, l := range r.node.State().LUNsOfHost("a") {
			given = given || l.Disk == x.Disk
			if l.Target.Name == r.admit.DefaultTarget("late") || l.Target.Name == r.admit.DefaultTarget("open") {
				t.Errorf("the host has a disk in target %s, which has no CHAP", l.Target.Name)
			}
		}
		if x.Phase != plans.RestoreDone || given != want.given || !strings.Contains(x.Error, want.text) || want.text == "" && x.Error != "" {
			t.Errorf("%s: %+v; the host has it: %t", name, x.RestoreStatus, given)
		}
	}
}

// TestNewDiskInTakenTarget lets another request export a new disk, in a target without CHAP, before its host gets it.
func TestNewDiskInTakenTarget(t *testing.T) {
	testenv.PastLoss(t)
	r, ctx := newRestoreRig(t), t.Context()
	r.must(r.api.CreateDisk(ctx, api.NewDisk{Name: "other", Size: 1 << 20, Open: true}))
	r.must(r.api.CreateDisk(ctx, api.NewDisk{Name: "new", Size: 1 << 20, Target: r.admit.DefaultTarget("other"), Open: true}))
	_, err := r.api.ChangeHost(ctx, "a", api.HostChange{AddDisks: []string{"new"}, RequireCHAP: []string{"new"}, Force: true})
	if given := r.node.State().LUNsOfHost("a"); len(given) > 0 || err == nil || !strings.Contains(err.Error(), "without CHAP") {
		t.Errorf("the host has %v; the error is %v", given, err)
	}
}

// TestTemporaryDiskOfRestore checks that no token gets the disk through its temporary name, and that a cancel bypasses the trash.
func TestTemporaryDiskOfRestore(t *testing.T) {
	testenv.PastLoss(t)
	r, ctx := newRestoreRig(t), t.Context()
	r.must(r.api.SetTrash(ctx, api.TrashChange{Keep: 3600}))
	objects, _ := filepath.Glob(r.dir + "/data/*/d/0000000002-*/*/*.age")
	r.must(nil, os.Remove(objects[0]))
	r.start("db")
	r.runJob()
	x := r.awaitOutcome("db")
	temporary := r.node.State().DiskByID(x.Disk).Name
	for prefix, owns := range map[string]bool{"db.": false, "d": true} {
		c := remoteClient(t, r.core, api.NewAccess{Name: prefix + "token", Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: prefix}})
		list, _ := c.Disks(ctx)
		if _, err := c.Disk(ctx, temporary); (err == nil) != owns || (len(list) > 0) != owns {
			t.Errorf("the prefix %q sees %d disks, and for %s gets %v", prefix, len(list), temporary, err)
		}
		for _, name := range []string{temporary + "~1", transfer.PartName(temporary, stream.Header{}), transfer.PartName("db", stream.Header{}),
			transfer.TemporaryDisk(temporary, "backup", false)} { // as in the restore of a cluster
			if (scope{s: r.node.State(), who: api.Caller{Prefix: prefix}}).hasPrefix(name) != owns {
				t.Errorf("the prefix %q is wrong about %s", prefix, name)
			}
		}
	}
	r.must(nil, r.api.CancelRestore(ctx, "db"))
	r.await("db", func(x *plans.Restore) bool { return x == nil })
	if d := r.node.State().DiskByID(x.Disk); d != nil && (d.Trash == nil || !d.Trash.Ending) {
		t.Errorf("disk %s remains", d.Name)
	}
}
