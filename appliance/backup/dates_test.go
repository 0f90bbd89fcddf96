package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
	"petal/tools/testenv"
)

const year = 365 * day

// TestChoiceByTime makes a backup on each day from 1 on. A word of "clocks" gives the errors of the node's clock and of the store's at
// one backup, and a further error of the node's at its snapshot, in hours. The characters of "want" are the backups that are chosen
// for the noon of day 0, 1 and so on. A question mark is a refusal, which must offer the right backup.
func TestChoiceByTime(t *testing.T) {
	testenv.PastLoss(t)
	start := time.Now().Add(-10 * day).Truncate(time.Second)
	for _, x := range []struct{ name, clocks, want string }{
		{"right clocks", "0/0 0/0 0/0", "0123"},
		{"a node is years behind", "0/0 -30000/0 0/0 0/0", "0?234"},
		{"it is behind for the newest", "0/0 0/0 -30000/0", "01?3"},
		{"it is behind for the oldest", "-30000/0 0/0 0/0", "?123"},
		{"it is behind for the only one", "-30000/0", "?1"},
		{"it stays behind", "0/0 -30000/0 -30000/0 -30000/0", "0???4"},
		{"it is always behind", "-48/0 -48/0 -48/0", "???3"},
		{"it is hours behind", "0/0 -18/0 0/0", "0?23"},
		{"it is corrected before the first upload", "0/0/-30000 0/0", "?12"},
		{"it is corrected before a later upload", "0/0 0/0/-30000 0/0", "0?23"},
		{"it is set back before an upload", "0/0 0/0/9000 0/0", "01?3"},
		{"the store has the same clock", "0/0 -30000/-30000 0/0", "???3"},
		{"a node is a year ahead", "0/0 9000/0 0/0", "01?3"},
		{"the store is ahead with it", "0/0 9000/9000 0/0", "????"},
		{"a store is ahead once", "0/0 0/9000 0/0", "01?3"},
		{"a store is behind once", "0/0 0/-9000 0/0", "0?23"},
		{"a store is always ahead", "0/9000 0/9000 0/9000", "0???"},
		{"the store was copied", "0/80 0/56 0/32 0/8 0/0", "0???45"},
		{"the copy has a wrong date", "0/80 -30000/56 0/32 0/8 0/0", "0???45"},
		{"the copy has a wrong date that is in order", "0/80 -18/56 0/32 0/8 0/0", "0???45"},
	} {
		var all []Backup
		for i, word := range strings.Fields(x.clocks) {
			var node, store, snapshot time.Duration
			fmt.Sscanf(word, "%d/%d/%d", &node, &store, &snapshot)
			made := start.Add(time.Duration(i+1) * day)
			all = append(all, Backup{ID: fmt.Sprintf("%012d", i+1), DiskID: diskID, Disk: "data", Sequence: uint64(i + 1),
				Created: made.Add((node + snapshot - 1) * time.Hour), Written: made.Add(node * time.Hour), Stored: made.Add(store * time.Hour)})
		}
		c, got := newCatalog(all, nil), ""
		for i := range len(x.want) {
			at := start.Add(time.Duration(i)*day + day/2)
			b, err := c.Choose("data@time", at, func(string) {})
			if plain, _ := c.Find("data", "", at); plain.ID != b.ID {
				t.Errorf("%s: without a text after the name, day %d gives backup %d", x.name, i, plain.Sequence)
			}
			if !api.IsKind(err, api.Invalid) {
				got += fmt.Sprint(b.Sequence)
				continue
			}
			got += "?"
			if i == 0 {
				continue
			}
			right := all[i-1]
			if b, _ = c.Choose(right.String(), at, func(string) {}); b.ID != right.ID || !strings.Contains(phrase.HintOf(err), right.String()) {
				t.Errorf("%s: day %d has no way to %s: %s", x.name, i, right, phrase.HintOf(err))
			}
		}
		if got != x.want {
			t.Errorf("%s: chose %s, want %s", x.name, got, x.want)
		}
	}
}

// dailyWithError is daily for a store in a directory whose clock is right, while that of the node has the given error.
func (r *rig) dailyWithError(wrong time.Duration) Backup {
	r.Helper()
	r.clock = r.clock.Add(day)
	return r.backUpWithError(wrong)
}

func (r *rig) backUpWithError(wrong time.Duration) Backup {
	r.Helper()
	right := r.clock
	r.clock = right.Add(wrong)
	r.snapshot(4, 1+len(r.snapshots)%4)
	b := r.write()
	r.ok(os.Chtimes(filepath.Join(r.config.URL, b.manifestKey()), right, right))
	must(r.Prune(r.Context(), diskID))
	r.clock = right
	return b
}

// TestRetentionWithWrongDate checks that one wrong date deletes no backup early, and keeps none for long.
func TestRetentionWithWrongDate(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, wrong := range []time.Duration{year, -3 * year} {
		for _, wrongDay := range []uint64{5, 6} {
			r := onDirectory(t) // a chain has two daily backups, and each is kept for three days
			for today := uint64(1); today <= 14; today++ {
				if today == wrongDay {
					r.dailyWithError(wrong)
				} else {
					r.dailyWithError(0)
				}
				all := r.catalog().Backups
				if n := uint64(len(all)); n < min(today, 3) || n > 6 || all[0].Sequence != today-n+1 {
					t.Fatalf("with an error of %v on day %d, day %d has %d backups, from number %d on", wrong, wrongDay, today, n, all[0].Sequence)
				}
			}
			r.restoreAll()
		}
	}
}

