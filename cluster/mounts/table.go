package mounts

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// Mount is an entry of the kernel's mount table.
type Mount struct {
	Device  string // major:minor
	Root    string // the directory of the device's file system that appears at Point
	Point   string
	Kind    string   // such as "xfs"
	Options []string // of the mount and of its file system
}

// Table lists mounts, oldest first.
type Table []Mount

// Current returns the mounts that this process sees, or nil if /proc cannot be read.
func Current() Table { return Parse(read("/proc/self/mountinfo")) }

// Parse reads a table in the format of /proc/self/mountinfo. It skips lines that it does not understand, so that one odd
// mount does not make all drives look unmounted.
func Parse(text string) (t Table) {
	for line := range strings.Lines(text) {
		found, _ := mountinfo.GetMountsFromReader(strings.NewReader(line), nil)
		for _, m := range found {
			t = append(t, Mount{fmt.Sprintf("%d:%d", m.Major, m.Minor), m.Root, m.Mountpoint, m.FSType, strings.Split(m.Options+","+m.VFSOptions, ",")})
		}
	}
	return t
}

// Holding returns the mount that holds an absolute path without symbolic links, or the zero Mount. A later mount hides an
// earlier one at the same place.
func (t Table) Holding(path string) (found Mount) {
	for _, m := range t {
		if within(path, m.Point) && len(m.Point) >= len(found.Point) {
			found = m
		}
	}
	return found
}

// repeats reports whether a mount only shows a directory at its own place again. The sandbox of systemd does that
// for each writable directory, even for a bare mount point.
func (t Table) repeats(m Mount) bool {
	return slices.ContainsFunc(t, func(o Mount) bool {
		return o.Device == m.Device && Above(o.Point, m.Point) && filepath.Join(o.Root, strings.TrimPrefix(m.Point, o.Point)) == m.Root
	})
}

func (t Table) of(path string) string {
	point := "/"
	for _, m := range t {
		if within(path, m.Point) && Above(point, m.Point) && !t.repeats(m) {
			point = m.Point
		}
	}
	return point
}
