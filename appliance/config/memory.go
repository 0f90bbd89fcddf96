package config

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// What a node needs besides its cache, in bytes; see docs/planning.md.
const (
	brickMemory    = 150 << 20
	terabyteMemory = 6e6 // the allocation tables for 10^12 bytes
)

// MemoryNeeded returns roughly the bytes of memory that a node needs once its cache is full, if its bricks store the
// given number of bytes. It returns 0 for a witness.
func (c *Config) MemoryNeeded(stored uint64) int64 {
	if len(c.Bricks) == 0 {
		return 0
	}
	return c.Cache + int64(len(c.Bricks))*brickMemory + int64(stored/1e12)*terabyteMemory
}

// DefaultCache returns an eighth of the memory that this process may use, but at least MinCache.
func DefaultCache() int64 { return max(Memory()/fractionOfMemory, MinCache) &^ (1<<20 - 1) }

// Memory returns the bytes of memory that this process may use, or 0 if that is unknown.
func Memory() int64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return 0
	}
	return limitByCgroups(os.DirFS("/"), int64(info.Totalram)*int64(info.Unit))
}

// limitByCgroups returns the least of total and the memory limits of this process's cgroup and its ancestors. A container
// sets such a limit, and so do MemoryMax and MemoryHigh of systemd. Above the latter, the kernel slows the process down until it nearly stops.
func limitByCgroups(root fs.FS, total int64) int64 {
	text, _ := fs.ReadFile(root, "proc/self/cgroup") // without it, only the topmost cgroup is considered
	_, own, _ := strings.Cut("\n"+string(text), "\n0::")
	own, _, _ = strings.Cut(own, "\n")
	for dir := path.Clean("/" + own); ; dir = path.Dir(dir) {
		for _, name := range []string{"memory.max", "memory.high"} {
			text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", dir, name))
			if limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && limit > 0 {
				total = min(total, limit)
			}
		}
		if dir == "/" {
			return total
		}
	}
}

// MemoryInUse returns the bytes of this process's own data that are in memory and that are swapped out. Both are 0 if
// they are unknown.
func MemoryInUse() (resident, swapped int64) {
	status, _ := os.ReadFile("/proc/self/status")
	bytes := func(field string) (kib int64) {
		_, rest, _ := strings.Cut(string(status), field)
		fmt.Sscan(rest, &kib) // the field may be absent
		return kib << 10
	}
	return bytes("RssAnon:"), bytes("VmSwap:")
}
