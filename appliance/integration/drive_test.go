package integration

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestReplaceDrive replaces the only brick of a running node under verified load: first after its drive has
// disappeared during a restart, and then while it works. The last brick must hold all data.
func TestReplaceDrive(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	const victim = 3
	path := func(name string) string { return filepath.Join(d.dir, "n3", name) }
	l := d.loadOn(1, 2, scaledLoad())
	d.play("kill", victim)
	if err := os.RemoveAll(path("brick")); err != nil {
		t.Fatal(err)
	}
	d.play("start", victim)
	eventually(t, healLimit, "status prints the fix", func() bool {
		return strings.Contains(d.at(1, "cluster", "status").stdout, "petal drive replace "+path("brick")+" --drive DRIVE")
	})
	pid := d.pidOf(victim)
	for _, step := range [][2]string{{"brick", "second"}, {"second", "third"}} {
		eventually(t, healLimit, "the node has a lease", func() bool {
			st, err := d.clientOf(victim).Status(context.Background())
			return err == nil && st.Cluster.Lease
		})
		if o := d.at(victim, "brick", "replace", path(step[0]), "--with", path(step[1]), "--force"); o.status != 0 {
			t.Fatalf("replacing %s: %+v", step[0], o)
		}
		d.awaitHealthyAt(1)
	}
	l.finish()
	st, err := d.clientOf(victim).Status(context.Background())
	if err != nil || st.PID != pid || len(st.Bricks) != 1 || st.Bricks[0].Path != path("third") || len(st.Problems) > 0 {
		t.Errorf("the node: %v, %+v", err, st)
	}
	text, err := os.ReadFile(path("petal.toml"))
	if err != nil || !slices.Contains(strings.Fields(string(text)), `"`+path("third")+`"`) || strings.Count(string(text), "[[brick]]") != 1 {
		t.Errorf("petal.toml: %v\n%s", err, text)
	}
	d.wantWhole(victim)
}

// TestReplaceDriveWhileNodeIsDown checks that the progress of a replacement names a dead node that shares data with
// the old brick.
func TestReplaceDriveWhileNodeIsDown(t *testing.T) {
	testenv.Long(t)
	s, n := newRack(t, 3)
	n[0].awaitHealthy(3)
	n[0].fill("mirrored", "mirror3", "4MiB")
	next := t.TempDir()
	n[2].kill()
	n[0].awaitFix("--replace n3")
	s.want(n[0].petal("brick", "add", next, "--force", "--journal", "256MiB"), "")
	step, err := n[0].client().ReplaceBrick(t.Context(), api.BrickReplacement{Old: n[0].brick, New: next})
	if err != nil || !slices.Equal(step.Down, []string{"n3"}) {
		t.Errorf("%+v, %v", step, err)
	}
}
