// Package mounts reads the mount table, and finds directories that are in memory, or whose drive is not mounted. Data that is written to a
// bare mount point fills the wrong drive, and is hidden when the right one is mounted. The package reads only /etc and
// /proc, so it needs no privileges, and does not wait for drives that are not concerned.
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
	return check(path, listed, Current())
}

// Of returns the mount point of the file system that holds an absolute path.
func Of(path string) string { return Current().of(resolved(path)) }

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

func check(path string, listed []entry, t Table) error {
	real := resolved(path)
	for _, e := range listed {
		// Only an entry above the path is resolved, because another one may be on a drive that hangs.
		at := filepath.Clean(e.point)
		if at == "/" || !filepath.IsAbs(at) || !within(path, at) && !within(real, at) {
			continue
		}
		point, mayRepeat := resolved(at), strings.Contains(e.options, "bind") || strings.Contains(e.options, "subvol")
		if !slices.ContainsFunc(t, func(m Mount) bool { return m.Point == point && (mayRepeat || !t.repeats(m)) }) {
			return &Error{at, e.source}
		}
	}
	return nil
}
