package export

import (
	"maps"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
)

// actingHomes maps each gmap with a home to the target port group of the node that heads its links at present.
type actingHomes map[uint32]uint16

func actingHomesIn(s *meta.State) actingHomes {
	out := actingHomes{}
	for _, g := range s.GMaps() {
		if g.Home != 0 {
			out[g.ID] = uint16(s.ActingHome(g))
		}
	}
	return out
}

// of returns the value of lun.Ports.Homes for a target.
func (h actingHomes) of(s *meta.State, t *exports.Target) map[uint16]uint16 {
	out := map[uint16]uint16{}
	for _, l := range t.LUNs {
		if d := s.DiskByID(l.Disk); d != nil {
			if group := h[s.Family(d.Family).GMap]; group != 0 {
				out[l.Number] = group
			}
		}
	}
	return out
}

// updatePorts makes a target report the present port groups and homes. The caller holds e.mu.
func (e *Exporter) updatePorts(x *exportedTarget) {
	ports := x.offered(e.groups)
	if homes := e.homes.of(e.state, x.target); len(homes) > 0 {
		ports = new(*ports)
		ports.Homes = homes
	}
	x.device.SetPorts(ports)
}

// followHomes updates the targets if a home has been taken over, or if a disk has switched to a copy that may have
// another home. The caller holds e.mu, and has already applied the other changes since the state old.
func (e *Exporter) followHomes(old *meta.State) {
	if homes := actingHomesIn(e.state); !maps.Equal(homes, e.homes) {
		e.homes = homes
		for _, x := range e.targets {
			e.updatePorts(x)
		}
		return
	}
	e.state.DisksSince(&old.Catalog, func(then, now *disks.Disk) {
		if then != nil && now != nil && then.Family != now.Family {
			for _, at := range e.state.Exports(now.ID) {
				e.updatePorts(e.targets[at.Target])
			}
		}
	})
}
