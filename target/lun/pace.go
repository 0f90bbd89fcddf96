package lun

import (
	"sync/atomic"

	"petal/target/scsi"
)

// Pacer says when hosts are told that their commands have succeeded, and so how fast they can use a unit.
// COMPARE AND WRITE, by which hosts keep their locks alive, SYNCHRONIZE CACHE and commands that leave the
// medium alone are answered at once. No method blocks.
type Pacer interface {
	// Begin and End enclose the time for which the disk works on a READ or WRITE of so many bytes.
	Begin(bytes int)
	End(bytes int)

	// Hold calls answer once, from any goroutine, when the host may be told of a command that has moved so
	// many bytes. It does so at once if aborted is set, and else when Aborted finds it set, at the latest.
	Hold(bytes int, aborted *atomic.Bool, answer func())
	Aborted()
}

// unpaced is the Pacer of a unit without one.
type unpaced struct{}

func (unpaced) Begin(int)                                 {}
func (unpaced) End(int)                                   {}
func (unpaced) Hold(_ int, _ *atomic.Bool, answer func()) { answer() }
func (unpaced) Aborted()                                  {}

// succeed ends a running command with GOOD, when the pacer says so.
func (c *Command) succeed(bytes int) {
	c.Status = uint8(scsi.StatusGood)
	if handlers[c.row.Kind].unpaced {
		c.Done(c)
		return
	}
	c.path.unit.cfg.Pacer.Hold(bytes, &c.aborted, c.onAnswer)
}
