package session

// Runner lets the reader or the pump of a session run on an event loop instead of a separate thread. Wake may be called
// from any goroutine.
type Runner interface {
	// Run calls f on the loop, and returns when f has returned.
	Run(f func())
	// Wait returns after a call of Wake, which may have happened at any time since the previous Wait returned. It is
	// called by f, or by the caller of Run after Run has returned.
	Wait()
	// Wake ends the current or next Wait. It must not block.
	Wake()
}

// goroutine is the default Runner. The channel has a capacity of 1.
type goroutine chan struct{}

func orGoroutine(r Runner) Runner {
	if r == nil {
		return make(goroutine, 1)
	}
	return r
}

func (g goroutine) Run(f func()) { f() }

func (g goroutine) Wait() { <-g }

func (g goroutine) Wake() {
	select {
	case g <- struct{}{}:
	default:
	}
}
