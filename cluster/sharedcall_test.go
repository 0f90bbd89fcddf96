package cluster

import (
	"errors"
	"slices"
	"testing"
)

// TestSharedCall checks that only one query is in flight, and that no caller gets the result of a query that
// began earlier.
func TestSharedCall(t *testing.T) {
	var (
		q     sharedCall
		asked []func(error)
		got   []error
	)
	ask := func(answer func(error)) { asked = append(asked, answer) }
	add := func(n int) {
		for range n {
			q.call(func(err error) { got = append(got, err) }, ask)
		}
	}
	first, second := errors.New("first"), errors.New("second")
	add(1)
	add(1000)
	if len(asked) != 1 {
		t.Fatalf("%d queries at a time", len(asked))
	}
	asked[0](first)
	if !slices.Equal(got, []error{first}) || len(asked) != 2 {
		t.Fatalf("%d results and %d queries after the first", len(got), len(asked))
	}
	asked[1](second)
	if len(got) != 1001 || got[1] != second || got[1000] != second || len(asked) != 2 {
		t.Fatalf("%d results of %d queries", len(got), len(asked))
	}
	add(1)
	if len(asked) != 3 {
		t.Error("a later call starts no query")
	}
}

// TestSyncsShareQueries checks that concurrent calls of Reservations.Sync share a query.
func TestSyncsShareQueries(t *testing.T) { virtual(t, syncsShareQueries) }

func syncsShareQueries(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 8 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	r := c.nodes[1].Reservations(c.nodes[0].State().Disk("data").ID)
	answers := make(chan error, 100)
	for range cap(answers) {
		r.Sync(func(err error) { answers <- err })
	}
	r.table.syncs.mu.Lock()
	together := len(r.table.syncs.waiting)
	r.table.syncs.mu.Unlock()
	if together < cap(answers)/2 {
		t.Errorf("%d of %d wait for one query", together, cap(answers))
	}
	for range cap(answers) {
		if err := <-answers; err != nil {
			t.Fatal(err)
		}
	}
}
