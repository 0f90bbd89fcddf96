package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"petal/tools/testenv"
)

// This test checks that both kinds of new files appear only when they are published, replace nothing, and leave no
// other name behind.
func TestNewFile(t *testing.T) {
	testenv.PastLoss(t)
	for _, create := range []func(string) (*newFile, error){createFile, createHidden} {
		dir := t.TempDir()
		path := filepath.Join(dir, "image")
		var files []*newFile
		for _, text := range []string{"first", "second", "abandoned"} {
			f, err := create(path)
			if err != nil {
				t.Fatal(err)
			}
			f.WriteString(text)
			files = append(files, f)
		}
		if _, err := os.Stat(path); err == nil {
			t.Error("an incomplete file has its name")
		}
		if first, second := files[0].publish(), files[1].publish(); first != nil || !errors.Is(second, fs.ErrExist) {
			t.Errorf("publishing gives %v, and then %v", first, second)
		}
		for _, f := range files {
			f.Close()
		}
		text, _ := os.ReadFile(path)
		if names, _ := os.ReadDir(dir); len(names) != 1 || string(text) != "first" {
			t.Errorf("the directory has %v, and the file %q", names, text)
		}
	}
}
