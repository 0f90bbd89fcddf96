package lun

import (
	"sync/atomic"

	"petal/target/scsi"
)

// Pacer limits how fast hosts can use a unit by delaying the responses to successful commands. It does not
// delay COMPARE AND WRITE (with which hosts keep their locks alive), SYNCHRONIZE CACHE, or commands that do
// not access the medium. No method blocks.
type Pacer interface {
	// Begin and End bracket the time during which the disk works on a READ or WRITE of the given size.
	Begin(bytes int)
	End(bytes int)

	// Hold calls answer once, from any goroutine, when the response to a command of the given size may be sent. If
	// the flag aborted is already set, Hold calls answer immediately. A caller that sets the flag later must then
	// call the method Aborted. The Pacer then calls answer, unless it has already done so.
	Hold(bytes int, aborted *atomic.Bool, answer func())
	Aborted()
}

// unpaced is the default Pacer. It delays nothing.
type unpaced struct{}

func (unpaced) Begin(int)                                 {}
func (unpaced) End(int)                                   {}
func (unpaced) Hold(_ int, _ *atomic.Bool, answer func()) { answer() }
func (unpaced) Aborted()                                  {}

// succeed ends a running command with GOOD, after any delay that the Pacer imposes.
func (c *Command) succeed(bytes int) {
	c.Status = uint8(scsi.StatusGood)
	if handlers[c.row.Kind].unpaced {
		c.Done(c)
		return
	}
	c.path.unit.cfg.Pacer.Hold(bytes, &c.aborted, c.onAnswer)
}
