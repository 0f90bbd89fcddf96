package backup

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/backup/s3test"
	"petal/cluster/phrase"
	"petal/tools/testenv"
)

// archive moves the present versions below some prefixes to an archive, and brings all others back.
func (r *rig) archive(prefixes ...string) {
	archived := map[string]bool{}
	for _, prefix := range prefixes {
		for _, v := range r.files(prefix) {
			archived[v.id] = true
		}
	}
	r.server.Intercept(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		if query := req.URL.Query(); req.Method == http.MethodGet && !query.Has("retention") && archived[query.Get("versionId")] {
			s3test.Refuse(w, http.StatusForbidden, "InvalidObjectState")
		} else {
			next.ServeHTTP(w, req)
		}
	})
}

func filesOf(list ...Backup) (prefixes []string) {
	for _, b := range list {
		prefixes = append(prefixes, b.manifestKey(), b.directory())
	}
	return prefixes
}

func (r *rig) wantArchived(what string, err error) {
	r.Helper()
	if err == nil || isDamage(err) || !strings.Contains(phrase.HintOf(err), "retrieve") {
		r.Errorf("%s gives %v, with the hint %q", what, err, phrase.HintOf(err))
	}
}

// keepDays makes a backup each day, in chains of two, and keeps all.
func (r *rig) keepDays(days int) (all []Backup) {
	r.Policy.Keep = 1000 * day
	for range days {
		all = append(all, r.nextDay())
	}
	return all
}

// nextDay makes the backup of the next day, which must find no damage.
func (r *rig) nextDay() Backup {
	r.Helper()
	r.clock = r.clock.Add(day)
	r.snapshot(2, 1+len(r.snapshots)%2)
	src := r.source()
	src.Damaged = func(problem string) error { r.Errorf("a backup reports that %s", problem); return nil }
	if n := len(r.snapshots); n > 1 {
		src.Previous = fmt.Sprint("c", n-2)
	}
	b, err := r.Write(r.Context(), src)
	r.ok(err)
	return b
}

// chooseAndRestore restores what a reference names, and checks that any success has the data of want.
func (r *rig) chooseAndRestore(reference string, at time.Time, want Backup) error {
	r.Helper()
	c, err := r.Store.ListDisk(r.Context(), Filter{}, "data")
	r.ok(err)
	for i, b := range c.Backups { // the days of the rig do not pass for the server
		c.Backups[i].Stored = b.Written
	}
	b, err := c.Choose(reference, at, func(string) {})
	if err != nil {
		return err
	}
	image, err := r.restore(c, b)
	if b.ID != want.ID || err == nil && !bytes.Equal(image, r.contentsOf(want.Contents)) {
		r.Errorf("%s gives backup %d, want %d", reference, b.Sequence, want.Sequence)
	}
	return err
}

func (r *rig) wantNoDamage() {
	r.Helper()
	if c := r.catalog(); len(c.Ignored) > 0 || slices.ContainsFunc(c.Backups, func(b Backup) bool { return b.Broken }) {
		r.Errorf("the catalog has broken backups, or ignores %v", c.Ignored)
	}
}

// TestOldChainsInArchive checks that an archive with old chains hinders nothing else. In the longer history, it also holds the
// manifest whose number is a multiple of digestEvery.
func TestOldChainsInArchive(t *testing.T) {
	testenv.CI(t)
	for _, days := range []int{6, digestEvery + 4} {
		t.Run(fmt.Sprint(days), func(t *testing.T) {
			r := onS3(t)
			all, p := r.keepDays(days), new(Proof)
			r.prove(p)
			r.archive(filesOf(all[:days-2]...)...)
			r.ok(r.chooseAndRestore("data", time.Time{}, all[days-1]))
			r.wantNoDamage()
			if listed := r.catalog().Backups; len(listed) != days {
				t.Errorf("%d of %d backups are listed", len(listed), days)
			}
			old := all[1]
			r.wantArchived("a restore by ID", r.chooseAndRestore(old.String(), time.Time{}, old))
			r.wantArchived("a restore by snapshot", r.chooseAndRestore("data@"+old.Snapshot, time.Time{}, old))
			r.wantArchived("a restore by time", r.chooseAndRestore("data@then", old.Created.Add(time.Hour), old))
			r.wantArchived("a check", r.Store.Verify(t.Context(), old, VerifyOptions{Harmless: func(*Damage) {}}))

			last := r.nextDay()
			r.clock = r.clock.Add(PassInterval)
			if result, _ := r.prove(p); len(p.Findings) > 0 || result.Sound.ID != last.ID {
				t.Errorf("backup %d is sound, and the findings are %+v", result.Sound.Sequence, p.Findings)
			}
			r.Policy.Keep = 0
			must(r.Prune(t.Context(), diskID))
			r.wantSequences(last.Sequence)
			r.wantNoLeftovers()
		})
	}
}

