package extent

import (
	"sync"
	"sync/atomic"
	"time"
)

// spareMeter measures the spare space of the file system for callers that must not wait for the drive. Asking
// the file system usually takes microseconds, but can block for as long as its drive hangs. So a separate
// goroutine asks, and a caller gets the previous result if the answer is late.
type spareMeter struct {
	last atomic.Int64 // bytes; unknownSpare after an error

	mu      sync.Mutex    // held by the one caller that waits for an answer
	ask     chan struct{} // nil if there is no goroutine
	answer  chan struct{}
	stop    <-chan struct{}
	timeout *time.Timer
	late    atomic.Bool // the last request has not been answered
}

const (
	unknownSpare = 1 << 62
	spareTimeout = 20 * time.Millisecond
)

// prepare takes the first measurement, and returns the loop of the measuring goroutine.
func (m *spareMeter) prepare(a *Allocator, stop <-chan struct{}) (loop func()) {
	m.measure(a)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ask, m.answer, m.timeout = make(chan struct{}, 1), make(chan struct{}, 1), time.NewTimer(spareTimeout)
	m.timeout.Stop()
	m.stop = stop
	return func() {
		for {
			select {
			case <-stop:
				return
			case <-m.ask:
				m.measure(a)
				m.answer <- struct{}{}
			}
		}
	}
}

func (m *spareMeter) measure(a *Allocator) {
	spare, err := a.spare()
	if err != nil {
		spare = unknownSpare
	}
	m.last.Store(spare)
}

// get returns the result of allocator.spare, or unknownSpare. It waits at most spareTimeout for a new
// measurement, and then returns the previous one. While the drive hangs, later calls return the previous
// measurement without waiting.
func (m *spareMeter) get(a *Allocator) int64 {
	if !m.mu.TryLock() {
		return m.last.Load()
	}
	defer m.mu.Unlock()
	if m.ask == nil {
		m.measure(a)
		return m.last.Load()
	}
	if m.late.Load() {
		select {
		case <-m.answer:
			m.late.Store(false)
		default:
			return m.last.Load()
		}
	}
	m.ask <- struct{}{}
	m.timeout.Reset(spareTimeout)
	select {
	case <-m.answer:
	case <-m.timeout.C:
		m.late.Store(true)
	case <-m.stop:
		m.late.Store(true)
	}
	m.timeout.Stop()
	return m.last.Load()
}
