// Package surface_test checks that petal keeps its public surface: the command line, the API,
// metrics, configuration keys, formats and the Go packages that other programs import.
//
// Each test lists facts about the code, one to a line, and compares them with a file in testdata.
// A recorded fact that is missing is a broken promise. A new fact is allowed, but must be recorded:
//
//	go test ./appliance/surface -update
//
// The flag only adds lines. Facts contain no help texts, descriptions or messages.
package surface_test

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/appliance/cli"
	"petal/tools/testenv"
)

//testenv:norace The tests compare declarations.

var (
	update = flag.Bool("update", false, "add new facts to the files in testdata")
	binary = flag.String("petal", "", "run the `PROGRAM` of another version in the tests that start petal")
	root   = flag.String("root", "../..", "read the `DIR` of another version in the tests that read source code")
)

// asPetal is an environment variable that makes the test binary run as petal.
const asPetal = "SURFACE_AS_PETAL"

func TestMain(m *testing.M) {
	if os.Getenv(asPetal) != "" {
		os.Exit(cli.Main())
	}
	os.Exit(testenv.WithoutNode{M: m}.Run())
}

// facts is a set of lines.
type facts map[string]bool

// add adds a line, with each run of white space reduced to one space.
func (f facts) add(format string, args ...any) {
	f[strings.Join(strings.Fields(fmt.Sprintf(format, args...)), " ")] = true
}

// check compares the facts with testdata/name.txt.
func (f facts) check(t *testing.T, name string) {
	t.Helper()
	f.checkRenamed(t, name, func(line string) string { return line })
}

// checkRenamed is like check for a surface that allows some renaming. The function current
// rewrites a recorded line to use the current names.
func (f facts) checkRenamed(t *testing.T, name string, current func(line string) string) {
	t.Helper()
	path := filepath.Join("testdata", name+".txt")
	all, added := maps.Clone(f), maps.Clone(f)
	for line := range strings.Lines(readFile(t, path)) {
		line = strings.TrimSuffix(line, "\n")
		all[line] = true
		delete(added, current(line))
		if !f[current(line)] {
			t.Errorf("%s: broken promise, this was removed or changed: %s", path, line)
		}
	}
	if *update {
		if err := os.WriteFile(path, []byte(all.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if len(added) > 0 {
		t.Errorf("%s lacks these new facts; to promise them, run `go test ./appliance/surface -update`:\n%s", path, added)
	}
}

// String returns the lines in sorted order.
func (f facts) String() string {
	return strings.Join(slices.Sorted(maps.Keys(f)), "\n") + "\n"
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
