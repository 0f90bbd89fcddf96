package transfer

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestCheckProbe checks how a node judges the directory in which another node has created a probe.
func TestCheckProbe(t *testing.T) {
	shared, own := t.TempDir(), t.TempDir()
	probe, err := createProbe(shared)
	if err != nil {
		t.Fatal(err)
	}
	if refusal := checkProbe("n2", probe); refusal != nil {
		t.Errorf("a shared directory is refused: %v", refusal)
	}
	for dir, want := range map[string]string{own: "on node n2 is not the same directory", filepath.Join(own, "absent"): "node n2 cannot write to"} {
		if refusal := checkProbe("n2", filepath.Join(dir, filepath.Base(probe))); refusal == nil || !strings.Contains(refusal.Message, want) {
			t.Errorf("%s: %v, want %q", dir, refusal, want)
		}
	}
}
