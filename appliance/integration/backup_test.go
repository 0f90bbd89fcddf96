package integration

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/backup/s3test"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// vault is what an administrator keeps outside the cluster in order to restore backups.
type vault struct {
	t                   testing.TB
	store               []string // the URL, and the options that lead to it
	identity, recipient string
}

// newVault returns a vault for the bucket of a server, or for a new directory if the server is nil.
func newVault(t testing.TB, server *s3test.Server) *vault {
	t.Helper()
	identity, recipient, err := backup.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	v := &vault{t: t, store: []string{t.TempDir()}, identity: fileWith(t, identity+"\n"), recipient: recipient}
	if server != nil {
		v.store = []string{"s3://" + s3test.Bucket + "/site", "--endpoint", server.Endpoint, "--key-file", fileWith(t, s3test.AccessKey+":"+s3test.SecretKey)}
	}
	return v
}

func fileWith(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// add returns the command that adds the store to a cluster.
func (v *vault) add(name string) []string {
	return slices.Concat([]string{"backup", "store", "add", name}, v.store, []string{"--recipient", v.recipient})
}

// restore returns the command that restores a backup. The last arguments say where to.
func (v *vault) restore(what string, to ...string) []string {
	return slices.Concat([]string{"backup", "restore"}, v.store, []string{what, "--identity", v.identity}, to)
}

// image returns the contents of a backup.
func (v *vault) image(what string) []byte {
	v.t.Helper()
	file := filepath.Join(v.t.TempDir(), "image")
	must(v.t, runLimit, binary, v.restore(what, "--image", file)...)
	data, err := os.ReadFile(file)
	if err = errors.Join(err, os.Remove(file)); err != nil {
		v.t.Fatal(err)
	}
	return data
}

// backUp runs `petal backup now`, and returns the plan afterwards.
func (d *demo) backUp(args ...string) (x api.BackupPlan) {
	d.t.Helper()
	if err := json.Unmarshal([]byte(d.well(append([]string{"backup", "now", "--json"}, args...)...)), &x); err != nil {
		d.t.Fatal(err)
	}
	return x
}

// awaitPlan waits until a node reports a plan for the store that meets a condition.
func (d *demo) awaitPlan(node int, store, what string, ok func(api.BackupPlan) bool) (x api.BackupPlan) {
	d.t.Helper()
	eventually(d.t, healLimit, what, func() bool {
		list, _ := d.clientOf(node).BackupPlans(d.t.Context())
		at := slices.IndexFunc(list, func(x api.BackupPlan) bool { return x.Store == store && ok(x) })
		if at >= 0 {
			x = list[at]
		}
		return at >= 0
	})
	return x
}

func backedUp(x api.BackupPlan) bool { return x.Snapshot != "" }

// TestBackup follows two disks with backups to a bucket and a directory through changes and failures, and restores
// the backups without the cluster.
func TestBackup(t *testing.T) {
	const size = 1 << 20
	d, server := startDemo(t, t.TempDir(), "--size", "1MiB"), s3test.Start(t)
	far, near := newVault(t, server), newVault(t, nil)
	refused := func(why string, args ...string) {
		t.Helper()
		if o := d.petal(args...); o.status == 0 || !strings.Contains(o.stderr, why) {
			t.Fatalf("petal %v: status %d, want it to say %q\n%s%s", args, o.status, why, o.stdout, o.stderr)
		}
	}
	disk, want := d.disk(1), make([]byte, size)
	write := func(block int, text string) {
		t.Helper()
		copy(want[block*4096:], blockOf(text))
		retryTimeouts(t, func() error { return disk.Write(t.Context(), uint64(block*8), blockOf(text)) })
	}
	restores := func(v *vault, name string, x api.BackupPlan, full bool) {
		t.Helper()
		if x.Full != full || !bytes.Equal(v.image(name+"@"+x.Snapshot), want) {
			t.Fatalf("the backup %+v differs from the disk, or want full = %v", x, full)
		}
	}

	d.well("disk", "create", "log", "--open", "--size", "1MiB")
	write(1, "first")
	refused("cannot write to", "backup", "store", "add", "near", filepath.Join(near.store[0], "absent"), "--recipient", near.recipient)
	d.well(near.add("near")...)
	d.well(far.add("far")...)
	refused("cannot lock", "backup", "set", "demo", "--to", "near", "--lock")
	d.well("backup", "set", "demo", "--to", "near", "--every", "366d")
	d.well("backup", "set", "demo,log", "--to", "far", "--every", "30d", "--keep", "30d", "--lock")
	restores(near, "demo", d.awaitPlan(1, "near", "the first backup to the directory", backedUp), true)
	first := d.awaitPlan(1, "far", "the first backup to the bucket", backedUp)
	refused("the next backup to store far needs it", "snapshot", "delete", "log@"+first.Snapshot)
	refused("choose one with --store", "backup", "now", "demo")
	d.wantMetrics(`petal_backup_age_seconds\{disk="log",store="far"\} \d`)

	d.well("snapshot", "create", "demo", "--name", "early")
	d.well("disk", "rename", "demo", "data")
	d.well("disk", "resize", "data", "2MiB")
	want = append(want, make([]byte, size)...)
	write(2, "second")
	restores(far, "data", d.backUp("data", "--to", "far"), false)
	restores(far, "data", d.backUp("log", "--full"), true)
	d.well("snapshot", "rollback", "data@early", "--yes", "--force")
	want = want[:size]
	clear(want[2*4096:])
	restores(far, "data", d.backUp("log"), true)

	// The share is unmounted, which leaves an empty directory.
	dir := near.store[0]
	if err := errors.Join(os.Rename(dir, dir+".share"), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	refused("is not a backup store", "backup", "now", "data", "--to", "near")
	if !slices.ContainsFunc(d.status().Conditions, func(c api.Condition) bool { return c.Code == "backup-failing" }) {
		t.Errorf("the conditions are %+v", d.status().Conditions)
	}
	if err := errors.Join(os.Remove(dir), os.Rename(dir+".share", dir)); err != nil { // Remove fails if petal has written there
		t.Fatal(err)
	}
	d.well("backup", "store", "set", "near", "--limit", "10MiB") // a change of the settings ends the pause
	restores(near, "data", d.awaitPlan(1, "near", "the backup succeeds", func(x api.BackupPlan) bool { return x.Error == "" }), false)

	events := d.well("events", "--json")
	for _, code := range []string{"backup.full", "backup.failed", "backup.resumed"} {
		if !strings.Contains(events, code) {
			t.Errorf("there is no event %s", code)
		}
	}
	if strings.Contains(events+d.well("backup", "store", "list", "--json")+d.log(), s3test.SecretKey) {
		t.Error("the secret key is shown or logged")
	}
	d.well("backup", "delete", "data", "--to", "near")
	d.well("backup", "store", "remove", "near")
}

// TestBackupSenderKilled kills the sending node before and after each file that a backup of two disks stores. Another
// node must complete the backup of the same snapshots, and must not send a completed part again.
func TestBackupSenderKilled(t *testing.T) {
	testenv.Long(t)
	const files = 8 // an object, a range list, an index and a manifest for each disk
	server := s3test.StartSeaweed(t, testenv.Need(t, testenv.Weed))
	d, v := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "1MiB"), newVault(t, server)
	d.awaitVoters(3)
	d.well("disk", "create", "log", "--open", "--size", "1MiB")
	d.well(newVault(t, nil).add("shared")...)          // all nodes see the same directory
	d.well(append(v.add("far"), "--limit", "1GiB")...) // the limit makes the first node the sender
	d.well("backup", "set", "demo,log", "--to", "far", "--every", "30d", "--keep", "30d", "--lock")
	d.awaitPlan(3, "far", "the first backup", backedUp)
	names, want := []string{"demo", "log"}, [2][]byte{make([]byte, 1<<20), make([]byte, 1<<20)}
	disks := [2]*initiator.Disk{d.diskNamed(3, names[0]), d.diskNamed(3, names[1])}

	for step := range 2 * files {
		victim, stored := int64(step/2+1), step%2 == 1
		for i, disk := range disks {
			block := blockOf(fmt.Sprint(names[i], step))
			copy(want[i][step*4096:], block)
			retryTimeouts(t, func() error { return disk.Write(t.Context(), uint64(step*8), block) })
		}
		var puts atomic.Int64
		reached, killed := make(chan struct{}), make(chan struct{})
		server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			ofBackup := strings.Contains(r.URL.Path, "/data/") || strings.Contains(r.URL.Path, "/manifests/") // not the cluster's settings
			if r.Method != http.MethodPut || !ofBackup || puts.Add(1) != victim {
				next.ServeHTTP(w, r)
				return
			}
			if stored {
				next.ServeHTTP(httptest.NewRecorder(), r)
			}
			close(reached)
			select {
			case <-killed:
			case <-t.Context().Done():
			}
		})
		made, err := d.clientOf(3).BackUpNow(t.Context(), "demo", api.BackupNow{})
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-reached:
		case <-time.After(healLimit):
			t.Fatalf("file %d is not sent", victim)
		}
		d.play("kill", 1) // the first node that is up sends
		close(killed)
		x := d.awaitPlan(3, "far", "another node completes the backup", func(x api.BackupPlan) bool { return x.Snapshot == made.Name })
		for i, name := range names {
			if x.Full || !bytes.Equal(v.image(name+"@"+made.Name), want[i]) {
				t.Fatalf("step %d: the backup of %s differs from the disk, or is not incremental: %+v", step, name, x)
			}
		}
		// The lost request is repeated, and so are an object and a range list whose index was not stored. Those two are sent at the same time.
		if repeated, most := puts.Load()-files, []int64{2, 2, 2, 2, 3, 0, 1, 0}[step%files]; repeated > most {
			t.Errorf("step %d: %d files were sent twice, want at most %d", step, repeated, most)
		}
		d.play("start", 1)
		d.awaitHealthyAt(3)
		eventually(t, healLimit, "n1 is the sender again", func() bool {
			list, _ := d.clientOf(3).Jobs(t.Context())
			senders := slices.DeleteFunc(list.Jobs, func(j api.Job) bool { return j.Name != "backup" })
			return len(list.Silent) == 0 && len(senders) == 1 && senders[0].Node == "n1"
		})
	}
	must(t, runLimit, binary, slices.Concat([]string{"backup", "verify"}, v.store, []string{"--identity", v.identity})...)
}

