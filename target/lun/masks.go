package lun

import (
	"maps"
	"slices"
)

// Masks lists, for each LUN that not every initiator sees, the normalized names of those that do.
// Nobody sees a LUN whose list is empty. To the others it is a LUN without a unit.
type Masks map[uint16][]string

// SetMasks replaces the masks, and keeps the map. The caller sets a LUN's mask before its unit. A
// nexus whose LUNs change gets the unit attention REPORTED LUNS DATA HAS CHANGED. Its tasks at a
// LUN that it loses are aborted, so that a write can't wait for its data and land much later.
// SetMasks does not wait for them.
func (d *Device) SetMasks(masks Masks) {
	for _, p := range d.setMasks(masks) {
		p.abortAll(true, func() {})
	}
}

func (d *Device) setMasks(masks Masks) (lost []*path) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if maps.EqualFunc(d.masks, masks, slices.Equal) {
		return nil
	}
	d.masks = masks
	for n := range d.nexuses {
		before, changed := *n.paths.Load(), false
		for lun, u := range *d.units.Load() {
			p := before[lun]
			if (p != nil) == d.shows(n, lun) {
				continue
			}
			if p != nil {
				lost, u = append(lost, p), nil
			}
			n.setUnit(lun, u)
			changed = true
		}
		if changed {
			n.lunsChanged()
		}
	}
	return lost
}

// shows reports whether the masks let a nexus see a LUN. The caller holds mu.
func (d *Device) shows(n *Nexus, lun uint16) bool {
	mask, masked := d.masks[lun]
	return !masked || slices.Contains(mask, n.cfg.Initiator)
}

// hidesFrom reports whether the device has a unit that the nexus does not see.
func (d *Device) hidesFrom(n *Nexus) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(*n.paths.Load()) < len(*d.units.Load())
}

// lunsChanged tells the initiator, at any LUN that it has, that its LUNs have changed.
func (n *Nexus) lunsChanged() {
	for _, p := range *n.paths.Load() {
		p.attention.establish(attentionLUNsChanged)
	}
}

// luns returns the LUNs that the nexus sees, ascending.
func (n *Nexus) luns() []uint16 { return slices.Sorted(maps.Keys(*n.paths.Load())) }

// units returns the units that the nexus sees. Nothing that it asks for may reach another one.
func (n *Nexus) units() (units []*Unit) {
	for _, p := range *n.paths.Load() {
		units = append(units, p.unit)
	}
	return units
}
