package surface_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// listedPackage is a package as go list describes it.
type listedPackage struct {
	ImportPath, Name, Dir string
	Export                string // file with the compiler's export data
	GoFiles               []string
}

// module holds the packages of petal and everything that they import.
type module struct {
	packages map[string]listedPackage
	files    *token.FileSet
	importer types.Importer
}

// listModule asks the go command for export data, which are normally in the build cache already.
var listModule = sync.OnceValues(func() (*module, error) {
	cmd := exec.Command("go", "list", "-export", "-deps", "-json=ImportPath,Name,Dir,Export,GoFiles",
		"./appliance/cli", "./journal/...", "./placement/...", "./target/...")
	cmd.Dir, cmd.Stderr = *root, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	m := &module{packages: map[string]listedPackage{}, files: token.NewFileSet()}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			return nil, err
		}
		m.packages[p.ImportPath] = p
	}
	m.importer = importer.ForCompiler(m.files, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(m.packages[path].Export)
	})
	return m, nil
})

func loadModule(t *testing.T) *module {
	m, err := listModule()
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// below returns the packages whose import path is prefix or lies below it.
func (m *module) below(prefix string) (list []listedPackage) {
	for path, p := range m.packages {
		if strings.HasPrefix(path+"/", prefix+"/") {
			list = append(list, p)
		}
	}
	return list
}

// text returns the source code of the package. Reading it also makes go test discard its cached
// result when the package changes.
func (p listedPackage) text(t *testing.T) string {
	var all strings.Builder
	for _, name := range p.GoFiles {
		all.WriteString(readFile(t, filepath.Join(p.Dir, name)))
	}
	return all.String()
}

// shippedText returns the source code of the packages at and below prefix.
func shippedText(t *testing.T, prefix string) (text string) {
	for _, p := range loadModule(t).below(prefix) {
		text += p.text(t)
	}
	return text
}

// structs returns all struct types that a package spells out, including private and unnamed ones.
func (m *module) structs(t *testing.T, p listedPackage) (list []*types.Struct) {
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(m.files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	if _, err := (&types.Config{Importer: m.importer}).Check(p.ImportPath, m.files, files, info); err != nil {
		t.Fatal(err)
	}
	for expr, typed := range info.Types {
		if _, ok := expr.(*ast.StructType); ok {
			list = append(list, typed.Type.(*types.Struct))
		}
	}
	return list
}
