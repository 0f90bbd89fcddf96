package lun

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Every operation that changes data, whichever command it is a part of, passes through path.beginChange. It starts
// only if the initiator still has the unit and has recently shown that it waits for its commands (see Presence).

// A Claim tells a ClaimedDisk under which conditions it may carry out a change. It is an alias of an unnamed type, so
// that an implementation need not import this package.
type Claim = struct {
	// Generation is the result of ClaimedDisk.Generation when the command arrived. If the disk's contents have been
	// replaced or an initiator has been preempted since then, the disk refuses the change with a Busy error.
	Generation uint64
	// Age is how long ago the initiator was last known to wait for the command. It counts against the time for which
	// the disk may keep trying.
	Age time.Duration
	// Renew, if set, returns the present Age, which includes any stall since the claim was made. It does not block. A disk
	// that divides a change calls it before each part, waits while the age is too high, and ends the change if there is an error.
	Renew func() (age time.Duration, err error)
}

// ClaimedDisk is implemented by a Disk whose changes may take effect long after the call. The device server then uses
// these methods in place of Write, CompareAndWrite and Zero.
type ClaimedDisk interface {
	// Generation returns a number that never decreases. The numbers of all disks whose units share a Copier are
	// comparable.
	Generation() uint64
	WriteFor(claim Claim, loan any, fua bool, done func(error))
	CompareAndWriteFor(claim Claim, off uint64, compare, data []byte, done func(miscompare int, err error))
	ZeroFor(claim Claim, off, n uint64, unmap bool, done func(error))
}

// ClaimedMapper is to Mapper as ClaimedDisk is to Disk.
type ClaimedMapper interface {
	ReferFor(claim Claim, to [16]byte, at Range, from [16]byte, image string, off uint64, done func(ok bool, err error))
}

// unclaimed makes a ClaimedDisk of a Disk that ignores claims.
type unclaimed struct{ Disk }

func (unclaimed) Generation() uint64 { return 0 }

func (d unclaimed) WriteFor(_ Claim, loan any, fua bool, done func(error)) { d.Write(loan, fua, done) }

func (d unclaimed) CompareAndWriteFor(_ Claim, off uint64, compare, data []byte, done func(int, error)) {
	d.CompareAndWrite(off, compare, data, done)
}

func (d unclaimed) ZeroFor(_ Claim, off, n uint64, unmap bool, done func(error)) {
	d.Zero(off, n, unmap, done)
}

func claimedDisk(d Disk) ClaimedDisk {
	if claimed, ok := d.(ClaimedDisk); ok {
		return claimed
	}
	return unclaimed{d}
}

// Arrival records what a LUN stood for when a command arrived. The zero value means that the command has just arrived.
type Arrival struct {
	recorded   bool
	path       *path
	generation uint64
}

// Arrive returns the Arrival for a command that must wait before Begin. lun is the 8-byte LUN field.
func (n *Nexus) Arrive(lun uint64) Arrival {
	a := Arrival{recorded: true, path: n.path(lun)}
	if a.path != nil {
		a.generation = a.path.unit.changes.Generation()
	}
	return a
}

var (
	errUnproven = errors.New("the initiator has not been heard recently")
	errUnitGone = errors.New("the initiator no longer has the logical unit")
)

// endingError refuses a change because its session is closing.
type endingError struct{}

func (endingError) Error() string { return "the session is closing" }
func (endingError) Busy() bool    { return true }

// lost returns an error if the initiator has lost the path, or is about to lose it.
func (p *path) lost() error {
	switch ending := p.nexus.cfg.Ending; {
	case p.removed.Load():
		return errUnitGone
	case ending != nil && ending():
		return endingError{}
	}
	return nil
}

// refusal returns why no change may start through the path, or nil.
func (p *path) refusal() error {
	err := p.lost()
	if err == nil && p.unit.writeProtected() {
		return syscall.EROFS
	}
	return err
}

