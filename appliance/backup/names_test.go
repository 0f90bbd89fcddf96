package backup

import (
	"strings"
	"testing"
	"time"

	"petal/cluster/phrase"
	"petal/tools/testenv"
)

// TestNameAndBackupOfDifferentDisks chooses among the backups of two disks. The first was named a, and is now named c. The second
// was named b, and is now named a.
func TestNameAndBackupOfDifferentDisks(t *testing.T) {
	testenv.PastLoss(t)
	id := func(digit string) string { return strings.Repeat(digit, 32) }
	c := newCatalog([]Backup{
		{ID: id("1"), DiskID: "first", Disk: "a", Snapshot: "monday", Sequence: 1, Chain: 1},
		{ID: id("2"), DiskID: "first", Disk: "c", Snapshot: "tuesday", Sequence: 2, Chain: 2},
		{ID: id("3"), DiskID: "second", Disk: "b", Snapshot: "monday", Sequence: 1, Chain: 1},
	}, nil)
	c.UseNames(Names{"c": "first", "a": "second"})
	for reference, want := range map[string]string{
		"a@" + id("1"): id("1"), // as a list shows it
		"a@" + id("3"): id("3"),
		"b@" + id("3"): id("3"),
		"c":            id("2"),
		"first":        id("2"),
		"a@" + id("2"): "",
		"a@tuesday":    "",
		"c@" + id("3"): "",
		"b":            "",
	} {
		var warnings []string
		b, err := c.Choose(reference, time.Time{}, func(text string) { warnings = append(warnings, text) })
		if b.ID != want || (err == nil) != (want != "") {
			t.Errorf("%s selects %q: %v, with the warnings %q", reference, b.ID, err, warnings)
		}
	}
}

// TestFormerName chooses among the backups of a disk that was named db, and then db-old. Another disk may have been named db since,
// without a backup.
func TestFormerName(t *testing.T) {
	testenv.PastLoss(t)
	id := func(digit string) string { return strings.Repeat(digit, 32) }
	for situation, names := range map[string]Names{"present": {"db-old": "first"}, "deleted": {}, "unknown": nil} {
		c := newCatalog([]Backup{
			{ID: id("1"), DiskID: "first", Disk: "db", Snapshot: "monday", Sequence: 1, Chain: 1},
			{ID: id("2"), DiskID: "first", Disk: "db-old", Snapshot: "tuesday", Sequence: 2, Chain: 2},
		}, nil)
		c.names = names
		for reference, want := range map[string]string{
			"db":            "",
			"db@tuesday":    "",
			"db@monday":     id("1"),
			"db@" + id("1"): id("1"),
			"db-old":        id("2"),
			"db-old@monday": id("1"),
			"first":         id("2"),
		} {
			b, err := c.Choose(reference, time.Time{}, func(string) {})
			if b.ID != want || want == "" && !strings.Contains(phrase.HintOf(err), "db-old or db-old@222222222222") {
				t.Errorf("%s disk: %s selects %q: %v", situation, reference, b.ID, err)
			}
		}
	}
}

// TestNameInSeveralOrigins checks that only an ID chooses between origins, whose present names the catalog does not have.
func TestNameInSeveralOrigins(t *testing.T) {
	testenv.PastLoss(t)
	id := func(digit string) string { return strings.Repeat(digit, 32) }
	monday := time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)
	friday := monday.AddDate(0, 0, 4)
	c := newCatalog([]Backup{
		{ID: id("1"), Origin: "a", DiskID: "first", Disk: "db", Snapshot: "monday", Sequence: 1, Chain: 1, Created: monday, Written: monday, Stored: monday},
		{ID: id("2"), Origin: "b", DiskID: "second", Disk: "db", Snapshot: "friday", Sequence: 1, Chain: 1, Created: friday, Written: friday, Stored: friday},
	}, nil)
	for name, at := range map[string]time.Time{"monday": {}, "2026-01-06": monday.AddDate(0, 0, 2)} {
		if b, err := c.Find("db", name, at); !strings.Contains(phrase.HintOf(err), "--origin") {
			t.Errorf("db@%s selects %q: %v", name, b.ID, err)
		}
	}
	if b, err := c.Find("db", id("1"), time.Time{}); b.ID != id("1") {
		t.Errorf("an ID selects %q: %v", b.ID, err)
	}
}