// TestAlternatingClocks has two nodes with different calendars take turns, within minutes.
func TestAlternatingClocks(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	r.noBase = true
	for i := range 7 {
		r.clock = r.clock.Add(time.Minute)
		r.backUpWithError(time.Duration(i%2) * year)
	}
	r.wantSequences(1, 2, 3, 4, 5, 6, 7)
}

// backUpOnSharedClock moves the clock of both the node and the store, makes a backup, and deletes the expired ones.
func (r *rig) backUpOnSharedClock(jump time.Duration) {
	r.Helper()
	r.clock = r.clock.Add(jump)
	r.backUpWithError(0)
}

// TestSharedClockJumpsBackAndForth has a machine that starts with a wrong calendar again and again, and holds its own store.
func TestSharedClockJumpsBackAndForth(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	r.noBase = true
	r.backUpOnSharedClock(0)
	for range 4 {
		r.backUpOnSharedClock(year)
		r.backUpOnSharedClock(-year)
	}
	r.wantSequences(1, 2, 3, 4, 5, 6, 7, 8, 9)
	for range 5 { // the backups with a future date stay two intervals longer
		r.backUpOnSharedClock(day)
	}
	r.wantSequences(12, 13, 14)
}

// TestSharedClockKeepsJumping has a clock that jumps forward again and again while the node runs, also by less than two intervals.
func TestSharedClockKeepsJumping(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, jump := range []time.Duration{year, day} {
		r := onDirectory(t)
		r.noBase = true
		elapsed := time.Duration(0)
		r.Stopwatch = func() Stopwatch { return Stopwatch{"node", elapsed.Milliseconds()} }
		for range 6 {
			elapsed += time.Minute
			r.backUpOnSharedClock(jump)
		}
		r.wantSequences(1, 2, 3, 4, 5, 6)
		for range 4 {
			elapsed += day
			r.backUpOnSharedClock(day)
		}
		r.wantSequences(8, 9, 10)
	}
}

// TestJumpBeforePrune checks that a node which starts with a calendar that is ahead deletes nothing.
func TestJumpBeforePrune(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	r.noBase = true
	for range 3 {
		r.dailyWithError(0)
	}
	r.clock = r.clock.Add(year)
	must(r.Prune(t.Context(), diskID))
	r.wantSequences(1, 2, 3)
}

// TestExemptionWithWrongDates checks that exactly the backups from before a disk has joined a policy stay, whichever date is wrong.
func TestExemptionWithWrongDates(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, x := range []struct{ earlier, joined, later time.Duration }{{earlier: year}, {joined: -year}, {joined: year}, {later: -year}} {
		r := onDirectory(t)
		r.noBase = true
		r.dailyWithError(0)
		r.dailyWithError(x.earlier)
		r.ExpireFrom = map[string]time.Time{diskID: r.clock.Add(time.Hour + x.joined)}
		r.dailyWithError(0)
		r.dailyWithError(x.later)
		for range 5 {
			r.dailyWithError(0)
		}
		t.Log(x)
		r.wantSequences(1, 2, 7, 8, 9)
	}
}

// TestExemptionOfUnreadableManifests checks that backups are exempt although their manifests cannot be read when that is decided.
func TestExemptionOfUnreadableManifests(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	r.noBase = true
	r.dailyWithError(0)
	r.dailyWithError(0)
	second := r.catalog().Backups[1]
	r.KnownDamage = func(string) []Finding {
		return []Finding{{ID: unreadablePrefix + second.ID, Sequence: second.Sequence}}
	}
	end := r.failReads(api.Unavailable, second.manifestKey())
	r.ExpireFrom = map[string]time.Time{diskID: r.clock.Add(time.Hour)}
	r.dailyWithError(0)
	end()
	r.KnownDamage = nil
	for range 6 {
		r.dailyWithError(0)
	}
	r.wantSequences(1, 2, 7, 8, 9)
}

// TestLossWithWrongDate checks that the last backup from before a loss stays although the repair has a date long past.
func TestLossWithWrongDate(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	r.noBase = true
	r.dailyWithError(0)
	r.lostSince = r.clock
	for range 4 {
		r.dailyWithError(0)
	}
	r.lostSince = time.Time{}
	r.dailyWithError(-year)
	r.dailyWithError(0)
	if first := r.catalog().Backups[0]; first.Sequence != 1 {
		t.Errorf("a day after the repair, the oldest backup is number %d", first.Sequence)
	}
}

// TestBeforeWithStoreBehind checks that a store whose clock is behind does not let later backups and settings pass for earlier ones.
func TestBeforeWithStoreBehind(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t) // its files have the present time
	for range 3 {
		r.daily()
		r.saveSettings("", year, 0)
	}
	before := r.clock.Add(-day / 2)
	if list := must(r.Store.List(t.Context(), Filter{Before: before})).Backups; len(list) != 2 {
		t.Errorf("%d backups are listed", len(list))
	}
	if saved := must(r.Store.LastSettings(t.Context(), OriginOf(r.Secret), before)); saved.Sequence != 2 {
		t.Errorf("the settings have the number %d", saved.Sequence)
	}
}

func TestSettingsDatedAhead(t *testing.T) {
	r := onDirectory(t)
	for _, step := range []time.Duration{year, -year, time.Hour, time.Hour} {
		r.clock = r.clock.Add(step)
		r.saveSettings("", 90*time.Minute, 0)
	}
	r.ok(r.PruneSettings(t.Context()))
	if first := must(r.ownSettings(t.Context()))[0]; first.sequence != 3 {
		t.Errorf("the oldest settings have the number %d", first.sequence)
	}
}
