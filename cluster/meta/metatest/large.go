package metatest

import (
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Large returns a cluster in which each node has the given number of bricks. Their capacities are exact, and are
// taken from the list in turn, in TB.
func Large(t testing.TB, nodes, bricks int, terabytes ...float64) *meta.State {
	t.Helper()
	s := ClusterOf(t, nodes)
	for i := range nodes * bricks {
		s = WithBrick(t, s, placement.Brick{Server: placement.NodeID(1 + i/bricks), Number: uint32(i % bricks)}, terabytes[i%len(terabytes)])
	}
	return s
}

// WithBrick gives a node its next brick, with an exact capacity. The first brick only gets the capacity.
func WithBrick(t testing.TB, s *meta.State, at placement.Brick, terabytes float64) *meta.State {
	t.Helper()
	node := uint32(at.Server)
	if at.Number > 0 {
		open := OpenBrickOf(s, byte(node), byte(at.Number), fmt.Sprint("/drive", at.Number), 0, false)
		open.GetOpenBrick().Id[0] = byte(node)
		s = With(t, s, open, ConfirmBrickOf(s, node, at.Number))
	}
	return With(t, s, meta.Command(&metapb.BrickSpace{Node: node, Incarnation: 1, Brick: at.Number, Bytes: uint64(terabytes * 1e12), Exact: true}))
}

// PooledDisk creates the disk with a number as a node does, so that it may get any placement of a pool.
func PooledDisk(s *meta.State, number int, scheme string, size uint64) *metapb.Command {
	cmd := DiskOf(fmt.Sprint("d", number), byte(number), scheme)
	c := cmd.GetCreateDisk()
	c.Id[1], c.Id[2], c.Size, c.Links, c.PerBrick = 0xd1, byte(number>>8), size, s.NewLinks(), layout.LinksPerBrick
	return cmd
}
