package attach

import (
	"context"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// locks holds the locks of one operation. Each lock is a byte of one empty file, so no file remains for a disk.
// The locks belong to the open file, and therefore also exclude other goroutines.
type locks struct{ file *os.File }

func openLocks(dir string) (locks, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return locks{}, err
	}
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	return locks{f}, err
}

// take waits for the lock of a disk or a target. An operation takes that of its disk first.
func (l locks) take(ctx context.Context, kind, name string) error {
	sum := fnv.New64a()
	sum.Write([]byte(kind + " " + name))
	for {
		err := unix.FcntlFlock(l.file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: int64(sum.Sum64() >> 2), Len: 1})
		if err != unix.EAGAIN && err != unix.EACCES {
			return err
		}
		if pause(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("another petal command is still working on %s %s", kind, name)
		}
	}
}

// release releases all locks, also if a daemon has inherited the file.
func (l locks) release() {
	unix.FcntlFlock(l.file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK})
	l.file.Close()
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
