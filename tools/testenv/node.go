package testenv

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// WithoutNode runs tests whose commands must not reach a node that is installed on the machine.
// The TestMain of each package that lets a command choose its node uses it.
type WithoutNode struct{ M *testing.M }

// Run is like testing.M.Run, but PETAL_ADMIN names a socket that does not exist.
func (w WithoutNode) Run() int {
	dir, err := os.MkdirTemp("", "petal-no-node-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	os.Setenv("PETAL_ADMIN", filepath.Join(dir, "none.sock"))
	os.Unsetenv("PETAL_NODE")
	return w.M.Run()
}
