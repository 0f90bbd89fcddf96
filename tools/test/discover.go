package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"petal/tools/testenv"
)

// suite is the tests of one package.
type suite struct {
	module, dir string // relative to the root of the repository
	path        string // the import path
	noRace      bool   // the package has the directive //testenv:norace
	processes   bool   // the package has the directive //testenv:processes: its tests start programs, and mostly wait
}

// test is a top-level test, fuzz test or example of a suite.
type test struct {
	*suite
	name   string
	race   bool            // it runs under the race detector
	level  testenv.Level   // the lowest at which it runs, as far as its own statements show
	uses   map[string]bool // the names of package testenv that it may reach
	shares int             // its part of SOAKTIME
}

func (t *test) id() string {
	if t.race {
		return "race:" + t.dir + "." + t.name
	}
	return t.dir + "." + t.name
}

func (t *test) isFuzz() bool { return strings.HasPrefix(t.name, "Fuzz") }

// propertyTest stands in test.uses for package rapid, which gets a fresh seed only in make soak.
const propertyTest = "rapid"

// fuzzTest stands in test.uses for the fuzzing engine.
const fuzzTest = "Fuzz"

// belongsTo reports whether a target includes the test. make ci follows make test, and has only what that leaves out.
// Under the race detector, the tests that are too slow for make test take an hour, so only make soak runs them that way.
func (t *test) belongsTo(target testenv.Level) bool {
	switch target {
	case testenv.LevelTest:
		return !t.race
	case testenv.LevelCI:
		if t.race {
			return t.level == testenv.LevelTest
		}
		return !target.Below(t.level) && (t.module != "." || t.waitsForCI())
	case testenv.LevelSoak:
		if t.race {
			return t.level != testenv.LevelTest && t.level != testenv.LevelSoak
		}
		return t.shares > 0 || t.needsSoak() || t.uses["Timed"] || t.uses[propertyTest]
	}
	return !t.race || t.level == testenv.LevelTest
}

// needsSoak reports whether only make soak runs the test, or a part of it.
func (t *test) needsSoak() bool { return t.uses["Soak"] }

// waitsForCI reports whether make test may leave the test, or a part of it, to make ci.
func (t *test) waitsForCI() bool {
	for name := range t.uses {
		if levelOf(name) == testenv.LevelCI {
			return true
		}
	}
	return false
}

// levelOf returns the level to which a name of package testenv leaves a test.
func levelOf(name string) testenv.Level {
	levels := map[string]testenv.Level{"CI": testenv.LevelCI, "Long": testenv.LevelLong, "Soak": testenv.LevelSoak}
	return cmp.Or(levels[name], testenv.Sources[testenv.Tool(name)].From, testenv.LevelTest)
}

// discover finds the tests in the source, so that their tools can be checked before anything is compiled. It lists a test a second
// time if it also runs under the race detector.
func discover(modules []string) (tests []*test, _ error) {
	for _, module := range modules {
		for _, race := range []bool{false, true} {
			found, err := discoverBuild(module, race)
			if err != nil {
				return nil, err
			}
			tests = append(tests, found...)
		}
	}
	return tests, nil
}

func discoverBuild(module string, race bool) ([]*test, error) {
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	tags := ""
	if race {
		tags = "race"
	}
	list := exec.Command("go", "-C", module, "list", "-find", "-tags", tags, "-json=Dir,ImportPath,TestGoFiles,XTestGoFiles", "./...")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list in %s: %w", module, err)
	}
	var tests []*test
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); {
		var p struct {
			Dir, ImportPath           string
			TestGoFiles, XTestGoFiles []string
		}
		if err := packages.Decode(&p); err != nil {
			return nil, err
		}
		s := &suite{module: module, path: p.ImportPath}
		if s.dir, err = filepath.Rel(root, p.Dir); err != nil {
			return nil, err
		}
		found, err := s.read(slices.Concat(p.TestGoFiles, p.XTestGoFiles))
		if err != nil {
			return nil, err
		}
		for _, t := range found {
			t.race = race
		}
		if !race || !s.noRace && !s.processes {
			tests = append(tests, found...)
		}
	}
	return tests, nil
}

