package drive

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestHardDisk(t *testing.T) {
	const rpm7200, solidState = "\x00\xb1\x00\x3c\x1c\x20", "\x00\xb1\x00\x3c\x00\x01"
	for _, c := range []struct{ model, rotational, page, class string }{
		{"Example HD", "1", "", "hdd"},
		{"Example SSD", "0", solidState, "ssd"},
		{"QEMU HARDDISK", "1", "", ""},
		{"LOGICAL VOLUME", "1", rpm7200, "hdd"},
	} {
		dir := t.TempDir()
		err := os.CopyFS(dir, fstest.MapFS{"device/model": {Data: []byte(c.model)}, "queue/rotational": {Data: []byte(c.rotational)},
			"device/vpd_pgb1": {Data: []byte(c.page)}})
		if all := below(dir); err != nil || ClassOf(all) != c.class || all[0].HardDisk() != (c.class == "hdd") {
			t.Errorf("%s has the class %q, want %q (%v)", c.model, ClassOf(all), c.class, err)
		}
	}
}
