package integration

import (
	"testing"

	"petal/tools/testenv"
)

// TestTrashKeepsTheLogin deletes the only disk of a Linux host after it has been renamed. When the disk has returned from the
// trash, the host mounts it with the node record and the device name that it had before.
func TestTrashKeepsTheLogin(t *testing.T) {
	testenv.Long(t)
	root := needGuests(t)
	d := startDemo(t, t.TempDir(), "--size", "1MiB")
	g := startGuest(t, root, 1)
	d.well("host", "add", "web", "--system", "linux", "--initiator", g.name)
	d.well("disk", "create", "first", "--size", "16MiB", "--host", "web")
	if status, out := g.runScript(t, d.well("host", "script", "web")); status != 0 {
		t.Fatalf("the script ends with status %d:\n%s", status, out)
	}
	g.must(t, `udevadm settle && device=$(echo /dev/mapper/3*) && mkfs.ext4 -q $device && mkdir /run/fs && mount $device /run/fs &&
		echo kept >/run/fs/file && umount /run/fs && await multipath -F && logout`)
	d.well("disk", "rename", "first", "second")
	d.well("disk", "delete", "second")
	g.must(t, "! iscsiadm -m node --loginall=all")
	d.well("disk", "trash", "restore", "second")
	g.must(t, `iscsiadm -m node --loginall=all && await test -b $device && mount $device /run/fs && grep -x kept /run/fs/file &&
		grep -x web /sys/class/iscsi_session/*/username`)
}
