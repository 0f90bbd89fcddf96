package cluster

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"petal/cluster/brick"
	"petal/cluster/mounts"
	"petal/tools/testenv"
)

// TestBareMountPoints checks that neither a node's directory nor a brick is created where a drive should be mounted.
func TestBareMountPoints(t *testing.T) {
	testenv.PastLoss(t)
	etc, drive := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(etc, "fstab"), []byte("UUID=1 "+drive+" xfs nofail\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	defer func(was string) { mounts.Etc = was }(mounts.Etc)
	mounts.Etc = etc
	bare, log := filepath.Join(drive, "petal"), slog.New(slog.DiscardHandler)
	for what, dirs := range map[string][2]string{"directory": {bare, t.TempDir()}, "brick": {t.TempDir(), bare}} {
		bricks := []BrickOptions{{Path: dirs[1], Journal: 16 << 20, Segment: 1 << 20}}
		n, err := Open(Options{Dir: dirs[0], Name: "n1", Log: log, CacheBytes: 1 << 20, Bricks: bricks})
		if err == nil {
			n.Close(t.Context())
		}
		if left, _ := os.ReadDir(drive); !errors.As(err, new(*mounts.Error)) || len(left) > 0 {
			t.Fatalf("with the %s on the drive, the start reports %v, and has created %v", what, err, left)
		}
	}
	if err := errors.Join(os.Mkdir(bare, 0o700), os.WriteFile(filepath.Join(bare, brick.CreateMarker), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := openBrickDir(bare, log); err != nil {
		t.Errorf("a directory that `petal drive add --force` has prepared: %v", err)
	}
}

// TestNoNewBrickInMemory checks that a node creates no brick on tmpfs, and still opens one that it has there.
func TestNoNewBrickInMemory(t *testing.T) {
	testenv.PastLoss(t)
	drive, dir := testenv.InMemory(t), t.TempDir()
	start := func() error {
		bricks := []BrickOptions{{Path: filepath.Join(drive, "brick"), Journal: 16 << 20, Segment: 1 << 20}}
		n, err := Open(Options{Dir: dir, Name: "n1", Log: slog.New(slog.DiscardHandler), CacheBytes: 1 << 20, Bricks: bricks})
		if err != nil {
			return err
		}
		defer n.Close(t.Context())
		if len(n.storage.Load().bricks) != 1 {
			return errors.New("the brick is not open")
		}
		return nil
	}
	err := start()
	if left, _ := os.ReadDir(drive); !errors.As(err, new(*mounts.MemoryError)) || len(left) > 0 {
		t.Fatalf("the start reports %v, and has created %v", err, left)
	}
	for _, allowed := range []string{"1", "0"} {
		t.Setenv(mounts.ThrowawayVariable, allowed)
		if err := start(); err != nil {
			t.Fatalf("with %s=%s: %v", mounts.ThrowawayVariable, allowed, err)
		}
	}
}
