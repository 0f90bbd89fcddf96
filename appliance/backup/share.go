package backup

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/cluster/mounts"
	"petal/cluster/phrase"
)

// A system call on a network share can block for ever, and nothing interrupts it. Each access to the directory of a store
// therefore runs on a goroutine that its caller can abandon. An abandoned access may still take effect, so later ones do not
// begin before it has ended. That keeps their order, and bounds the threads that a share can hold.

// cancelGrace is the time for which a caller still waits after its context has ended. A sound directory answers sooner.
const cancelGrace = 3 * time.Second

// hung holds the abandoned accesses of this process that have not ended.
var hung = struct {
	sync.Mutex
	accesses map[*access]bool
}{accesses: map[*access]bool{}}

type access struct {
	dir   string
	done  chan struct{}
	quiet time.Time // since when it has made no progress; set when it is abandoned
}

// Access calls do, which uses the directory of a store, and returns its result. If the directory does not answer for two minutes,
// Access fails with the kind api.Unavailable, and so do further calls until it answers. If ctx ends, Access returns within seconds.
// In both cases do may still be running, so it must not share memory with the caller. It calls alive whenever it makes progress.
func Access[T any](ctx context.Context, dir string, do func(alive func()) (T, error)) (none T, _ error) {
	for earlier := hungIn(dir); earlier != nil && ctx.Err() == nil; earlier = hungIn(dir) {
		select {
		case <-earlier.done:
		case <-ctx.Done():
		case <-time.After(stallTimeout - time.Since(earlier.quiet)):
			return none, stallError(dir)
		}
	}
	if ctx.Err() != nil {
		return none, context.Cause(ctx)
	}
	var result T
	var err error
	x, progress := &access{dir: dir, done: make(chan struct{})}, make(chan struct{}, 1)
	go func() {
		defer x.end()
		result, err = do(func() {
			select {
			case progress <- struct{}{}:
			default:
			}
		})
	}()
	for {
		quiet := time.Now()
		select {
		case <-progress:
		case <-x.done:
			return result, err
		case <-time.After(stallTimeout):
			x.abandon(quiet)
			return none, stallError(dir)
		case <-ctx.Done():
			select {
			case <-x.done:
				return result, err
			case <-time.After(cancelGrace):
				x.abandon(quiet)
				return none, context.Cause(ctx)
			}
		}
	}
}

// hungIn returns the abandoned access to a directory that has been quiet for the longest time, or nil.
func hungIn(dir string) (found *access) {
	hung.Lock()
	defer hung.Unlock()
	for x := range hung.accesses {
		if x.dir == dir && (found == nil || x.quiet.Before(found.quiet)) {
			found = x
		}
	}
	return found
}

func (x *access) abandon(quiet time.Time) {
	hung.Lock()
	defer hung.Unlock()
	select {
	case <-x.done:
	default:
		x.quiet, hung.accesses[x] = quiet, true
	}
}

func (x *access) end() {
	hung.Lock()
	defer hung.Unlock()
	delete(hung.accesses, x)
	close(x.done)
}

func stallError(dir string) error {
	return refuse(api.Unavailable, "check the server of that share and the network; petal continues when the share answers again",
		"the backup store %s has not answered for %s or more", dir, phrase.Duration(stallTimeout))
}

// LocalDirectory returns the directory above the mount point of a store's directory, or the store's directory itself if that
// belongs on the root file system. ReadWritePaths= should name the result, because systemd visits those paths before it starts
// the service, and would wait for a share that is down. LocalDirectory may wait for the share too.
func LocalDirectory(dir string) string {
	point := mounts.Of(dir)
	if bare, unmounted := errors.AsType[*mounts.Error](mounts.Check(dir)); unmounted {
		point = bare.Point
	}
	if point == "/" {
		return dir
	}
	return filepath.Dir(point)
}
