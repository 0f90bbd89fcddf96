package load

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"petal/target/initiator"
)

// Job is one kind of load.
type Job struct {
	Name string `json:"name"` // derived from the other fields if empty
	// BlockSize is the length of every read and write in bytes, a multiple of
	// 512 and of the disk's block length, at most 16 MiB. Default 4096.
	BlockSize int `json:"block_size"`
	// Depth is the number of commands that each session keeps in flight, 1 to 1024. The default is 1.
	Depth int `json:"depth"`
	// Sessions is the number of sessions that share the job, 1 to 1024. The default is 1.
	Sessions int `json:"sessions"`
	// ReadPercent is the percentage of commands that are reads, 0 to 100. The others are writes.
	ReadPercent int `json:"read_percent"`
	// UnmapPercent is the percentage of the writes that are replaced by UNMAP, 0 to 100. The disk must
	// support UNMAP.
	UnmapPercent int `json:"unmap_percent,omitempty"`
	// Sequential makes each session go through its share of the region in order. Otherwise every
	// command goes to a random multiple of BlockSize.
	Sequential bool `json:"sequential"`
	// Rate limits the commands per second of all sessions together. They are sent in bursts of up to Depth
	// commands for each session. 0 means no limit.
	Rate int `json:"rate,omitempty"`
}

// interval returns the least time between the commands of one slot.
func (j Job) interval() time.Duration {
	if j.Rate == 0 {
		return 0
	}
	return time.Duration(j.Sessions*j.Depth) * time.Second / time.Duration(j.Rate)
}

// The limits of a Job.
const (
	MaxBlockSize = 16 << 20
	MaxDepth     = 1024
	MaxSessions  = 1024
)

// Config configures Run.
type Config struct {
	// URLs are the disks, one or several, in the syntax of initiator.ParseURL. All jobs run on each
	// disk. Ratios compare the first disk with each of the others.
	URLs []string
	Jobs []Job
	// Rounds is the number of times that all jobs run, 1 to 1000. The default is 1.
	Rounds int
	// Time is how long a job is measured on one disk in one round (default
	// 10 s), and Warmup how long it runs before that, unmeasured (default 0).
	Time, Warmup time.Duration
	// Seed determines offsets, mix and content. The same seed sends the same commands. 0 selects a
	// random one, which the Result contains.
	Seed uint64
	// Offset and Size select the region to use, in bytes. Offset must be a multiple of the disk's block
	// length, and Size a multiple of the largest BlockSize. If Size is 0, the region extends to the end of
	// the disk, but with Verify it is limited to 16 GiB.
	Offset, Size int64
	// Fill writes the whole region sequentially before the first job, so that reads find data and writes find
	// allocated space. A run that continues from a VerifyState first checks the existing data.
	Fill bool
	// Overwrite allows writing to disks that hold data. Without it, Run first looks on each disk for a
	// signature, such as that of a file system, and samples it for data that no run has written. If it finds
	// either, even outside the region, it returns a HoldsDataError and writes nothing.
	Overwrite bool
	// Prime reads the whole region sequentially before the first job (and after Fill), to warm the targets'
	// caches.
	Prime bool

	// Verify stamps every sector written, checks all data that is read, and reads the whole region
	// at the end. It allows only one URL.
	Verify bool
	// VerifyState names a state file. If the file exists, the run first checks that the region still holds
	// the writes acknowledged in the earlier run, and then continues from there. At the end the run always
	// saves its state to the file.
	VerifyState string
	// CheckOnly checks the region against VerifyState and runs no job.
	CheckOnly bool
	// ExpectZeros requires unwritten areas to read as zeros, which is true only of a new disk.
	ExpectZeros bool
	// AtomicBytes is the size of the aligned pieces that the disk must write atomically, even across a crash.
	// It is a power of two from 512 to 64 KiB. The default is the disk's physical block length, but at most
	// 4096.
	AtomicBytes int
	// SyncEvery is the number of writes after which a session sends SYNCHRONIZE CACHE, when verifying a disk
	// with a write cache. The default is 256.
	SyncEvery int

	// Options apply to every session. Run sets Reconnect and OnEvent. The sessions are spread over
	// Options.Portals.
	Options initiator.Options
	// Portals[i] lists additional portals for the disk URLs[i]. They are used in addition to Options.Portals.
	Portals [][]string
	// Reconnect is how long a session tries to reconnect after it has lost its connection. If it is
	// 0, a lost connection ends the run.
	Reconnect time.Duration
	// PIDs are the process IDs of the targets, one for each URL, or 0 for none. Run measures their CPU time,
	// including that of all their descendants.
	PIDs []int
	// KernelThreads adds the CPU time of all kernel threads to that of the target under load. Those threads complete
	// I/O, commit file system journals and write back the page cache. The machine should be idle otherwise.
	KernelThreads bool
	// Progress, if set, receives a status line that is overwritten several times a second.
	Progress io.Writer
	// Completed, if set, counts the successful reads, writes and unmaps while the run is in progress. Concurrent
	// runs may share it.
	Completed *atomic.Uint64
}

// ConfigError means that a Config is invalid.
type ConfigError struct{ error }

func (e ConfigError) Unwrap() error { return e.error }

func configErrorf(format string, args ...any) error {
	return ConfigError{fmt.Errorf("load: "+format, args...)}
}

