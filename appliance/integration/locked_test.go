package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// TestLockedMountPoint checks that a node creates no brick in the bare mount point of an encrypted drive, although it has
// never used that drive. The node also gets a credential, without which it does not start again.
func TestLockedMountPoint(t *testing.T) {
	testenv.Long(t)
	if os.Geteuid() != 0 || exec.Command("unshare", "--mount", "true").Run() != nil {
		testenv.Lacks(t, "a separate /etc/fstab needs root, and CAP_SYS_ADMIN")
	}
	n, bare, credentials := &node{dir: t.TempDir(), log: &syncBuffer{}}, t.TempDir(), t.TempDir()
	const brick = "[[brick]]\npath = %q\njournal = \"256MiB\"\n"
	first := fmt.Sprintf(brick, t.TempDir())
	n.writeConfig(t, first)
	n.start(t)
	n.stop()
	n.writeConfig(t, first+fmt.Sprintf(brick, bare))
	fstab := filepath.Join(t.TempDir(), "fstab")
	for name, text := range map[string]string{
		fstab: "/dev/mapper/petal-01234567-89ab-cdef-0123-456789abcdef " + bare + " auto noauto 0 0\n",
		filepath.Join(credentials, "petal.node-key"): strings.Repeat("0123abcd", 8),
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	serve := command(t, "unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/fstab && exec "$@"`,
		fstab, "env", "CREDENTIALS_DIRECTORY="+credentials, binary, "serve", "--config", n.file())
	n.run(t, serve)
	said := n.petal(t, "status").stdout
	if !strings.Contains(said, "is encrypted and has not been unlocked") || !strings.Contains(said, "petal drive unlock") || strings.Contains(said, "replace") {
		t.Errorf("petal status prints:\n%s", said)
	}
	if files, err := os.ReadDir(bare); len(files) > 0 || err != nil {
		t.Errorf("the mount point holds %v (%v)", files, err)
	}
	n.kill()
	out, err := exec.CommandContext(t.Context(), "timeout", "60", binary, "serve", "--config", n.file()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "credential, which is missing") || !strings.Contains(string(out), "petal drive unlock") {
		t.Errorf("a start without the credential: %v\n%s", err, out)
	}
}