// TestBackupsOnSeveralNodes checks that the home of a disk writes its backups, and that the first node takes over when the home fails at
// that, or dies.
func TestBackupsOnSeveralNodes(t *testing.T) {
	testenv.Long(t)
	server := s3test.Start(t)
	d, v := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "1MiB"), newVault(t, server)
	d.awaitVoters(3)
	d.well("disk", "create", "data", "--open", "--size", "1MiB", "--home", "n3")
	d.well(v.add("far")...)
	d.well("backup", "set", "data", "--to", "far", "--every", "366d")
	d.awaitPlan(1, "far", "the first backup", backedUp)
	disk, want := d.diskNamed(2, "data"), make([]byte, 1<<20)
	backUp := func(step, writer int, atFirstFile func(http.ResponseWriter)) {
		t.Helper()
		block := blockOf(fmt.Sprint(step))
		copy(want[step*4096:], block)
		retryTimeouts(t, func() error { return disk.Write(t.Context(), uint64(step*8), block) })
		var puts atomic.Int64
		server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if atFirstFile != nil && r.Method == http.MethodPut && puts.Add(1) == 1 {
				atFirstFile(w)
			} else {
				next.ServeHTTP(w, r)
			}
		})
		x := d.backUp("data")
		if x.Full || !bytes.Equal(v.image("data@"+x.Snapshot), want) {
			t.Fatalf("step %d: the backup differs from the disk, or is not incremental: %+v", step, x)
		}
		if !regexp.MustCompile(`backed up.*` + regexp.QuoteMeta(x.Snapshot)).MatchString(d.logOf(writer)) {
			t.Fatalf("step %d: n%d has not written the backup", step, writer)
		}
	}
	backUp(0, 3, nil)
	backUp(1, 1, func(w http.ResponseWriter) { s3test.Refuse(w, http.StatusForbidden, "AccessDenied") })
	if events := d.well("events"); strings.Contains(events, "ATTENTION") {
		t.Errorf("the failure of one node has caused an alert:\n%s", events)
	}
	d.well("backup", "set", "data", "--to", "far", "--keep", "400d")
	eventually(t, healLimit, "n3 has the changed plan again", func() bool {
		list, _ := d.client().Jobs(t.Context())
		return slices.ContainsFunc(list.Jobs, func(j api.Job) bool { return j.Name == "backup" && j.Node == "n3" })
	})
	backUp(2, 3, nil)

	pid := d.pidOf(3)
	server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if next.ServeHTTP(w, r); r.Method == http.MethodPut && running(pid) {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	})
	if x := d.backUp("data"); running(pid) || !bytes.Equal(v.image("data@"+x.Snapshot), want) {
		t.Errorf("n3 has survived, or the backup that another node has completed differs from the disk: %+v", x)
	}
	must(t, runLimit, binary, slices.Concat([]string{"backup", "verify"}, v.store, []string{"--identity", v.identity})...)
}

