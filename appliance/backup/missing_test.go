package backup

import (
	"strings"
	"testing"

	"petal/tools/testenv"
)

// TestDamageInEarlierChains checks that missing files of any chain are reported, and only once.
func TestDamageInEarlierChains(t *testing.T) {
	testenv.SlowRace(t)
	for victim := range 6 {
		r := onDirectory(t)
		r.Policy.Keep = 100 * day
		for range 7 { // chains of two backups, and the beginning of a fourth
			r.daily()
		}
		damaged := r.catalog().Backups[victim]
		r.replace(r.files(damaged.directory())[0], nil)
		var reports []string
		for n := 1; n <= 6; n++ {
			r.snapshot(4, 1)
			src := r.source()
			src.Damaged = func(problem string) error { reports = append(reports, problem); return nil }
			if b := must(r.Write(t.Context(), src)); b.Chain != 7 {
				t.Fatal("the last chain is not continued")
			}
			if n >= 3 && (len(reports) != 1 || !strings.Contains(reports[0], damaged.String())) {
				t.Fatalf("%d backups after the damage to backup %d, the reports are %q", n, damaged.Sequence, reports)
			}
		}
	}
}
