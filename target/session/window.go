package session

import "petal/target/serial"

// window is the command window (RFC 7143, section 4.2.2.1). It is the only means of flow control. The window
// admits only as many commands as the session can serve, so the target never answers TASK SET FULL.
//
// Invariant: MaxCmdSN never decreases, because initiators ignore a lower value.
type window struct {
	serial.CmdWindow              // ExpCmdSN, MaxCmdSN
	depth            int          // the maximum number of commands in flight
	announced        serial.CmdSN // the last MaxCmdSN sent to the initiator
}

// open raises MaxCmdSN as far as free slots allow.
func (w *window) open(inFlight int) {
	free := max(w.depth-inFlight, 0)
	last := w.First + serial.CmdSN(free) - 1
	if last.After(w.Last) {
		w.Last = last
	}
}

// order is how a request's CmdSN relates to the window.
type order uint8

const (
	inOrder order = iota
	outside       // outside the window: ignored
	gap           // in the window, but earlier requests are missing
)

// accept classifies a request that is not immediate. If it is the next one in order, accept advances
// ExpCmdSN.
func (w *window) accept(n serial.CmdSN) order {
	switch {
	case !w.Contains(n):
		return outside
	case n != w.First:
		return gap
	}
	w.First++
	return inOrder
}

// reopened reports whether the window is open although the initiator last saw it closed.
func (w *window) reopened() bool {
	return w.announced+1 == w.First && w.Last != w.announced
}
