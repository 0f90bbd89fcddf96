package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/tools/testenv"
)

// losses has the two ways in which a disk can lack data.
var losses = map[string]func(*rig){
	"unreadable blocks": func(r *rig) { r.lost = upTo(4) },
	"lost writes":       func(r *rig) { r.lostSince = r.clock },
}

// TestLastWholeBackupStays checks that the last chain from before a loss never expires, that later ones do, and that it
// expires once the disk is whole again.
func TestLastWholeBackupStays(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			r := onDirectory(t)
			r.daily()
			whole := r.daily()
			lose(r)
			for range 8 {
				if b := r.daily(); !b.HasLoss() {
					t.Fatalf("backup %d does not record the loss", b.Sequence)
				}
			}
			r.wantSequences(1, 2, 7, 8, 9, 10)
			r.wantNoLeftovers()
			if c := r.catalog(); !bytes.Equal(must(r.restore(c, whole)), r.snapshots[1]) {
				t.Error("the whole backup differs from its snapshot")
			}
			if cuts := must(r.WholeCuts(t.Context(), diskID)); !slices.Equal(cuts, []string{whole.Cut}) {
				t.Errorf("the whole cuts are %q", cuts)
			}
			r.lost, r.lostSince = nil, time.Time{}
			r.daily()
			r.wantSequences(1, 2, 9, 10, 11) // clearing the loss does not end the protection at once
			for range r.Policy.Keep / day {
				r.daily()
			}
			if first := r.catalog().Backups[0]; first.Sequence < 9 {
				t.Errorf("backup %d has not expired", first.Sequence)
			}
		})
	}
}

// TestWholeBackupNeedsItsFiles checks that an earlier chain stays too if the last whole one lacks a file, has a finding, or is of petal 0.3.
func TestWholeBackupNeedsItsFiles(t *testing.T) {
	testenv.PastLoss(t)
	for name, spoil := range map[string]func(*rig, Backup){
		"damaged":    func(r *rig, b Backup) { r.replace(r.firstNeeded(b.directory()), nil) },
		"unrecorded": (*rig).forgetLoss,
		"unsound": func(r *rig, b Backup) {
			r.KnownDamage = func(string) []Finding { return []Finding{{ID: b.ID, Chain: b.Chain, Sequence: b.Sequence}} }
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := onDirectory(t)
			r.noBase = true
			r.daily()
			r.daily()
			spoil(r, r.daily())
			r.lostSince, r.Policy.Keep = r.clock, 0
			r.daily()
			r.wantSequences(2, 3, 4)
		})
	}
}

// forgetLoss rewrites the manifest of the newest backup as petal 0.3 would have written it.
func (r *rig) forgetLoss(b Backup) {
	m := must(r.Store.openManifest(r.Context(), b))
	r.replace(r.files(b.manifestKey())[0], nil)
	m.Loss, m.ID, m.Origin = nil, "", ""
	data := must(sign(signingKey(r.Secret), kindManifest, m))
	b.ID = shortHash(data)
	r.ok(r.Store.put(r.Context(), b.manifestKey(), hash(data), data, time.Time{}))
}

// TestPruneKeepsCuts checks that the backups of a given moment stay, as for a disk whose companion has lost data.
func TestPruneKeepsCuts(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	r.noBase = true
	r.daily()
	kept := r.daily()
	r.daily()
	r.Policy.Keep = 0
	must(r.Prune(t.Context(), diskID, kept.Cut))
	r.wantSequences(2, 3)
	r.restoreAll()
}

// TestRecordedLoss checks the size of the loss in manifests and after a restore, also if the backup was interrupted.
func TestRecordedLoss(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	r.snapshot(24, upTo(24)...)
	r.lost = []int{2, 3, 23}
	for r.killedAfter(6, func() error { _, err := r.Write(t.Context(), r.source()); return err }) {
	}
	if len(r.froms) < 2 || slices.Max(r.froms) == 0 {
		t.Fatalf("the backup was not resumed: %v", r.froms)
	}
	full := r.write()
	r.lost = []int{3, 23}
	r.snapshot(24, 2)
	increment := r.write()
	var seen Losses
	for i, b := range []Backup{full, increment} {
		r.ok(r.chain(increment, false).Stream(t.Context(), b, ReadOptions{Losses: &seen}, io.Discard))
		if exact := seen.Of(b).Bytes; b.Loss.Bytes != 3*block || exact != uint64(3-i)*block {
			t.Errorf("backup %d records %d lost bytes, and has %d", b.Sequence, b.Loss.Bytes, exact)
		}
	}
	r.lost = nil
	r.snapshot(24, 3, 23)
	if b := r.write(); increment.Parent == "" || b.Parent != "" || b.HasLoss() {
		t.Errorf("only the repair must begin a new chain, which is whole: %+v", b)
	}
}

