package setup

import (
	"context"
	"fmt"
	"os"
	"slices"

	"petal/appliance/config"
)

// checkKeyFileApart refuses a key file that is stored in clear on the same drive as one of the named devices. The header
// of an encrypted device holds the wrapped key, so that drive alone would reveal the data. Other sources always pass.
func (c sourceClient) checkKeyFileApart(ctx context.Context, source KeySource, names []string) error {
	kind, path := source.split()
	if kind != "file" {
		return nil
	}
	if info, err := os.Stat(c.root + path); err == nil && info.Mode()&0o044 != 0 {
		return config.WithHint(fmt.Errorf("users other than root can read the key file %s", path), "run `chmod go=` on it")
	}
	all, err := c.listDevices(ctx)
	if err != nil {
		return err
	}
	var holdsFile func(d device) bool
	holdsFile = func(d device) bool {
		return d.Type != "crypt" && (d.Mounted != "" && c.sameFileSystem(d.Mounted, path) || slices.ContainsFunc(d.Children, holdsFile))
	}
	for _, drive := range all {
		for _, name := range names {
			if d, _ := findDevice([]device{drive}, name); d != nil && holdsFile(drive) {
				return config.WithHint(fmt.Errorf("the key file %s is on the same drive as %s, so a thief of that drive could read the data", path, d.Path),
					"put the key file on another device, or choose another source with `petal setup --encrypt SOURCE`")
			}
		}
	}
	return nil
}

// warnOfKeyFile reports the risks of a key file that works now. It reports nothing for other sources.
func (c sourceClient) warnOfKeyFile(source KeySource, say func(string)) {
	kind, path := source.split()
	if kind != "file" {
		return
	}
	if c.onSystemDisk(path) {
		say("warning: " + path + " is on the system drive; anyone who has that drive has the node's keys, unless it is encrypted too")
	}
	if within(resolved(path), []string{"/run", "/dev/shm"}) {
		say("warning: " + path + " may be gone after a reboot; the node does not start until the file exists again")
	}
}
