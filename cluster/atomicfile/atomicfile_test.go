package atomicfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"petal/journal/vfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestPowerFailure checks that a power failure leaves the old or the new contents after each step, and only the new ones
// after the last.
func TestPowerFailure(t *testing.T) {
	mem := vfs.NewMemory(1 << 20)
	must(t, WriteFS(mem, "file", []byte("old")))
	crash := func(when string, allowed ...string) {
		for seed := range uint64(32) {
			after, got := mem.Crash(seed), make([]byte, 3)
			f, err := after.Open("file", 0)
			must(t, err)
			if _, err := f.ReadAt(got, 0); err != nil || !slices.Contains(allowed, string(got)) {
				t.Fatalf("after %s, seed %d: the file holds %q (%v)", when, seed, got, err)
			}
			must(t, WriteFS(after, "file", []byte("next")))
		}
	}
	mem.OnOp(func(op vfs.Op) { crash(op.Kind.String(), "old", "new") })
	must(t, WriteFS(mem, "file", []byte("new")))
	crash("the return", "new")
}

// TestLeftover checks that a secret does not inherit the permissions of an old temporary file.
func TestLeftover(t *testing.T) {
	name := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(name+Suffix, []byte("a longer text"), 0o644))
	must(t, Write(name, []byte("new"), Options{Perm: 0o600}))
	info, err := os.Stat(name)
	must(t, err)
	if got, _ := os.ReadFile(name); string(got) != "new" || info.Mode() != 0o600 {
		t.Errorf("the file holds %q, and has the mode %v", got, info.Mode())
	}
}

func TestFailureKeepsOldContents(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	must(t, err)
	defer root.Close()
	must(t, WriteIn(root, "file", strings.NewReader("old"), Exactly(0o644)))
	body := io.MultiReader(strings.NewReader("half"), iotest.ErrReader(io.ErrUnexpectedEOF))
	if err := WriteIn(root, "file", body, Exactly(0o644)); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("the error is %v", err)
	}
	files, _ := fs.ReadDir(root.FS(), ".")
	if got, _ := root.ReadFile("file"); string(got) != "old" || len(files) != 1 {
		t.Errorf("the file holds %q, and the directory %v", got, files)
	}
}
