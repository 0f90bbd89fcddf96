package stream

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestInOrder checks that results keep their order, that concurrency is limited, and that an error stops the
// work.
func TestInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		numbers := func(yield func(int, error) bool) {
			for i := range 100 {
				if !yield(i, nil) {
					return
				}
			}
		}
		var now, most atomic.Int64
		slow := func(i int) (int, error) {
			most.Store(max(most.Load(), now.Add(1)))
			time.Sleep(time.Duration(100-i) * time.Millisecond)
			now.Add(-1)
			return i, nil
		}
		next := 0
		err := InOrder(t.Context(), 4, numbers, slow, func(i int) error {
			if i != next {
				t.Errorf("%d came instead of %d", i, next)
			}
			next++
			return nil
		})
		if err != nil || next != 100 || most.Load() < 2 || most.Load() > 5 {
			t.Errorf("%v after %d; %d at a time", err, next, most.Load())
		}
		failed := errors.New("failed")
		next = 0
		err = InOrder(t.Context(), 4, numbers, slow, func(i int) error {
			if next = i; i == 10 {
				return failed
			}
			return nil
		})
		if err != failed || next != 10 || now.Load() != 0 {
			t.Errorf("%v at %d, %d in progress", err, next, now.Load())
		}
	})
}