var (
	testName      = regexp.MustCompile(`^(Test|Fuzz|Example)(\P{Ll}|$)`)
	exampleOutput = regexp.MustCompile(`(?i)//\s*(unordered )?output:`)
)

// read sets the properties of the suite from its files, and returns its tests.
func (s *suite) read(files []string) ([]*test, error) {
	var tests []*test
	declared := map[string]*declaration{}
	for _, name := range files {
		path := filepath.Join(s.dir, name)
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		s.noRace = s.noRace || bytes.Contains(text, []byte("\n//testenv:norace"))
		s.processes = s.processes || bytes.Contains(text, []byte("\n//testenv:processes"))
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			name := f.Name.Name
			if declared[name] == nil {
				declared[name] = &declaration{}
			}
			ast.Inspect(f, declared[name].note)
			onlyCompiled := strings.HasPrefix(name, "Example") && !exampleOutput.Match(text[f.Pos()-1:f.End()-1])
			if f.Recv == nil && testName.MatchString(name) && name != "TestMain" && !onlyCompiled {
				tests = append(tests, &test{suite: s, name: name, level: declaredLevel(f), uses: map[string]bool{}, shares: declared[name].shares})
			}
		}
	}
	for _, t := range tests {
		t.follow(t.name, declared, map[string]bool{})
		if t.isFuzz() {
			t.shares, t.uses[fuzzTest] = 1, true
		}
		if t.shares <= 0 && t.uses["Search"] {
			return nil, fmt.Errorf("%s would never search: call testenv.Search in the test itself, with a positive number", t.id())
		}
		if slices.Contains(declared[t.name].uses, "PastLoss") && testenv.LevelCI.Below(t.level) {
			return nil, fmt.Errorf("%s guards against a past loss, so it must run in CI, but it is left to make %s", t.id(), t.level)
		}
	}
	return tests, nil
}

// declaredLevel returns the highest level to which a test leaves itself unconditionally.
func declaredLevel(f *ast.FuncDecl) testenv.Level {
	level := testenv.LevelTest
	for _, statement := range f.Body.List {
		ast.Inspect(statement, func(n ast.Node) bool {
			if l := levelOf(testenvName(n)); level.Below(l) {
				level = l
			}
			switch n.(type) {
			case *ast.BlockStmt, *ast.FuncLit:
				return false
			}
			return true
		})
	}
	return level
}

// declaration holds what the functions and methods of one name mention. Types are ignored, so a test may seem to use
// more than it does, which at worst installs a tool.
type declaration struct {
	names  []string // all identifiers
	uses   []string // those of package testenv
	shares int      // the argument of testenv.Search
}

func (d *declaration) note(n ast.Node) bool {
	if name := testenvName(n); name != "" {
		d.uses = append(d.uses, name)
	}
	switch n := n.(type) {
	case *ast.Ident:
		d.names = append(d.names, n.Name)
		if n.Name == propertyTest {
			d.uses = append(d.uses, propertyTest)
		}
	case *ast.CallExpr:
		if testenvName(n.Fun) == "Search" && len(n.Args) == 2 {
			if literal, ok := n.Args[1].(*ast.BasicLit); ok {
				d.shares, _ = strconv.Atoi(literal.Value) // read reports a zero
			}
		}
	}
	return true
}

// testenvName returns X if the node is testenv.X.
func testenvName(n ast.Node) string {
	if selector, ok := n.(*ast.SelectorExpr); ok {
		if pkg, ok := selector.X.(*ast.Ident); ok && pkg.Name == "testenv" {
			return selector.Sel.Name
		}
	}
	return ""
}

// follow adds what a function uses, directly or through other functions of its package.
func (t *test) follow(name string, declared map[string]*declaration, seen map[string]bool) {
	d := declared[name]
	if d == nil || seen[name] {
		return
	}
	seen[name] = true
	for _, used := range d.uses {
		t.uses[used] = true
	}
	for _, next := range d.names {
		t.follow(next, declared, seen)
	}
}
