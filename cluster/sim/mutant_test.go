package sim

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// mutant is a build of a package's tests that contains every mutation. One build serves them all,
// because compiling a bug takes longer than finding it.
type mutant struct{ program, dir string }

// mutationVariable names the one mutation that a mutant enables.
const mutationVariable = "PETAL_MUTATION"

// command returns the command that runs the mutant with the named bug, or with none if the name is empty.
func (m mutant) command(bug string, args ...string) *exec.Cmd {
	cmd := exec.Command(m.program, args...)
	cmd.Dir = m.dir
	// With the level of make soak, each test would search for as long as TestMutations.
	cmd.Env = append(os.Environ(), testenv.LevelVariable+"=", mutationVariable+"="+bug)
	return cmd
}

// buildMutant compiles the mutant of a package, given by its path below the module's root. It does not change the source tree.
func buildMutant(t *testing.T, pkg string) mutant {
	files, err := plant(mutations)
	if err != nil {
		t.Fatal(err)
	}
	dir, replace := t.TempDir(), map[string]string{}
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for path, text := range files {
		replace[path] = write(fmt.Sprint(len(replace), ".go"), []byte(text))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	m := mutant{filepath.Join(dir, "mutant.test"), filepath.Join("../..", pkg)}
	build := exec.Command("go", "test", "-c", "-vet=off", "-overlay", write("overlay.json", overlay), "-o", m.program, m.dir)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("the mutations do not compile: %v\n%s", err, out)
	}
	return m
}

// plant returns the source files that the bugs change or add, by their paths. A function with a bug begins with a
// branch to a changed copy of its body.
func plant(bugs []mutation) (map[string]string, error) {
	byFile := map[string][]mutation{}
	for _, m := range bugs {
		path := filepath.Join("../..", m.file)
		byFile[path] = append(byFile[path], m)
	}
	files := map[string]string{}
	var stale error
	for path, bugs := range byFile {
		source, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		text, branches := string(source), map[int]string{}
		for _, m := range bugs {
			at, code, err := m.branch(file, text)
			branches[at] += code
			stale = errors.Join(stale, err)
		}
		for _, at := range slices.Backward(slices.Sorted(maps.Keys(branches))) {
			text = text[:at] + branches[at] + text[at:]
		}
		files[path] = text
		files[filepath.Join(filepath.Dir(path), "planted.go")] = fmt.Sprintf(plantedFile, file.Name, mutationVariable)
	}
	return files, stale
}

// plantedFile is added to each package that has a bug.
const plantedFile = `package %s; import "os"; var plantedBug = os.Getenv(%q)`

// branch returns the statement that runs the bug, and the offset in the file's text at which it belongs.
func (m *mutation) branch(file *ast.File, text string) (at int, code string, err error) {
	offset := func(p token.Pos) int { return int(p - file.FileStart) }
	for _, d := range file.Decls {
		f, ok := d.(*ast.FuncDecl)
		if !ok || f.Body == nil {
			continue
		}
		start := offset(f.Body.Lbrace)
		results, body := text[offset(f.Type.Params.End()):start], text[start:offset(f.End())]
		if !strings.Contains(body, m.old) || strings.Count(text, m.old) != 1 {
			continue
		}
		format := "if plantedBug == %q { return func()%s%s() };"
		if f.Type.Results == nil {
			format = "if plantedBug == %q { func()%s%s(); return };"
		}
		return start + 1, fmt.Sprintf(format, m.name, results, strings.Replace(body, m.old, m.new, 1)), nil
	}
	return 0, "", fmt.Errorf("mutation %s: %s must have this text once, in a function: %s", m.name, m.file, m.old)
}
