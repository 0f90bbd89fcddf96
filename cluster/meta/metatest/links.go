package metatest

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// These tests use a mirrored disk whose link 1.0 is on the first two of four nodes.
var Moving = placement.LinkID{GMap: 1}

// Added adds a node to the link Moving.
func Added(s *meta.State, server uint32) *metapb.Command {
	return meta.Command(&metapb.AddMember{Gmap: Moving.GMap, Position: Moving.Position, Ver: s.Link(Moving).Ver, Node: server})
}

// Dropped removes a node from the link Moving.
func Dropped(s *meta.State, server uint32) *metapb.Command {
	return meta.Command(&metapb.DropMember{Gmap: Moving.GMap, Position: Moving.Position, Ver: s.Link(Moving).Ver, Node: server})
}

// MovingCluster returns a cluster whose mirrored disk "a" was created on two nodes, before more nodes joined.
func MovingCluster(t *testing.T) *meta.State {
	t.Helper()
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	for _, name := range []string{"n3", "n4"} {
		s = With(t, s, JoinCmd(name, nil), StartCmd(int(NextNode(s))))
	}
	return s
}

// AddedOn and DroppedFrom are the steps by which a link moves from one brick to another.
func AddedOn(s *meta.State, l placement.LinkID, server, brick uint32) *metapb.Command {
	return meta.Command(&metapb.AddMember{Gmap: l.GMap, Position: l.Position, Ver: s.Link(l).Ver, Node: server, Brick: proto.Uint32(brick)})
}

// DroppedFrom removes the member on a brick from a link.
func DroppedFrom(s *meta.State, l placement.LinkID, server, brick uint32) *metapb.Command {
	return meta.Command(&metapb.DropMember{Gmap: l.GMap, Position: l.Position, Ver: s.Link(l).Ver, Node: server, Brick: proto.Uint32(brick)})
}

// FilledNow reports that a member has copied all that it lacked.
func FilledNow(s *meta.State, l placement.LinkID, m placement.Member) *metapb.Command {
	return meta.Command(&metapb.Filled{Gmap: l.GMap, Position: l.Position, Member: uint32(m),
		Incarnation: s.Node(s.LinkNodes(l)[m]).Incarnation, Ver: s.Link(l).Ver})
}

// On returns a link of a placement that is on brick 0 of node 1.
func On(t *testing.T, s *meta.State, gmap uint32) placement.LinkID {
	t.Helper()
	for _, l := range s.LinksOn(1, 0) {
		if l.GMap == gmap {
			return l
		}
	}
	t.Fatal("no link is there")
	return placement.LinkID{}
}

// DropOf removes a node from a link without naming its brick.
func DropOf(s *meta.State, l placement.LinkID, server uint32) *metapb.Command {
	c := DroppedFrom(s, l, server, 0)
	c.GetDropMember().Brick = nil
	return c
}

// Sharded returns a cluster with a parity disk "a". The places of link 1.0 are on nodes 1, 2, 3 and so on.
func Sharded(t *testing.T, servers int, scheme string, links uint32) *meta.State {
	c := DiskOf("a", 1, scheme)
	c.GetCreateDisk().Links = links
	return With(t, ClusterOf(t, servers), c)
}

// FirstLink is the first link of the first disk.
var FirstLink = layout.LinkID(1, 0)

// Checked reports what the head has found in the shard places of a link.
func Checked(s *meta.State, id placement.LinkID, lacks, whole, moved uint32) *metapb.Command {
	return meta.Command(&metapb.ShardsChecked{Gmap: id.GMap, Position: id.Position,
		LinkVer: s.Link(id).Ver, Ver: s.Shards(id).Ver, Lacks: lacks, Whole: whole, Moved: moved})
}

// PlaceTo begins to move a shard place, or cancels its move if node is 0.
func PlaceTo(s *meta.State, id placement.LinkID, place int, node placement.NodeID, brick uint32) *metapb.Command {
	x := s.Shards(id)
	to := conv.Map(x.Places, func(p layout.ShardPlace) *metapb.LinkMember { return layout.EncodeBrick(p.To) })
	to[place] = layout.EncodeBrick(placement.Brick{Server: node, Number: brick})
	return meta.Command(&metapb.MoveShards{Gmap: id.GMap, Position: id.Position, Ver: x.Ver, To: to})
}

// DrainOf drains a node.
func DrainOf(name string) *metapb.Command {
	return meta.Command(&metapb.Drain{Name: name})
}

// DownSince records that nodes are down.
func DownSince(ms int64, servers ...uint32) *metapb.Command {
	return &metapb.Command{UnixMs: ms, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Down: servers}}}
}

// HasLoss reports whether any disk has lost writes.
func HasLoss(s *meta.State) bool {
	return slices.ContainsFunc(s.Disks(), func(d *disks.Disk) bool { return !d.LostSince.IsZero() })
}

// Scrubbed reports a scrub that has taken no time.
func Scrubbed(c *metapb.Scrubbed) *metapb.Command {
	return &metapb.Command{UnixMs: c.BeganMs, Kind: &metapb.Command_Scrubbed{Scrubbed: c}}
}
