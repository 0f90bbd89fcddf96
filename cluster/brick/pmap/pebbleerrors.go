package pmap

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/defect"
	"petal/journal/vfs"
)

// pebbleErrors is Pebble's Logger and event listener, and handles errors in its background goroutines. Left
// alone, Pebble would retry a failed operation immediately and forever, while the caller of a flush kept
// waiting. The response depends on the error:
//
//	no space       Wait for space (retryFS); the journal still has all the data. This
//	               error arrives here only when the brick is closing and cannot wait.
//	corrupt table  Retry after a pause. Readable data stays in service.
//	anything else  Fail the brick.
//	Fatalf         Fail the brick. Pebble is unusable too.
type pebbleErrors struct {
	log  *slog.Logger
	open atomic.Bool   // the map is open for writing, so there is a brick that can fail
	full chan struct{} // capacity 1; signalled when an operation hits a full file system

	mu         sync.Mutex
	lastLogged time.Time     // when a repeated error was last logged
	onFail     func(error)   // notifies the brick
	cause      error         // why the map has failed
	failed     chan struct{} // closed after cause is set
	fatal      bool          // Pebble has called Fatalf
}

const (
	errorPause       = 100 * time.Millisecond // between retries
	errorLogInterval = time.Minute            // between log entries about repeated errors
)

func (t *pebbleErrors) init(log *slog.Logger) {
	t.log, t.full, t.failed = log, make(chan struct{}, 1), make(chan struct{})
}

// OnFail sets the function that is called, in a new goroutine, when the map fails.
func (m *Map) OnFail(f func(error)) {
	t := &m.pebbleErrors
	t.mu.Lock()
	defer t.mu.Unlock()
	t.onFail = f
	if t.cause != nil {
		go f(t.cause)
	}
}

// background handles an error from one of Pebble's goroutines. That goroutine holds Pebble's lock, but reads
// do not need the lock.
func (t *pebbleErrors) background(err error) {
	space := vfs.Full(err)
	if !space && !pebble.IsCorruptionError(err) {
		t.fail(fmt.Errorf("brick: map: %w", err), false)
		time.Sleep(errorPause) // Pebble retries the operation anyway
		return
	}
	t.mu.Lock()
	say := time.Since(t.lastLogged) >= errorLogInterval
	if say {
		t.lastLogged = time.Now()
	}
	t.mu.Unlock()
	if say {
		t.log.Error("cannot write the brick's block map to its drive; retrying", "cause", err)
	}
	if space {
		select {
		case t.full <- struct{}{}:
		default:
		}
	}
	time.Sleep(errorPause)
}

// fail records the first cause of the map's failure. The argument "dead" is true if Pebble is unusable.
func (t *pebbleErrors) fail(err error, dead bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fatal = t.fatal || dead
	if t.cause != nil {
		return
	}
	t.cause = err
	close(t.failed)
	if t.onFail != nil {
		go t.onFail(err)
	}
}

func (t *pebbleErrors) gaveUp() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.fatal
}

func (t *pebbleErrors) Infof(string, ...any) {}

func (t *pebbleErrors) Errorf(format string, a ...any) {
	t.log.Error("map: " + fmt.Sprintf(format, a...))
}

// Fatalf is called by Pebble when it cannot continue, for example after a failed sync of its manifest, and
// must not return. It ends only the calling goroutine: the brick fails or does not open, and the process
// keeps serving its other bricks.
func (t *pebbleErrors) Fatalf(format string, a ...any) {
	f := mapFatal{fmt.Errorf("brick: map: "+format, a...), nil}
	for _, x := range a {
		if cause, ok := x.(error); ok {
			f.cause = cause
		}
	}
	if !t.open.Load() {
		panic(f) // in the goroutine that opens the brick, see RecoverFatal
	}
	t.fail(f, true)
	runtime.Goexit()
}

// mapFatal is a fatal Pebble error. Fatalf panics with it while the map is read-only, that is, before the
// brick is open.
type mapFatal struct{ text, cause error }

func (f mapFatal) Error() string { return f.text.Error() }
func (f mapFatal) Unwrap() error { return f.cause }

// RecoverFatal turns a panic of Fatalf into an error. A function that uses a read-only map must defer it.
func RecoverFatal(err *error) {
	switch r := recover().(type) {
	case nil:
	case mapFatal:
		if errno := syscall.Errno(0); errors.As(r.cause, &errno) {
			*err = fmt.Errorf("brick: map: %w", r.cause)
		} else {
			*err = defect.Corrupt("map", "is inconsistent: %v", r.text)
		}
	default:
		panic(r)
	}
}

// WrapError wraps an error from Pebble. If a file of the map is damaged or missing, it returns a defect.Error.
func WrapError(err error) error {
	var errno syscall.Errno
	switch info := pebble.ExtractDataCorruptionInfo(err); {
	case info != nil:
		return defect.Corrupt("map", "file %s is damaged: %v", path.Base(info.Path), info.Details)
	case errors.As(err, &errno) && errno != syscall.ENOENT:
	case pebble.IsCorruptionError(err), errors.Is(err, fs.ErrNotExist):
		return defect.Corrupt("map", "has a file that is damaged or missing: %v", err)
	}
	return fmt.Errorf("brick: map: %w", err)
}

// mapOpenError is like WrapError, but handles a failure to open the map read-only. In that situation, any error
// other than a system error means that a file is damaged or missing.
func mapOpenError(fsys pebblefs.FS, dir string, err error) error {
	var errno syscall.Errno
	if errors.As(err, &errno) && errno != syscall.ENOENT {
		return fmt.Errorf("brick: map: %w", err)
	}
	if name := badOptions(fsys, dir); name != "" {
		return &defect.Error{Kind: defect.ErrCorrupt, Thing: "map", Why: fmt.Sprintf("map file %s is damaged: %v", name, err),
			Advice: "remove that file; it holds no data, and the next start recreates it"}
	}
	return defect.Corrupt("map", "has a file that is damaged or missing: %v", err)
}

// badOptions returns the name of Pebble's newest OPTIONS file if that file cannot be parsed.
func badOptions(fsys pebblefs.FS, dir string) (newest string) {
	names, err := fsys.List(dir)
	if err != nil {
		return ""
	}
	for _, n := range names {
		if strings.HasPrefix(n, "OPTIONS-") && n > newest {
			newest = n
		}
	}
	f, err := fsys.Open(fsys.PathJoin(dir, newest))
	if newest == "" || err != nil {
		return ""
	}
	defer f.Close()
	text, err := io.ReadAll(f)
	if err != nil || new(pebble.Options).Parse(string(text), nil) == nil {
		return ""
	}
	return newest
}

func (t *pebbleErrors) why() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cause
}

// errMapFull means that the file system had no space for the map when the brick was closed.
var errMapFull = fmt.Errorf("brick: map: %w; the unflushed changes are safe in the journal", syscall.ENOSPC)

// Flush makes the map durable. While the file system is full it waits for space, until stop is closed.
func (m *Map) Flush(stop <-chan struct{}) error {
	t := &m.pebbleErrors
	select {
	case <-t.full: // a signal from before this flush
	default:
	}
	done, err := m.DB.AsyncFlush()
	if err != nil {
		return fmt.Errorf("brick: map: %w", err)
	}
	for {
		select {
		case <-done:
			return nil
		case <-t.failed:
			return t.cause
		case <-t.full:
			select {
			case <-stop:
				return errMapFull
			default:
			}
		}
	}
}