// beginChange admits one change of the path's unit. The initiator of the nexus "by" must be waiting for it. If there
// is no error, the caller must call p.changes.end when the disk has completed the change. After errUnproven it may try
// again when Presence.Await allows.
func (p *path) beginChange(by *Nexus, generation uint64) (Claim, error) {
	p.changes.begin() // before the checks, so that either Unsettled finds this change or it is refused
	age, recent := by.cfg.Presence.Age()
	err := p.refusal()
	if err == nil && !recent {
		err = errUnproven
	}
	if err != nil {
		p.changes.end()
	}
	return Claim{Generation: generation, Age: age, Renew: by.presentAge}, err
}

// admit is beginChange for a command that consists of one change. If it returns false, the command has either ended, or
// will be run again.
func (c *Command) admit() (Claim, bool) {
	claim, err := c.path.beginChange(c.nexus, c.generation)
	if errors.Is(err, errUnproven) {
		c.runWhenProven()
	} else if err != nil {
		c.diskError(err)
	}
	return claim, err == nil
}

func (c *Command) runWhenProven() {
	c.nexus.cfg.Presence.Await(&c.aborted, func() { c.nexus.Run(c) })
}

// change is like wait, for an operation that changes data. It first waits for proof of the initiator's presence.
func (c *Command) change(op func(claim Claim, done func(error))) error {
	for {
		err := c.wait(func(done func(error)) {
			claim, err := c.path.beginChange(c.nexus, c.generation)
			if err != nil {
				done(err)
				return
			}
			claim.Renew = func() (time.Duration, error) { return c.path.renew(c.nexus, c.aborted.Load()) }
			op(claim, func(err error) {
				c.path.changes.end()
				done(err)
			})
		})
		if !errors.Is(err, errUnproven) {
			return err
		}
		proven := make(chan struct{})
		c.nexus.cfg.Presence.Await(&c.aborted, func() { close(proven) })
		<-proven
	}
}

// renew implements Claim.Renew for a change that beginChange has admitted.
func (p *path) renew(by *Nexus, aborted bool) (time.Duration, error) {
	age, _ := by.cfg.Presence.Age()
	if aborted {
		return age, context.Canceled
	}
	return age, p.refusal()
}

// changeCount counts the changes that a disk is carrying out for one path. The zero value is ready to use.
type changeCount struct {
	n       atomic.Int64
	awaited atomic.Bool
	mu      sync.Mutex
	idle    []chan struct{} // closed when n is zero
}

func (c *changeCount) begin() { c.n.Add(1) }

func (c *changeCount) end() {
	if c.n.Add(-1) != 0 || !c.awaited.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n.Load() != 0 { // a change has begun meanwhile, and whenIdle may have been called for it
		return
	}
	for _, idle := range c.idle {
		close(idle)
	}
	c.idle = nil
	c.awaited.Store(false)
}

// whenIdle returns a channel that is closed when the count is next zero.
func (c *changeCount) whenIdle() <-chan struct{} {
	idle := make(chan struct{})
	c.begin()
	c.mu.Lock()
	c.idle = append(c.idle, idle)
	c.awaited.Store(true)
	c.mu.Unlock()
	c.end()
	return idle
}

// Unsettled returns a channel for each initiator that can no longer start changes of a unit, but has some in flight.
// The initiator's session is closing, its LUN was removed or masked, or the unit is write-protected. The channel is closed
// when the disk has completed those changes. Unsettled does not block.
func (d *Device) Unsettled() (settled []<-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	paths := slices.Clone(d.removed)
	for n := range d.nexuses {
		for _, p := range *n.paths.Load() {
			paths = append(paths, p)
		}
	}
	for _, p := range paths {
		if p.refusal() != nil && p.changing() {
			settled = append(settled, p.changes.whenIdle())
		}
	}
	return settled
}

func (p *path) changing() bool { return p.changes.n.Load() > 0 }

// remove refuses further changes through a path, and keeps the path for Unsettled. The caller holds mu.
func (d *Device) remove(p *path) {
	p.removed.Store(true)
	d.removed = slices.DeleteFunc(append(d.removed, p), func(p *path) bool { return !p.changing() })
}
