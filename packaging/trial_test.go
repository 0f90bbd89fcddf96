// Package packaging tests petal's packages on a fresh Debian. Unlike package integration, it uses the machine's
// network, to download Debian.
//
//testenv:processes
package packaging

import (
	"os"
	"os/exec"
	"testing"

	"petal/tools/testenv"
)

// TestPackages lints, installs, upgrades and removes the packages, and runs TestReadme with them.
func TestPackages(t *testing.T) {
	testenv.Long(t)
	testenv.Uncached() // other programs do all the work
	if os.Geteuid() != 0 {
		testenv.Lacks(t, "a fresh Debian needs root")
	}
	testenv.Need(t, testenv.Debootstrap)
	testenv.Need(t, testenv.Packages)
	for _, args := range [][]string{
		{"go", "test", "-c", "-vet=off", "-tags=trial", "-o", "bin/petal-trial.run", "./appliance/integration"},
		{"tools/test/bare.sh", "tools/test/trial.sh"},
	} {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir = ".."
		cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
		if err := cmd.Run(); err != nil {
			t.Fatalf("%v: %v", args, err)
		}
	}
}
