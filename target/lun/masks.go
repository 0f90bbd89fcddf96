package lun

import (
	"maps"
	"slices"
)

// Masks maps each restricted LUN to the normalized names of the initiators that may see it. An empty list
// hides the LUN from all initiators. A hidden LUN looks like a LUN without a unit.
type Masks map[uint16][]string

// SetMasks replaces the masks and retains the map. The caller must set a LUN's mask before it adds the unit at that
// LUN. Otherwise every initiator could see the unit between the two calls.
//
// A nexus whose LUNs change gets the unit attention REPORTED LUNS DATA HAS CHANGED. If a nexus loses a LUN,
// its tasks on that LUN are aborted, so that a write that is waiting for data cannot take effect much later.
// SetMasks does not wait for these tasks; see Unsettled.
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
func (d *Device) shows(n *Nexus, lun uint16) bool { return d.masks.show(n.cfg.Initiator, lun) }

func (m Masks) show(initiator string, lun uint16) bool {
	mask, masked := m[lun]
	return !masked || slices.Contains(mask, initiator)
}

// hidesFrom reports whether the device has a unit that the nexus does not see.
func (d *Device) hidesFrom(n *Nexus) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(*n.paths.Load()) < len(*d.units.Load())
}

// lunsChanged establishes REPORTED LUNS DATA HAS CHANGED on every LUN of the nexus.
func (n *Nexus) lunsChanged() {
	for _, p := range *n.paths.Load() {
		p.attention.establish(attentionLUNsChanged)
	}
}

// luns returns the LUNs that the nexus sees, ascending.
func (n *Nexus) luns() []uint16 { return slices.Sorted(maps.Keys(*n.paths.Load())) }

// units returns the units that the nexus sees. A request of the nexus must not affect any other unit.
func (n *Nexus) units() (units []*Unit) {
	for _, p := range *n.paths.Load() {
		units = append(units, p.unit)
	}
	return units
}
