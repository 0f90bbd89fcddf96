package brick

import (
	"math"
	"syscall"

	"petal/cluster/brick/extent"
)

// FileBudget limits the files that the bricks of a process keep open. It divides the process's limit as follows:
//
//	3/8          the data files of all bricks together
//	1/256        the tables of each map, but at least 64; that is 1/4 for the greatest number of bricks
//	1/4          left for the sessions of hosts (FilesForSessions)
//	the rest     journals, other nodes and the API
type FileBudget struct {
	data    *extent.FileBudget
	eachMap int
}

// NewFileBudget returns the budget of a process that may have the given number of open files.
func NewFileBudget(limit int) *FileBudget {
	return &FileBudget{data: extent.NewFileBudget(limit / 8 * 3), eachMap: limit / 256}
}

// FilesForSessions returns the number of file descriptors that a FileBudget of this process leaves for sessions.
func FilesForSessions() int { return OpenFileLimit() / 4 }

// OpenFileLimit returns the number of files that this process may have open.
func OpenFileLimit() int {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return 1024 // the usual default
	}
	return int(min(r.Cur, math.MaxInt32))
}