// withDefaults sets the defaults and checks the other values.
func (c Config) withDefaults() (Config, error) {
	if len(c.URLs) == 0 {
		return c, configErrorf("no URL given")
	}
	if c.VerifyState != "" {
		c.Verify = true
	}
	if (c.Verify || c.CheckOnly) && len(c.URLs) != 1 {
		return c, configErrorf("verifying needs one URL, not %d, because each disk has a separate state", len(c.URLs))
	}
	if c.CheckOnly && c.VerifyState == "" {
		return c, configErrorf("a check needs the state file of the earlier run")
	}
	c.Rounds = cmp.Or(c.Rounds, 1)
	c.Time = cmp.Or(c.Time, 10*time.Second)
	c.SyncEvery = cmp.Or(c.SyncEvery, 256)
	if c.Rounds < 0 || c.Rounds > 1000 || c.Time < 0 || c.Warmup < 0 || c.Offset < 0 || c.Size < 0 || c.SyncEvery < 0 {
		return c, configErrorf("rounds, times, offset and size must not be negative, and rounds at most 1000")
	}
	if len(c.PIDs) > len(c.URLs) {
		return c, configErrorf("%d process ids for %d URLs", len(c.PIDs), len(c.URLs))
	}
	if a := c.AtomicBytes; a != 0 && (a < SectorBytes || a > maxAtomicSectors*SectorBytes || a&(a-1) != 0) {
		return c, configErrorf("the size of atomic writes, %d, is not a power of two from %d to %d", a, SectorBytes, maxAtomicSectors*SectorBytes)
	}
	if len(c.Portals) > len(c.URLs) {
		return c, configErrorf("portals are given for %d URLs, but there are only %d", len(c.Portals), len(c.URLs))
	}
	jobs := make([]Job, len(c.Jobs))
	for i, j := range c.Jobs {
		var err error
		if jobs[i], err = j.withDefaults(); err != nil {
			return c, err
		}
	}
	if c.Jobs = jobs; c.CheckOnly {
		c.Jobs = nil
	} else if len(jobs) == 0 {
		return c, configErrorf("no job given")
	}
	return c, nil
}

// Writes reports whether the run changes the disks.
func (c *Config) Writes() bool {
	return !c.CheckOnly && (c.Fill || slices.ContainsFunc(c.Jobs, func(j Job) bool { return j.ReadPercent < 100 }))
}

func (j Job) withDefaults() (Job, error) {
	j.BlockSize, j.Depth, j.Sessions = cmp.Or(j.BlockSize, 4096), cmp.Or(j.Depth, 1), cmp.Or(j.Sessions, 1)
	j.Name = cmp.Or(j.Name, j.Describe())
	switch {
	case j.BlockSize < 0 || j.BlockSize%SectorBytes != 0 || j.BlockSize > MaxBlockSize:
		return j, configErrorf("job %s: block size %d is not a multiple of %d up to %d", j.Name, j.BlockSize, SectorBytes, MaxBlockSize)
	case j.Depth < 0 || j.Depth > MaxDepth:
		return j, configErrorf("job %s: depth %d is not between 1 and %d", j.Name, j.Depth, MaxDepth)
	case j.Sessions < 0 || j.Sessions > MaxSessions:
		return j, configErrorf("job %s: cannot use %d sessions; the range is 1 to %d", j.Name, j.Sessions, MaxSessions)
	case j.ReadPercent < 0 || j.ReadPercent > 100 || j.UnmapPercent < 0 || j.UnmapPercent > 100:
		return j, configErrorf("job %s: percentages must be between 0 and 100", j.Name)
	case j.Rate < 0:
		return j, configErrorf("job %s: the rate %d is negative; 0 means no limit", j.Name, j.Rate)
	}
	return j, nil
}

// Describe returns a descriptive name for the job, such as "4k random read, depth 32".
func (j Job) Describe() string {
	size := fmt.Sprint(j.BlockSize)
	switch {
	case j.BlockSize%(1<<20) == 0:
		size = fmt.Sprintf("%dM", j.BlockSize>>20)
	case j.BlockSize%(1<<10) == 0:
		size = fmt.Sprintf("%dk", j.BlockSize>>10)
	}
	pattern, mix := "random", "write"
	if j.Sequential {
		pattern = "sequential"
	}
	switch j.ReadPercent {
	case 0:
	case 100:
		mix = "read"
	default:
		mix = fmt.Sprintf("%d/%d mix", j.ReadPercent, 100-j.ReadPercent)
	}
	s := fmt.Sprintf("%s %s %s, depth %d", size, pattern, mix, j.Depth)
	if j.Sessions > 1 {
		s += fmt.Sprintf(" x %d sessions", j.Sessions)
	}
	return s
}

// StandardJobs returns the jobs of `make bench`: small random reads and writes, one at a time and
// with a queue, a mix, and medium and large transfers.
func StandardJobs() []Job {
	return []Job{
		{BlockSize: 4 << 10, Depth: 1, ReadPercent: 100},
		{BlockSize: 4 << 10, Depth: 1},
		{BlockSize: 4 << 10, Depth: 32, ReadPercent: 100},
		{BlockSize: 4 << 10, Depth: 32},
		{BlockSize: 4 << 10, Depth: 32, ReadPercent: 70},
		{BlockSize: 64 << 10, Depth: 8, ReadPercent: 100},
		{BlockSize: 64 << 10, Depth: 8},
		{BlockSize: 1 << 20, Depth: 4, ReadPercent: 100, Sequential: true},
		{BlockSize: 1 << 20, Depth: 4, Sequential: true},
	}
}
