package export

import (
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/times"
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
	m.node.Snapshots().SourceAsync(unit, all, done)
}

func (m mapper) Image(unit [16]byte, image string) lun.Disk {
	if v := m.node.Snapshots().SourceVolume(meta.Source{Disk: unit, Snapshot: image}); v != nil {
		return v
	}
	return nil
}

func (m mapper) Refer(to [16]byte, at lun.Range, from [16]byte, image string, off uint64, done func(bool, error)) {
	m.node.Snapshots().ReferAsync(to, cluster.Range(at), meta.Source{Disk: from, Snapshot: image}, off, done)
}

// newCopier returns a node's manager for copy offload. Its tokens are valid at all nodes, and its window is
// shorter than the timeout of an ordinary command.
func newCopier(node *cluster.Node, t times.Times) *lun.Copier {
	return lun.NewCopier(lun.CopierConfig{
		Key:    func() [32]byte { return node.Trust.DerivedKey("ROD tokens") },
		Window: t.Command * 3 / 4,
		Mapper: mapper{node},
	})
}
