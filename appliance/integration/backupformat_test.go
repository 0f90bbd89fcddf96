package integration

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"petal/tools/testenv"
)

// TestOlderVersionReadsBackups checks that earlier releases verify and restore a chain with range lists, digests and fingerprints.
func TestOlderVersionReadsBackups(t *testing.T) {
	testenv.Long(t)
	t.Run("0.4", func(t *testing.T) { olderVersionReadsBackups(t, testenv.Petal04) })
	t.Run("0.3", func(t *testing.T) { olderVersionReadsBackups(t, testenv.Petal03) })
}

func olderVersionReadsBackups(t *testing.T, release testenv.Tool) {
	old, n, v := testenv.Need(t, release), startNode(t, ""), newVault(t, nil)
	want := bytes.Repeat([]byte("contents"), 8192)
	n.wants(t, 0, "", "disk", "import", "--open", "--format", "raw", fileWith(t, string(want)), "data")
	n.wants(t, 0, "", v.add("nas")...)
	n.wants(t, 0, "", "backup", "set", "data", "--to", "nas", "--every", "366d")
	for range 3 {
		n.wants(t, 0, "", "backup", "now", "data")
	}
	n.wants(t, 0, "incremental", "backup", "list", v.store[0])
	image := filepath.Join(t.TempDir(), "image")
	must(t, runLimit, old, "backup", "verify", v.store[0], "--identity", v.identity)
	must(t, runLimit, old, v.restore("data", "--image", image)...)
	if got, err := os.ReadFile(image); !bytes.Equal(got, want) {
		t.Errorf("the image has other data; error %v", err)
	}
}
