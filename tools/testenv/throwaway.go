package testenv

import (
	"os"
	"syscall"
	"testing"
)

// throwawayVariable is the name of mounts.ThrowawayVariable.
const throwawayVariable = "PETAL_THROWAWAY"

// Tests, and the programs that they start, may keep bricks in memory: some need a small drive, and many systems have /tmp there.
// They also keep their backup stores beside their bricks.
func init() {
	if _, set := os.LookupEnv(throwawayVariable); !set {
		os.Setenv(throwawayVariable, "1")
	}
}

// AsInProduction makes petal refuse unsafe places for data until the test ends.
func AsInProduction(t *testing.T) { t.Setenv(throwawayVariable, "0") }

// InMemory returns a temporary directory on tmpfs, and calls AsInProduction.
func InMemory(t *testing.T) string {
	t.Helper()
	const tmpfsMagic = 0x01021994
	var shm syscall.Statfs_t
	if syscall.Statfs("/dev/shm", &shm) != nil || shm.Type != tmpfsMagic {
		Lacks(t, "/dev/shm is not a tmpfs")
	}
	dir, err := os.MkdirTemp("/dev/shm", "petal-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	AsInProduction(t)
	return dir
}
