package mounts

import (
	"os"
	"path/filepath"
)

// ThrowawayVariable is the environment variable that the demo and the tests set to 1.
const ThrowawayVariable = "PETAL_THROWAWAY"

// Throwaway reports whether this process belongs to the demo or to a test, whose data need not survive anything.
func Throwaway() bool { return os.Getenv(ThrowawayVariable) == "1" }

// MemoryError means that a directory is on a file system in memory.
type MemoryError struct {
	Mount Mount
}

func (e *MemoryError) Error() string {
	return e.Mount.Point + " is in memory (" + e.Mount.Kind + "), so a restart of the machine would lose the data"
}

// Hint returns advice for the administrator.
func (e *MemoryError) Hint() string {
	return "name a directory on a drive; to try petal without one, use `petal demo`"
}

// CheckDurable returns a *MemoryError if a path, which need not exist, is in memory, unless Throwaway is true.
func CheckDurable(path string) error {
	path, _ = filepath.Abs(path)
	m := Current().Holding(resolved(path))
	if (m.Kind == "tmpfs" || m.Kind == "ramfs") && !Throwaway() {
		return &MemoryError{m}
	}
	return nil
}