// TestBackupOfReplica checks that both ends of a replication can be backed up, and that the replica's plan continues
// its chain after a takeover.
func TestBackupOfReplica(t *testing.T) {
	testenv.Long(t)
	first, second := startDemo(t, t.TempDir(), "--size", "1MiB"), startDemo(t, t.TempDir(), "--size", "1MiB")
	vaults, want := [2]*vault{newVault(t, nil), newVault(t, nil)}, make([]byte, 1<<20)
	first.well("replicate", "set", "demo", "--every", "0", "--to", second.dashboard(1), "--as", "copy", "--keep", "1",
		"--to-token-file", fileWith(t, second.well("access", "create", "r", "--role", "operator")))
	first.well("replicate", "now", "demo")
	first.well(vaults[0].add("s")...)
	second.well(vaults[1].add("s")...)
	first.well("backup", "set", "demo", "--to", "s", "--every", "366d")
	second.well("backup", "set", "copy", "--to", "s", "--every", "1m")
	first.awaitPlan(1, "s", "the first backup of the source", backedUp)
	old := second.awaitPlan(1, "s", "the first backup of the replica", backedUp)

	copy(want, blockOf("new"))
	if err := first.disk(1).Write(t.Context(), 0, want[:4096]); err != nil {
		t.Fatal(err)
	}
	eventually(t, 2*time.Minute, "the next interval begins", func() bool { return time.Now().Truncate(time.Minute).After(*old.Sent) })
	source := first.backUp("demo") // the replication sends this snapshot too
	replica := second.awaitPlan(1, "s", "the replica is backed up again", func(x api.BackupPlan) bool { return x.Snapshot == source.Snapshot })
	second.well("replicate", "takeover", "copy", "--open")
	taken := second.backUp("copy")
	if source.Full || replica.Full || taken.Full {
		t.Errorf("a new chain has begun: %+v, %+v, %+v", source, replica, taken)
	}
	if !bytes.Equal(vaults[0].image("demo"), want) || !bytes.Equal(vaults[1].image("copy"), want) {
		t.Error("a backup differs from the disk")
	}
}
