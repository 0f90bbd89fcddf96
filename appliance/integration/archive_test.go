package integration

import (
	"net/http"
	"strings"
	"testing"

	"petal/appliance/backup/s3test"
	"petal/tools/testenv"
)

// archive makes the server refuse to deliver some results of files, as Glacier does.
func (f *fire) archive(files []string) {
	archived := map[string]bool{}
	for _, file := range files {
		key, _, _ := strings.Cut(file, " ")
		archived["/"+s3test.Bucket+"/"+key] = true
	}
	f.server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodGet && archived[r.URL.Path] {
			s3test.Refuse(w, http.StatusForbidden, "InvalidObjectState")
		} else {
			next.ServeHTTP(w, r)
		}
	})
}

// TestArchivedBackups runs the commands that read a store, through a node and without one, while old chains are in an archive.
// The disk "idle" then gets its newest backup archived.
func TestArchivedBackups(t *testing.T) {
	testenv.Long(t)
	old, next := startDemo(t, t.TempDir(), "--size", "1MiB"), startDemo(t, t.TempDir(), "--size", "1MiB")
	f := newFire(t, old)
	next.dropDemoDisk()
	wants := func(status int, words string, args ...string) {
		t.Helper()
		if o := old.petal(args...); o.status != status || !strings.Contains(o.stdout+o.stderr, words) || strings.Contains(o.stdout+o.stderr, "damaged") {
			t.Errorf("petal %v: status %d, want %d and %q\n%s%s", args, o.status, status, words, o.stdout, o.stderr)
		}
	}
	first := map[string]string{}
	for _, disk := range []string{"db", "idle"} {
		old.well("disk", "create", disk, "--size", "1MiB")
		old.well("backup", "set", disk, "--to", "far", "--every", "366d")
		first[disk] = old.backUp(disk).Snapshot
	}
	oldChains := f.files("manifests/", "data/")
	old.backUp("db", "--full")
	old.backUp("idle", "--full")
	f.awaitSaved("idle", true)

	f.archive(oldChains)
	const hint = "retrieve the files below manifests/"
	restore := func(what, as string) []string {
		return []string{"backup", "restore", "far", what, as, "--identity", f.vault.identity}
	}
	wants(0, "full, archived", "backup", "list", "far")
	wants(0, "", restore("db", "newest")...)
	wants(5, hint, restore("db@"+first["db"], "earlier")...)
	wants(5, "not checked", "backup", "verify", "far")
	f.vault.image("db")

	idle := "manifests/" + f.origin + "/" + good(old.client().Disk(t.Context(), "idle"))(t).ID
	all := f.files(idle)
	f.archive(all[len(all)-1:])
	wants(0, "1 backup cannot be listed", "backup", "list", "far")
	wants(5, hint, restore("idle", "outdated")...)
	wants(5, hint, "backup", "verify", "far", "idle")
	wantWords(t, f.restore(next, 1, "db=restored idle=failed", "--drill", "db", "idle"), hint)
}
