package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"petal/tools/testenv"
)

// installTools installs what the tests need. A tool that stays missing is an error in a strict run. Otherwise the
// tests that need it will report their skips.
func (o *options) installTools(tests []*test) error {
	var tools []testenv.Tool
	var packages []string
	for _, tool := range slices.Sorted(maps.Keys(testenv.Sources)) {
		needs := func(t *test) bool {
			return !o.level.Below(t.level) && t.uses[string(tool)] || tool == testenv.Compiler && t.race
		}
		if slices.ContainsFunc(tests, needs) && !o.level.Below(testenv.Sources[tool].From) {
			tools = append(tools, tool)
			packages = append(packages, tool.MissingPackages()...)
		}
	}
	if len(tools) == 0 {
		return nil
	}
	fmt.Fprintf(o.out, "checking %d tools; the first run downloads them\n", len(tools))
	problems := o.installPackages(packages)
	for _, tool := range tools {
		problems = errors.Join(problems, tool.Fetch())
	}
	if problems != nil && o.strict {
		return fmt.Errorf("%w\nno test has run; with STRICT=0, the tests that need these tools are skipped", problems)
	}
	if problems != nil {
		fmt.Fprintln(o.out, problems)
	}
	return nil
}

// installPackages installs Debian packages if this is a Debian system and the user is root. It also gets apt's lists
// if there are none, because the scripts of the tools download packages.
func (o *options) installPackages(packages []string) error {
	lists, _ := filepath.Glob("/var/lib/apt/lists/*Packages*")
	if _, err := exec.LookPath("apt-get"); err != nil || os.Geteuid() != 0 || len(packages) == 0 && len(lists) > 0 {
		return nil
	}
	script := "apt-get -q update && DEBIAN_FRONTEND=noninteractive apt-get -qy install --no-install-recommends " + strings.Join(packages, " ")
	fmt.Fprintln(o.out, script)
	if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
		return fmt.Errorf("apt-get: %w\n%s", err, out)
	}
	return nil
}
