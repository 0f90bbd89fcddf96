package lun

import (
	"runtime"
	"sync"
	"testing"

	"petal/tools/testenv"
)

// TestLateEndOfChange holds up the end of a change after the count has reached zero. It must not then release somebody
// who has begun to wait for a later change.
func TestLateEndOfChange(t *testing.T) {
	testenv.PastLoss(t)
	var c changeCount
	var ending sync.WaitGroup
	c.begin()
	c.whenIdle()
	c.mu.Lock()
	ending.Go(c.end)
	for c.n.Load() != 0 {
		runtime.Gosched()
	}
	c.begin()
	idle := make(chan struct{})
	c.idle = append(c.idle, idle) // as whenIdle does if it gets the lock first
	c.mu.Unlock()
	ending.Wait()
	select {
	case <-idle:
		t.Fatal("the path is reported as idle while a change is in flight")
	default:
	}
	c.end()
	select {
	case <-idle:
	default:
		t.Error("the end of the later change is not reported")
	}
}
