package brick

import (
	"errors"
	"sync"
	"testing"

	"petal/placement"
)

// TestReadWhileClosing checks that readers of a brick that is being closed get a result or ErrClosed, and
// that the process does not crash.
func TestReadWhileClosing(t *testing.T) {
	b := openNew(t, realOptions(t))
	var asking, first sync.WaitGroup
	ask := func(f func() error) {
		first.Add(1)
		asking.Go(func() {
			err := f()
			for first.Done(); err == nil; err = f() {
			}
			if !errors.Is(err, ErrClosed) {
				t.Errorf("a closed brick answers %v", err)
			}
		})
	}
	ask(func() error { _, err := b.Keys(1, 0, placement.Key{}, make([]placement.Key, 0, 8)); return err })
	ask(func() error { _, err := b.Families(nil); return err })
	ask(func() (err error) {
		for _, err = range b.Mapped(1, &allBuckets, 0, 9, nil) {
		}
		return err
	})
	first.Wait()
	if err := b.Close(); err != nil {
		t.Error(err)
	}
	asking.Wait()
}
