package cli

import (
	"strings"
	"testing"
)

// countingWriter collects text and counts the writes.
type countingWriter struct {
	strings.Builder
	writes int
}

func (w *countingWriter) Write(b []byte) (int, error) {
	w.writes++
	return w.Builder.Write(b)
}

// TestColumns checks that a table is aligned, and that a long table needs no write or allocation for each row.
func TestColumns(t *testing.T) {
	headers, rows := []string{"name", "", ">size", "note"}, [][]string{{"日本", "x", "1", ""}, {"é", "", "12345", "a b"}}
	var w countingWriter
	columns(&w, headers, rows)
	if want := "NAME      SIZE  NOTE\n日本  x      1\né        12345  a b\n"; w.String() != want || w.writes != 1 {
		t.Errorf("in %d writes\n%s\nwant\n%s", w.writes, &w, want)
	}
	for range 1000 {
		rows = append(rows, []string{"a", "b", "c", "d"})
	}
	if n := testing.AllocsPerRun(3, func() { columns(&w, headers, rows) }); n > 100 {
		t.Errorf("%d rows take %v allocations", len(rows), n)
	}
}
