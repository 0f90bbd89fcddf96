package qos

import (
	"sync/atomic"
	"time"
)

const (
	coreLoad    = 32                    // load that saturates one core
	quickTime   = 2 * time.Millisecond  // a node that completes commands within this time is not saturated
	speedWindow = 20 * time.Millisecond // interval over which a disk's speed is measured
)

// speed measures how much load a disk can have without a long queue. The number of cores alone does not determine
// that, because a large machine may have slow drives.
//
// The result is the load that the disk completes in quickTime, plus shareMin. By Little's law, the result exceeds the
// disk's present load while its commands take less than quickTime. The load therefore grows until they take about that
// long. Because every disk adds the same shareMin, disks that wait in the same queue approach equal loads. Each disk is
// measured separately, so that cached reads of one disk do not raise the load that another may put on a slow drive.
type speed struct {
	load      atomic.Int64 // the result; 0 while the disk is not being measured
	measuring atomic.Bool
	completed atomic.Int64 // load of the commands that have completed in this window
}

// count records a completed command.
func (s *speed) count(load int64) {
	if s.measuring.Load() {
		s.completed.Add(load)
	}
}

// measure starts measuring, if the node has enough cores to use the result. The measurement continues until the disk
// is too slow or too idle to gain from it.
func (s *speed) measure(n *Node) {
	if n.most > nodeLoad && s.measuring.CompareAndSwap(false, true) {
		s.startWindow(n)
	}
}

func (s *speed) startWindow(n *Node) {
	began := n.clock.Now()
	n.clock.AfterFunc(speedWindow, func() {
		quick := s.completed.Swap(0) * int64(quickTime) / int64(max(n.clock.Now()-began, speedWindow))
		if quick == 0 {
			s.load.Store(0)
			s.measuring.Store(false)
			return
		}
		s.load.Store(quick + shareMin)
		s.startWindow(n)
	})
}
