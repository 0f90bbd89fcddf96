package api

import (
	"flag"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// library lists the directories that a program compiles when it imports this package.
var library = []string{".", "internal/protocol"}

// TestStandardLibraryOnly checks that the client brings no dependencies into a program.
func TestStandardLibraryOnly(t *testing.T) {
	system := buildContext(t, "linux")
	for _, dir := range library {
		pkg, err := build.ImportDir(dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range pkg.Imports {
			if _, err := system.ImportDir(filepath.Join(system.GOROOT, "src", path), 0); err != nil &&
				!strings.HasSuffix(path, "/appliance/api/internal/protocol") {
				t.Errorf("%s imports %s, which is not in the standard library", dir, path)
			}
		}
	}
}

func buildContext(t *testing.T, goos string) build.Context {
	goroot, err := exec.Command("go", "env", "GOROOT").Output() // a test built with -trimpath does not know it
	if err != nil {
		t.Fatal(err)
	}
	system := build.Default
	system.GOROOT, system.GOOS, system.GOARCH, system.CgoEnabled = strings.TrimSpace(string(goroot)), goos, "amd64", false
	return system
}

// TestNothingRegistered checks that importing the package adds no HTTP handlers and no flags to a
// program. Importing net/http/pprof or expvar, even indirectly, would add handlers.
func TestNothingRegistered(t *testing.T) {
	for _, path := range []string{"/", "/debug/pprof/", "/debug/vars", "/debug/requests", "/metrics"} {
		if _, pattern := http.DefaultServeMux.Handler(httptest.NewRequest("GET", path, nil)); pattern != "" {
			t.Errorf("http.DefaultServeMux serves %s", pattern)
		}
	}
	flag.VisitAll(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") {
			t.Errorf("the flag -%s is registered", f.Name)
		}
	})
}

// sourceImporter type-checks packages from source for one operating system. For the standard
// library it checks only the declarations, which is much faster than compiling it.
type sourceImporter struct {
	system   build.Context
	files    *token.FileSet
	packages map[string]*types.Package
}

func (s *sourceImporter) Import(path string) (*types.Package, error) {
	if s.packages[path] != nil {
		return s.packages[path], nil
	}
	if strings.HasSuffix(path, "/appliance/api/internal/protocol") {
		return s.check(path, "internal/protocol", true)
	}
	dir := filepath.Join(s.system.GOROOT, "src", path)
	if strings.HasPrefix(path, "golang.org/") {
		dir = filepath.Join(s.system.GOROOT, "src", "vendor", path)
	}
	return s.check(path, dir, false)
}

func (s *sourceImporter) check(path, dir string, withBodies bool) (*types.Package, error) {
	pkg, err := s.system.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, name := range pkg.GoFiles {
		file, err := parser.ParseFile(s.files, filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	config := types.Config{Importer: s, IgnoreFuncBodies: !withBodies, Sizes: types.SizesFor("gc", s.system.GOARCH)}
	s.packages[path], err = config.Check(path, s.files, files, nil)
	return s.packages[path], err
}

// TestOtherSystems checks that the whole package is available on macOS and Windows.
func TestOtherSystems(t *testing.T) {
	testenv.CI(t)
	testenv.NoRace(t)
	for _, goos := range []string{"darwin", "windows"} {
		system := buildContext(t, goos)
		for _, dir := range library {
			if pkg, err := system.ImportDir(dir, 0); err != nil || len(pkg.IgnoredGoFiles) > 0 {
				t.Errorf("%s on %s: error %v, excluded files %v", dir, goos, err, pkg.IgnoredGoFiles)
			}
		}
		s := &sourceImporter{system, token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}}
		if _, err := s.check("api", ".", true); err != nil {
			t.Errorf("on %s: %v", goos, err)
		}
	}
}
