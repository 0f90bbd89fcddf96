package attach

import (
	"errors"
	"os"

	"petal/appliance/config"
)

// bootUnit runs Machine.Restore at boot. The packages and `make install` link it into remote-fs.target. It does
// nothing on a machine without notes, so it needs no enabling.
const bootUnit = "/systemd/system/remote-fs.target.wants/petal-attach.service"

// CheckBoot fails if systemd runs this machine, but would not attach persistent disks at the next boot.
func CheckBoot() error {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return nil // the administrator's own boot script must run `petal attach --restore`
	}
	for _, dir := range []string{"/etc", "/lib", "/usr/lib", "/usr/local/lib"} {
		if _, err := os.Stat(dir + bootUnit); err == nil {
			return nil
		}
	}
	return config.WithHint(errors.New("--persistent needs petal-attach.service, which is not installed"), "install the package petal-client")
}
