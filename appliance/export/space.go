package export

import (
	"petal/cluster"
	"petal/cluster/meta"
	"petal/target/lun"
)

// watchSpace lets the units tell their initiators of thresholds that are reached. How full the
// bricks are is agreed on, so the hosts of all nodes hear what events, logs and status say.
func (e *Exporter) watchSpace() {
	e.mu.Lock()
	defer e.mu.Unlock()
	full := cluster.Fullest(e.state)
	for _, u := range e.units {
		if f := e.state.Family(u.disk.Family); f != nil {
			u.WatchSpace(full[f.GMap])
		}
	}
}

// space is the lun.UnitConfig.Space of a disk.
func (e *Exporter) space(id meta.ID, done func(lun.Space)) {
	d := e.node.State().DiskByID(id)
	if d == nil {
		done(lun.Space{})
		return
	}
	e.node.SpaceAsync(d.Family, func(s cluster.Space) { done(lun.Space(s)) })
}