// TestNewestChainInArchive checks that a backup which needs the archive is neither damaged nor replaced by an older one.
func TestNewestChainInArchive(t *testing.T) {
	testenv.SlowRace(t)
	for name, pick := range map[string]func(all []Backup) []string{
		"everything":  func([]Backup) []string { return []string{""} },
		"last chain":  func(all []Backup) []string { return filesOf(all[2:]...) },
		"last backup": func(all []Backup) []string { return filesOf(all[3]) },
		"full backup": func(all []Backup) []string { return filesOf(all[2]) },
		"data":        func([]Backup) []string { return []string{dataTree} },
	} {
		t.Run(name, func(t *testing.T) {
			r := onS3(t)
			all, p := r.keepDays(4), new(Proof)
			r.prove(p)
			r.archive(pick(all)...)
			r.wantNoDamage()
			r.wantArchived("a restore", r.chooseAndRestore("data", time.Time{}, all[3]))
			r.wantArchived("a restore by time", r.chooseAndRestore("data@now", r.clock.Add(time.Hour), all[3]))
			if newest, ignored, err := r.Store.Newest(t.Context(), ""); err != nil || len(ignored) == 0 && (len(newest) != 1 || newest[0].ID != all[3].ID) {
				t.Errorf("the newest backups are %v: %v", newest, err)
			}
			r.clock = r.clock.Add(PassInterval)
			for range 2 { // a file that is unreadable for an hour would count as damaged
				r.clock = r.clock.Add(maxStuck)
				_, err := r.Prove(t.Context(), diskID, p, ProofOptions{})
				r.wantArchived("the proof", err)
			}
			next := r.nextDay()
			r.ok(r.chooseAndRestore("data", time.Time{}, next))
			if r.prove(p); len(p.Findings) > 0 || next.Sequence != 5 {
				t.Errorf("the next backup has the number %d, and the findings are %+v", next.Sequence, p.Findings)
			}
			r.archive()
			r.wantSequences(1, 2, 3, 4, 5)
			r.restoreAll()
		})
	}
}

// TestNextBackupAfterArchive checks that a chain whose completeness cannot be checked is not continued.
func TestNextBackupAfterArchive(t *testing.T) {
	for _, tree := range []string{manifestsTree, dataTree} {
		r := onS3(t)
		r.Policy.Chain = 30 * day
		r.keepDays(2)
		r.archive(tree)
		r.ok(r.chooseAndRestore("data", time.Time{}, r.nextDay()))
	}
}

// TestUndescribedBackupsStay archives a backup before a later one describes it. Neither it nor its base may be deleted unread.
func TestUndescribedBackupsStay(t *testing.T) {
	r := onS3(t)
	all := r.keepDays(2)
	r.archive(filesOf(all[1])...)
	r.keepDays(4)
	r.Policy.Keep = 0
	r.wantArchived("the retention", must(r.Prune(t.Context(), diskID)).Kept)
	_, err := r.Forget(t.Context(), diskID)
	r.wantArchived("the deletion of all backups", err)
	r.archive()
	r.wantSequences(1, 2, 5, 6)
	r.restoreAll()
	must(r.Prune(t.Context(), diskID))
	r.wantSequences(5, 6)
}

// TestArchivedDiskInLargeStore checks a disk whose name is unknown, in a store of which ListDisk reads only a part.
func TestArchivedDiskInLargeStore(t *testing.T) {
	r := onS3(t)
	r.snapshot(2, 1)
	src := r.source()
	src.DiskID = "disk-2"
	r.archive(filesOf(must(r.Write(t.Context(), src)))...)
	last := r.write()
	c := must(r.Store.listDisk(t.Context(), Filter{}, "data", 0))
	r.wantArchived("the list", c.CheckDescribed("data"))
	if b, err := c.Find("data", "", time.Time{}); err != nil || b.ID != last.ID || len(c.Ignored) > 0 {
		t.Errorf("the choice is %s, beside the ignored files %v: %v", b, c.Ignored, err)
	}
}

// TestCopiedOutOfArchive checks files that have been retrieved for good, which leaves the archived version below the new one.
func TestCopiedOutOfArchive(t *testing.T) {
	r := onS3(t)
	all := r.keepDays(2)
	r.saveSettings("old", day, 0)
	r.saveSettings("new", day, 0)
	contents := map[string][]byte{}
	for _, v := range r.files("") {
		contents[v.key] = must(r.Store.get(t.Context(), v, ""))
	}
	r.archive(r.settingsFiles()[1].key)
	_, err := r.Store.LastSettings(t.Context(), all[0].Origin, time.Time{})
	r.wantArchived("the settings", err)
	r.archive("")
	for key, data := range contents {
		r.ok(r.Store.put(t.Context(), key, hash(data), data, time.Time{}))
	}
	r.ok(r.chooseAndRestore("data", time.Time{}, all[1]))
	r.wantSettings(time.Time{}, "new", 0)
}
