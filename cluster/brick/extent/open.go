package extent

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"

	"petal/cluster/brick/defect"
	"petal/journal/vfs"
)

// Options configures an Allocator.
type Options struct {
	FS    vfs.FS      // the brick's directory
	Files *FileBudget // limits the data files that are kept open

	CapacityBytes int64 // size limit of the brick; 0 means all of the file system except its reserve
	OtherBytes    int64 // the part of CapacityBytes that is not for extents, their entries in the map, or the ballast
	DoubleBallast bool  // nothing else can give space to the map in an emergency
}

// Open lists the data files, and computes how much the brick may hold. It writes nothing. Recovery must follow, as the
// package comment describes. Files.Close releases the allocator's resources.
func (a *Allocator) Open(o Options) error {
	_, total, err := o.FS.Free()
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	a.fs = o.FS
	a.growStep = Step
	a.grower.kick = make(chan struct{}, 1)
	a.Files.init(o.FS, o.Files)
	a.ballast.fs, a.ballast.size = o.FS, ballastSize(int64(total))
	if o.CapacityBytes > 0 {
		a.ballast.size = ballastSize(min(o.CapacityBytes, int64(total)))
	}
	if o.DoubleBallast {
		a.ballast.size *= 2
	}
	a.limit = Max
	if o.CapacityBytes > 0 {
		a.limit = max(0, min(a.limit, (o.CapacityBytes-o.OtherBytes-a.ballast.size)/(Size+MapShare)))
	}
	a.ceiling = min(total, uint64(a.limit)*Size)
	return a.listFiles()
}

// MapShare is the number of map bytes to allow for each extent: about 100 for the entry, and as many again
// during compaction.
const MapShare = 256

func (a *Allocator) listFiles() error {
	names, err := a.fs.List("data")
	if errors.Is(err, fs.ErrNotExist) {
		return defect.Corrupt("data", "is missing: %v", err)
	} else if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	for i, name := range names {
		if "data/"+name != FileName(i) {
			return defect.Corrupt("data", "holds %q where %q was expected", name, strings.TrimPrefix(FileName(i), "data/"))
		}
		a.files = append(a.files, &dataFile{index: i})
	}
	return nil
}

// Owner is the brick for which an allocator works in the background.
type Owner interface {
	Fail(error)    // reports an error of the drive
	Failed() error // not nil once the drive is out of service
}

// Start starts goroutines in wg that preallocate extents, return unused space and measure the file system, until stop is
// closed. It is optional, and follows BackReserved.
func (a *Allocator) Start(wg *sync.WaitGroup, stop <-chan struct{}, owner Owner) {
	wg.Go(a.meter.prepare(a, stop))
	wg.Go(func() { a.grower.run(a, stop, owner) })
	if a.punchLater {
		wg.Go(func() {
			if err := a.punchUnused(stop); err != nil {
				owner.Fail(err)
			}
		})
	}
}

func stopped(stop <-chan struct{}) bool {
	select {
	case <-stop:
		return true
	default:
		return false
	}
}
