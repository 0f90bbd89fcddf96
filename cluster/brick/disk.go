package brick

import (
	"math/rand/v2"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/journal/vfs"
)

// Disk is an in-memory drive for simulation, which can lose power. A brick that runs on it with Options.Manual
// behaves deterministically, so every run writes the same bytes to FS. Pebble's background goroutines, which
// work on Map, affect only timing.
type Disk struct {
	FS  *vfs.Memory // everything but the map
	Map *pebblefs.MemFS
}

// NewDisk returns an empty drive of capacity bytes.
func NewDisk(capacity int64) *Disk {
	return &Disk{vfs.NewMemory(capacity), pebblefs.NewCrashableMem()}
}

// Use configures o for a Manual brick on this drive.
func (d *Disk) Use(o *Options) {
	o.FS, o.MapFS, o.Path, o.Manual = d.FS, d.Map, "brick", true
}

// Crash returns a copy of the drive as a power failure could leave it. The map keeps only what the last
// StepFlushMap synced. The seed alone determines which other unsynced data survives. d is unchanged, so the
// brick on it may be closed later.
func (d *Disk) Crash(seed uint64) *Disk {
	none := pebblefs.CrashCloneCfg{UnsyncedDataPercent: 0, RNG: rand.New(rand.NewPCG(seed, 0))}
	return &Disk{d.FS.Crash(seed), d.Map.CrashClone(none)}
}
