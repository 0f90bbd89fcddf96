package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/drive"
	"petal/tools/testenv"
)

// TestFailingDriveIsDrained follows a report of smartctl through petal drive smart to the node's condition and to the drain.
// The first brick is on this machine's drive. The second is in memory, so no report applies to it.
func TestFailingDriveIsDrained(t *testing.T) {
	testenv.Long(t)
	spare, failing, bin := tmpfs(t, "1g"), t.TempDir(), t.TempDir()
	under := drive.Under(failing)
	if len(under) == 0 {
		testenv.Lacks(t, "the temporary directory is not on a block device")
	}
	const table = "[[brick]]\npath = %q\njournal = \"256MiB\"\n"
	n := &node{dir: t.TempDir(), log: &syncBuffer{}}
	n.writeConfig(t, fmt.Sprintf(table+table, failing, spare))
	n.edit(t, "scale = 5", "scale = 1") // the drain starts at the second look at the drives, 15 leases after the first
	n.start(t)
	petal := func(args ...string) string { return n.ask(t, args...) }
	file, data := randomImage(t, 4<<20)
	petal("disk", "import", "--open", "--format", "raw", file, "data")
	n.stop()

	report, err := filepath.Abs("../drive/testdata/ata-failed.json")
	if err == nil {
		err = os.WriteFile(filepath.Join(bin, "smartctl"), []byte("#!/bin/sh\ncat \"$REPORT\"\n"), 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	start := func() { // the node gets its own /var/lib, which holds the result of the check
		n.run(t, command(t, "env", "REPORT="+report, "PATH="+bin+":"+os.Getenv("PATH"), "unshare", "--mount", "sh", "-ec",
			`mount -t tmpfs tmpfs /var/lib; "$0" brick smart --config "$1"; exec "$0" serve --config "$1"`, binary, n.file()))
	}
	brick := func() api.NodeBrick {
		nodes, err := n.client().Nodes(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return nodes[0].Bricks[0]
	}
	start()
	eventually(t, healLimit, "a condition names the drive", func() bool {
		return slices.ContainsFunc(n.status(t).Conditions, func(c api.Condition) bool {
			return c.Code == "drive-failing" && strings.Contains(c.Message, under[0].Path)
		})
	})
	if b := brick(); b.Draining || b.Links == 0 {
		t.Fatalf("without drain_failing, the brick is %+v", b)
	}
	n.stop()

	n.edit(t, "[node]\n", "[node]\ndrain_failing = true\n")
	start()
	eventually(t, healLimit, "the brick is drained", func() bool { b := brick(); return b.Draining && b.Links == 0 })
	wantContents(t, petal, data)
}
