package table

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

//testenv:norace The package starts no goroutines.

// TestTableTwin checks that the versions of a table behave like copied maps, and that since reports all
// differences.
func TestTableTwin(t *testing.T) {
	type version struct {
		table Table[string, int, ByText]
		twin  map[string]int
	}
	r := rand.New(rand.NewPCG(1, 2))
	versions := []version{{twin: map[string]int{}}}
	for i := range 3000 {
		from := versions[r.IntN(len(versions))]
		next := version{from.table, maps.Clone(from.twin)}
		for range 1 + r.IntN(4) {
			k := string(rune('a' + r.IntN(200)))
			if r.IntN(3) == 0 {
				next.table.Remove(k)
				delete(next.twin, k)
			} else {
				next.table.Set(k, i)
				next.twin[k] = i
			}
		}
		if versions = append(versions, next); len(versions) > 50 {
			versions = slices.Delete(versions, 0, 1)
		}
	}
	for _, v := range versions {
		var keys []string
		for k, x := range v.table.All() {
			if v.twin[k] != x || v.table.Get(k) != x {
				t.Fatalf("%q is %d, want %d", k, x, v.twin[k])
			}
			keys = append(keys, k)
		}
		if !slices.Equal(keys, slices.Sorted(maps.Keys(v.twin))) || v.table.Len() != len(keys) {
			t.Fatalf("keys %q of %v", keys, v.twin)
		}
		old := versions[r.IntN(len(versions))]
		got := maps.Clone(old.twin)
		v.table.Since(&old.table, func(k string, then, now int) {
			if then != old.twin[k] || now != v.twin[k] {
				t.Errorf("%q went from %d to %d, not from %d to %d", k, old.twin[k], v.twin[k], then, now)
			}
			if got[k] = now; now == 0 {
				delete(got, k)
			}
		})
		if !maps.Equal(got, v.twin) {
			t.Fatalf("not all changes are told: %v, want %v", got, v.twin)
		}
	}
}

// TestTableShares checks that the cost of a change does not grow with the table.
func TestTableShares(t *testing.T) {
	var a Table[string, int, ByText]
	for i := range 100_000 {
		a.Set(string(rune(i+1)), i+1)
	}
	b := a
	b.Set("one more", 1)
	b.Remove(string(rune(500)))
	looked := 0
	if b.Since(&a, func(string, int, int) { looked++ }); looked < 2 || looked > 500 {
		t.Errorf("%d looked at for 2 changes of %d", looked, a.Len())
	}
}
