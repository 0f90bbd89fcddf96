package appliance

import (
	"petal/cluster"
	"petal/cluster/times"
	"petal/target/lun"
)

// newCopier returns the copy manager of a node. Its tokens are valid at all nodes, and its window
// is shorter than the life of an ordinary command.
func newCopier(node *cluster.Node, t times.Times) *lun.Copier {
	return lun.NewCopier(lun.CopierConfig{
		Key:    func() [32]byte { return node.DerivedKey("ROD tokens") },
		Window: t.Command * 3 / 4,
		Mapper: mapper{node},
	})
}
