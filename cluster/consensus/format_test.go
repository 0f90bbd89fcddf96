package consensus

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
)

// TestMark checks that the state file gets format 3, which petal 0.1 refuses, before the log gets the entry
// that upgrades the last member, and that it keeps this format.
func TestMark(t *testing.T) {
	disk := vfs.NewMemory(64 << 20)
	g, err := single(disk, still{})
	if err != nil {
		t.Fatal(err)
	}
	id := meta.ID{7}
	if err := g.Bootstrap(&metapb.Init{ClusterId: id[:], NodeName: "n1", Release: 2}); err != nil {
		t.Fatal(err)
	}
	if err := proposeAlone(g, disk1("a")); err != nil {
		t.Fatal(err)
	}
	format := func(want uint32) {
		t.Helper()
		if _, got, err := readStateFile(disk, "meta"); got != want || err != nil {
			t.Fatalf("format %d, %v, want %d", got, err, want)
		}
	}
	format(2)
	var write func()
	g.cfg.Background = func(f func()) { write = f }
	upgraded, last := false, g.log.Next()
	g.ProposeAsync(meta.Command(&metapb.Start{Node: 1, Release: 3}), func(_ *meta.State, err error) { upgraded = err == nil })
	for g.Step() {
	}
	if write == nil || upgraded || g.log.Next() != last {
		t.Fatalf("the mark is being written: %v; the log advanced from %d to %d, upgraded: %v", write != nil, last, g.log.Next(), upgraded)
	}
	write()
	format(3)
	for g.Step() {
	}
	if !upgraded || g.State().Release() != 3 {
		t.Errorf("upgraded: %v, to release %d", upgraded, g.State().Release())
	}
	g.Close()
	if g, err = single(disk, still{}); err != nil {
		t.Fatal(err)
	}
	g.Close()
	format(3)
}
