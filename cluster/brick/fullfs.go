package brick

import (
	"time"

	"petal/cluster/brick/extent"
	"petal/journal"
	"petal/journal/vfs"
)

// retryPause is the time between attempts while the file system is full.
const retryPause = 100 * time.Millisecond

// makeRoom ensures that the map can be written on a full file system. If the ballast cannot be allocated,
// makeRoom deletes an empty journal segment to get the space.
func (b *Brick) makeRoom(o journal.Options) {
	if b.alloc.TakeBallast() || b.o.journalAt.Path != "" {
		return
	}
	if avail, _, err := b.o.FS.Free(); err != nil || avail >= extent.BallastMin {
		return
	}
	if shrunk, err := journal.Shrink(o); err == nil && shrunk { // journal.Open reports any error later
		b.o.Log.Warn("the brick's file system is full; petal has made the journal smaller by one file until you free some space")
		b.alloc.TakeBallast()
	}
}

// awaitSpace is called when an operation has failed for lack of space. It waits until a retry is worthwhile,
// or returns false if the caller should give up.
func (b *Brick) awaitSpace() bool {
	b.destager.starved.waiters.Add(1)
	defer b.destager.starved.waiters.Add(-1)
	return b.alloc.ReleaseBallast() || b.pause()
}

// pause sleeps briefly so that resources can be freed. It returns false without sleeping while the brick is
// being opened or closed.
func (b *Brick) pause() bool {
	if !b.mapOpen.Load() || b.stopping() {
		return false
	}
	time.Sleep(retryPause)
	return true
}

// awaitFile is like Files.Get, but waits until the file can be opened. To avoid a deadlock, the caller
// must not hold another data file.
func (b *Brick) awaitFile(index int, how vfs.Mode) (*extent.File, error) {
	f, err := b.alloc.Files.Get(index, how)
	for vfs.Full(err) && b.Failed() == nil && b.pause() {
		f, err = b.alloc.Files.Get(index, how)
	}
	return f, err
}
