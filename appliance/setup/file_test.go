package setup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestWriteFileTwice(t *testing.T) {
	m := &Machine{root: t.TempDir(), run: func(context.Context, string, ...string) (string, error) {
		return fmt.Sprintf("petal:x:%d:\n", os.Getgid()), nil
	}}
	for _, text := range []string{"the first text", "second"} {
		if err := m.runStep(t.Context(), (&facts{user: "petal"}).planConfig(text, nil)[0], func(string) {}); err != nil {
			t.Fatal(err)
		}
		got, _ := m.readFile(nextConfig)
		all, _ := os.ReadDir(filepath.Dir(m.root + nextConfig))
		if info, err := os.Stat(m.root + nextConfig); err != nil || got != text || info.Mode() != 0o640 || len(all) != 1 {
			t.Errorf("%q in %v: %v, %v", got, all, info, err)
		}
	}
}
