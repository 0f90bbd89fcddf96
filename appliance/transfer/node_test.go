package transfer

import (
	"context"
	"path/filepath"
	"testing"

	"petal/cluster"
	"petal/cluster/times"
)

// loneNode opens a node that runs alone, and closes it when the test ends.
func loneNode(t *testing.T) *cluster.Node { return loneNodeIn(t, t.TempDir(), "brick") }

// loneNodeIn is loneNode with the given directory and names of bricks.
func loneNodeIn(t *testing.T, dir string, names ...string) *cluster.Node {
	var bricks []cluster.BrickOptions
	for _, name := range names {
		bricks = append(bricks, cluster.BrickOptions{Path: filepath.Join(dir, name), Journal: 64 << 20, Segment: 4 << 20, Capacity: 256 << 20})
	}
	node, err := cluster.Open(cluster.Options{Dir: filepath.Join(dir, "node"), Name: "n1", CacheBytes: 4 << 20,
		Times: times.Default().Scale(15), Bricks: bricks})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close(context.Background()) })
	return node
}
