package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/cluster/mounts"
	"petal/tools/testenv"
)

// TestNoStoreOnBareMountPoint checks that a directory does not become a store while its share is not mounted.
func TestNoStoreOnBareMountPoint(t *testing.T) {
	testenv.PastLoss(t)
	etc, share := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(etc, "fstab"), []byte("nas:/backups "+share+" nfs nofail\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	defer func(was string) { mounts.Etc = was }(mounts.Etc)
	mounts.Etc = etc
	err := directory(share).mark(t.Context())
	if left, _ := os.ReadDir(share); err == nil || !strings.Contains(err.Error(), "not mounted") || len(left) > 0 {
		t.Errorf("the store reports %v, and has the files %v", err, left)
	}
}

// TestLocalDirectory checks that the path for ReadWritePaths= lies above a share, whether that is mounted or not.
func TestLocalDirectory(t *testing.T) {
	etc, shares := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(etc, "fstab"), []byte("nas:/backups "+shares+"/nas nfs nofail\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	defer func(was string) { mounts.Etc = was }(mounts.Etc)
	mounts.Etc = etc
	for dir, want := range map[string]string{shares + "/nas/petal": shares, "/proc/sys": "/", "/absent/petal": "/absent/petal"} {
		if got := LocalDirectory(dir); got != want {
			t.Errorf("%s: got %s, want %s", dir, got, want)
		}
	}
}
