// Package invariants tells other packages whether to make their expensive checks.
//
// It is a variable and not a build tag, so that the tests share their compiled packages with the program.
package invariants

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Enabled is true in a test binary, unless that runs benchmarks. A test may change it only while no other goroutine reads it.
var Enabled = testing.Testing() && !slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.bench=") })
