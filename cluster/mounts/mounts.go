// Package mounts finds directories whose drive is not mounted. Data that is written to such a bare mount point fills the
// wrong drive, and is hidden when the right one is mounted. The package reads only /etc and /proc, so it needs no
// privileges, and does not wait for drives that are not concerned.
package mounts

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Etc is the directory of fstab and of systemd's units. Only tests change it.
var Etc = "/etc"

// Error means that a directory belongs on a drive that is not mounted.
type Error struct {
	Point  string // where the drive should be mounted
	Source string // the file that says so
}

func (e *Error) Error() string {
	return e.Source + " lists a drive for " + e.Point + ", but it is not mounted"
}

// Hint returns advice for the administrator.
func (e *Error) Hint() string {
	return "run `mount " + e.Point + "`; if that drive is gone, remove it from " + e.Source
}

// Check returns an *Error if fstab or a mount unit lists a mount point at or above an absolute path, and nothing is
// mounted there. The path need not exist.
func Check(path string) error {
	fstab := filepath.Join(Etc, "fstab")
	listed := parseFstab(fstab, read(fstab))
	units, _ := filepath.Glob(filepath.Join(Etc, "systemd/system/*.mount"))
	for _, unit := range units {
		listed = append(listed, parseUnit(unit, read(unit)))
	}
	return check(path, listed, parseMounts(read("/proc/self/mountinfo")))
}

// Of returns the mount point of the file system that holds an absolute path.
func Of(path string) string { return parseMounts(read("/proc/self/mountinfo")).of(resolved(path)) }

// Above reports whether the directory dir contains path, and is not path itself.
func Above(dir, path string) bool { return dir != path && within(path, dir) }

func within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}

func read(file string) string {
	text, _ := os.ReadFile(file)
	return string(text)
}

// resolved returns a path without symbolic links. The part of it that does not exist stays as it is.
func resolved(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	} else if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolved(parent), filepath.Base(path))
	}
	return path
}

var unescape = strings.NewReplacer(`\040`, " ").Replace

// entry is a mount point that the machine's configuration lists.
type entry struct {
	point, source, options string
}

func parseFstab(file, text string) (listed []entry) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) >= 2 && !strings.HasPrefix(f[0], "#") {
			listed = append(listed, entry{unescape(f[1]), file, strings.Join(f[2:], ",")})
		}
	}
	return listed
}

func parseUnit(file, text string) entry {
	e := entry{source: file}
	for line := range strings.Lines(text) {
		switch key, value, _ := strings.Cut(line, "="); strings.TrimSpace(key) {
		case "Where":
			e.point = strings.TrimSpace(value)
		case "Options":
			e.options = value
		}
	}
	return e
}

// mount is a line of mountinfo. root is the directory of the device's file system that appears at point.
type mount struct{ device, root, point string }

type table []mount

func parseMounts(text string) (t table) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) > 4 {
			t = append(t, mount{f[2], unescape(f[3]), unescape(f[4])})
		}
	}
	return t
}

// repeats reports whether a mount only shows a directory at its own place again. The sandbox of systemd does that
// for each writable directory, even for a bare mount point.
func (t table) repeats(m mount) bool {
	return slices.ContainsFunc(t, func(o mount) bool {
		return o.device == m.device && Above(o.point, m.point) && filepath.Join(o.root, strings.TrimPrefix(m.point, o.point)) == m.root
	})
}

func (t table) of(path string) string {
	point := "/"
	for _, m := range t {
		if within(path, m.point) && Above(point, m.point) && !t.repeats(m) {
			point = m.point
		}
	}
	return point
}

func check(path string, listed []entry, t table) error {
	real := resolved(path)
	for _, e := range listed {
		// Only an entry above the path is resolved, because another one may be on a drive that hangs.
		at := filepath.Clean(e.point)
		if at == "/" || !filepath.IsAbs(at) || !within(path, at) && !within(real, at) {
			continue
		}
		point, mayRepeat := resolved(at), strings.Contains(e.options, "bind") || strings.Contains(e.options, "subvol")
		if !slices.ContainsFunc(t, func(m mount) bool { return m.point == point && (mayRepeat || !t.repeats(m)) }) {
			return &Error{at, e.source}
		}
	}
	return nil
}
