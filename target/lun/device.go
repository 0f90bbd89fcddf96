package lun

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// Device is the SCSI target device behind one iSCSI target. It maps LUNs to Units and knows the
// I_T nexuses that use them. It outlives sessions. It is safe for concurrent use.
type Device struct {
	name string
	mu   sync.Mutex // guards changes to the fields below
	// units is replaced, never modified, so that commands read it without a lock.
	units   atomic.Pointer[map[uint16]*Unit]
	masks   Masks
	nexuses map[*Nexus]struct{}
	removed []*path            // paths that nexuses have lost, and that may have changes in flight
	lost    map[NexusID]*Ports // nexuses that were lost and have not logged in again, each with the Ports at the time of its loss
	ports   atomic.Pointer[Ports]
}

// lostMax limits how many lost nexuses a device remembers. If a nexus that is not remembered logs in again, it
// gets the unit attention POWER ON OCCURRED instead of I_T NEXUS LOSS OCCURRED. That is safe, because a power-on
// implies the loss of the nexus.
const lostMax = 1024

// NewDevice returns a device without logical units. name is the target's iSCSI name.
func NewDevice(name string) *Device {
	d := &Device{name: name, nexuses: map[*Nexus]struct{}{}, lost: map[NexusID]*Ports{}}
	d.units.Store(&map[uint16]*Unit{})
	return d
}

func (d *Device) Name() string { return d.name }

// SetUnit makes u the logical unit of lun, which is at most scsi.LUNMax, and replaces any other
// unit there. All nexuses that see the LUN get the unit attention REPORTED LUNS DATA HAS CHANGED.
func (d *Device) SetUnit(lun uint16, u *Unit) { d.changeUnits(lun, u) }

// RemoveUnit removes the logical unit at lun. Commands that have yet to start a change, and all later ones, fail
// with LOGICAL UNIT NOT SUPPORTED, which initiators treat as the permanent loss of the disk. See also Unsettled.
func (d *Device) RemoveUnit(lun uint16) { d.changeUnits(lun, nil) }

func (d *Device) changeUnits(lun uint16, u *Unit) {
	d.mu.Lock()
	defer d.mu.Unlock()
	units := maps.Clone(*d.units.Load())
	if u == nil {
		delete(units, lun)
	} else {
		units[lun] = u
	}
	d.units.Store(&units)
	for n := range d.nexuses {
		if d.shows(n, lun) {
			n.setUnit(lun, u)
			n.lunsChanged()
		}
	}
}

// Attach creates the I_T nexus of a new session. If there is a session with the same initiator,
// ISID and target port, the caller must end that one first (RFC 7143 6.3.5: session
// reinstatement).
func (d *Device) Attach(cfg NexusConfig) *Nexus {
	n := &Nexus{
		device: d,
		cfg:    cfg,
		id:     NexusID{Initiator: cfg.Initiator, ISID: cfg.ISID, Port: cfg.TargetPort},
		local:  cfg.holder(),
	}
	n.presentAge = func() (time.Duration, error) {
		age, _ := n.cfg.Presence.Age()
		return age, nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	first, now := attentionPowerOn, d.ports.Load()
	then, returns := d.lost[n.id]
	if returns {
		first = attentionNexusLoss
		delete(d.lost, n.id)
	}
	paths := map[uint16]*path{}
	n.paths.Store(&paths)
	d.nexuses[n] = struct{}{}
	for lun, u := range *d.units.Load() {
		if d.shows(n, lun) {
			n.setUnit(lun, u)
		}
	}
	for lun, p := range *n.paths.Load() {
		p.attention.establish(first)
		// If the LUN has a home, the nexus may have been a guest there, and seen its group as active/optimized.
		if returns && (now.differ(then, &cfg, lun) || now.home(lun) != 0) {
			p.attention.establish(attentionALUAChanged)
		}
	}
	return n
}

func (d *Device) detach(n *Nexus, lost bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, ok := d.nexuses[n]; !ok {
		return
	}
	delete(d.nexuses, n)
	for lun := range *n.paths.Load() {
		n.setUnit(lun, nil)
	}
	if lost && len(d.lost) < lostMax {
		d.lost[n.id] = d.ports.Load()
	}
}