// TestChainOfOlderVersion checks that a chain without records of losses is continued, unless the disk has lost blocks.
func TestChainOfOlderVersion(t *testing.T) {
	testenv.PastLoss(t)
	for _, lost := range [][]int{nil, {1}} {
		r := onDirectory(t)
		r.snapshot(4, 1)
		r.forgetLoss(r.write())
		r.lost = lost
		r.snapshot(4, 2)
		if b := r.write(); (b.Parent == "") != (lost != nil) || b.HasLoss() != (lost != nil) {
			t.Errorf("with the lost blocks %v, the next backup is %+v", lost, b)
		}
	}
}

// TestLocksOfLastWholeBackup checks that the last whole backup stays locked while later ones lack data.
func TestLocksOfLastWholeBackup(t *testing.T) {
	testenv.PastLoss(t)
	r := onS3(t)
	r.Policy.Lock, r.noBase = true, true
	whole := r.daily()
	r.lostSince, r.clock = r.clock, r.clock.Add(10*day)
	r.daily()
	must(r.ExtendLocks(t.Context(), diskID))
	if until := r.server.LockedUntil(t, pathOf(t)+"/"+whole.directory()); !until.After(r.clock) {
		t.Errorf("the lock has ended at %v", until)
	}
}

// TestDamageIsReported checks that a writer reports every kind of missing file once, whether or not it could have
// continued the chain, and that it replaces nothing before the report has succeeded.
func TestDamageIsReported(t *testing.T) {
	testenv.SlowRace(t)
	for name, files := range map[string]func(full, last Backup) string{
		"an object":           func(full, _ Backup) string { return full.directory() },
		"the first manifest":  func(full, _ Backup) string { return full.manifestKey() },
		"the newest manifest": func(_, last Backup) string { return last.manifestKey() },
		"all manifests":       func(Backup, Backup) string { return manifestsTree },
	} {
		for _, noBase := range []bool{false, true} {
			r := onDirectory(t)
			full, last := r.daily(), r.daily()
			for _, v := range r.files(files(full, last)) {
				r.replace(v, nil)
			}
			r.noBase = noBase
			var reports []string
			write := func(previous string, result error) (Backup, error) {
				src := r.source()
				src.Previous, src.Damaged = previous, func(problem string) error { reports = append(reports, problem); return result }
				return r.Write(t.Context(), src)
			}
			r.snapshot(4, 1)
			if _, err := write(last.Contents, context.Canceled); !errors.Is(err, context.Canceled) {
				t.Fatalf("without %s, and with a report that fails, the error is %v", name, err)
			}
			b := must(write(last.Contents, nil))
			r.snapshot(4, 2)
			if b = must(write(b.Contents, nil)); len(reports) != 2 || !bytes.Equal(must(r.restore(r.catalog(), b)), r.snapshots[3]) {
				t.Errorf("without %s, the reports are %q", name, reports)
			}
		}
	}
}

// TestNamesAreNotIdentities checks that the last name of a disk selects all its backups, and that a former or reused name does not.
func TestNamesAreNotIdentities(t *testing.T) {
	testenv.PastLoss(t)
	noon := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	made := func(id, diskID, name string, days uint64) Backup {
		return Backup{ID: strings.Repeat(id, 32), Origin: "o", DiskID: diskID, Disk: name, Snapshot: "s" + id, Sequence: days,
			Created: noon.Add(time.Duration(days) * day), Written: noon.Add(time.Duration(days) * day)}
	}
	before, after, other := made("1", "x", "old", 1), made("2", "x", "new", 2), made("3", "y", "old", 3)
	want := func(c *Catalog, disk, name string, at time.Time, b Backup) {
		t.Helper()
		if got, err := c.Find(disk, name, at); got.ID != b.ID {
			t.Errorf("%s@%s is %q, want %q: %v", disk, name, got.ID, b.ID, err)
		}
	}
	c := newCatalog([]Backup{before, after}, nil)
	if len(c.Of("old")) != 2 || len(c.Of("new")) != 2 || len(c.Of("x")) != 2 {
		t.Errorf("the names select %v and %v", c.Of("old"), c.Of("new"))
	}
	want(c, "old", "", time.Time{}, Backup{})
	want(c, "new", "s1", time.Time{}, before)
	want(c, "new", "time", before.Created, before)
	want(c, "old", "time", after.Created, Backup{})

	c = newCatalog([]Backup{before, after, other}, nil)
	want(c, "old", "", time.Time{}, Backup{})
	want(c, "old", "s3", time.Time{}, other)
	want(c, "new", "", time.Time{}, after)

	after.Cut, after.With, other.Cut = "cut", []string{"a name that has changed"}, "cut"
	if missing := newCatalog([]Backup{after, other}, nil).MissingWith(after); missing != nil {
		t.Errorf("the missing disks are %q", missing)
	}
}
