package appliance

import (
	"petal/cluster"
	"petal/cluster/meta"
	"petal/target/lun"
)

// mapper is the lun.Mapper of a node. Its images are the snapshots that the cluster calls sources.
type mapper struct{ node *cluster.Node }

func (m mapper) Maps(from, to [16]byte) bool {
	s := m.node.State()
	source := s.DiskByID(from)
	return s.CopiesByMap(source) && s.MayRefer(s.DiskByID(to), source.Family)
}

func (m mapper) Freeze(unit [16]byte, ranges []lun.Range, done func(string)) {
	var all []cluster.Range
	for _, r := range ranges {
		all = append(all, cluster.Range(r))
	}
	m.node.SourceAsync(unit, all, done)
}

func (m mapper) Image(unit [16]byte, image string) lun.Disk {
	if v := m.node.SourceVolume(meta.Source{Disk: unit, Snapshot: image}); v != nil {
		return v
	}
	return nil
}

func (m mapper) Refer(to [16]byte, at lun.Range, from [16]byte, image string, off uint64, done func(bool, error)) {
	m.node.ReferAsync(to, cluster.Range(at), meta.Source{Disk: from, Snapshot: image}, off, done)
}
