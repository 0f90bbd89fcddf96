package metatest

import (
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// OpenBrickOf registers a brick for the current process of a node.
func OpenBrickOf(s *meta.State, server, id byte, path string, witnessed uint64, accept bool) *metapb.Command {
	return meta.Command(&metapb.OpenBrick{Node: uint32(server), Incarnation: s.Node(placement.NodeID(server)).Incarnation,
		Id: append(make([]byte, 15), id), Path: path, Witnessed: witnessed, AcceptLoss: accept})
}

// ConfirmBrickOf lets a node serve a brick that it has registered.
func ConfirmBrickOf(s *meta.State, server, number uint32) *metapb.Command {
	return meta.Command(&metapb.Confirm{Node: server, Incarnation: s.Node(placement.NodeID(server)).Incarnation, Brick: number})
}

// Bricked returns a cluster of two nodes, the first with two bricks, and one disk each of stripe and mirror.
func Bricked(t *testing.T) *meta.State {
	t.Helper()
	s := ClusterOf(t, 2)
	s = With(t, s, OpenBrickOf(s, 1, 0x51, "/b", 0, false))
	s = With(t, s, ConfirmBrickOf(s, 1, 1))
	for i, scheme := range []string{"stripe", "mirror"} {
		cmd := DiskOf(scheme, byte(i+1), scheme)
		cmd.GetCreateDisk().Links = s.NewLinks()
		s = With(t, s, cmd)
	}
	return s
}

// ClassOf gives a brick a class.
func ClassOf(node string, brick uint32, class string) *metapb.Command {
	return meta.Command(&metapb.SetBrickClass{Node: node, Brick: brick, Class: class})
}

// ClassedDisk is like SpreadDisk, with classes.
func ClassedDisk(name string, id byte, scheme string, copies, shards placement.Class) *metapb.Command {
	c := SpreadDisk(name, id, scheme)
	c.GetCreateDisk().Classes = layout.EncodeClasses(placement.Classes{Copies: copies, Shards: shards})
	return c
}

// MixedCluster returns five nodes. n1 to n3 have a brick of class ssd, and n2 to n5 have one of class hdd.
func MixedCluster(t *testing.T) *meta.State {
	s := With(t, ClusterOf(t, 5), ClassOf("n1", 0, "ssd"), ClassOf("n2", 0, "SSD"), ClassOf("n3", 0, "ssd"), ClassOf("n4", 0, "hdd"), ClassOf("n5", 0, "hdd"))
	for _, node := range []byte{2, 3} {
		s = With(t, s, OpenBrickOf(s, node, 0x50+node, "/hdd", 0, false),
			meta.Command(&metapb.Confirm{Node: uint32(node), Incarnation: 1, Brick: 1, Class: "hdd"}))
	}
	return s
}

// MisplacedParts lists each copy and place that is in the wrong class. It does not rely on Misplaced.
func MisplacedParts(s *meta.State) (all []string) {
	for _, id := range s.Links() {
		check := func(what string, want placement.Class, bricks ...placement.Brick) {
			for _, at := range bricks {
				if node := s.Node(at.Server); node != nil && node.Brick(at.Number).Class != want {
					all = append(all, fmt.Sprint(what, " of ", id, " on ", at))
				}
			}
		}
		classes := s.GMap(id.GMap).Classes
		check("copy", classes.Copies, s.LinkBricks(id)...)
		if x := s.Shards(id); x != nil {
			for i, p := range x.Places {
				check(fmt.Sprint("place ", i), classes.Shards, p.At, p.To)
			}
		}
	}
	return all
}

// ClassesOf returns the classes of a disk.
func ClassesOf(s *meta.State, disk string) placement.Classes {
	return s.GMap(s.Family(s.Disk(disk).Family).GMap).Classes
}

// EncryptedBrick reports that a brick of a node's first process is encrypted.
func EncryptedBrick(node, brick uint32) *metapb.Command {
	return meta.Command(&metapb.Confirm{Node: node, Incarnation: 1, Brick: brick, Encrypted: new(true)})
}

// Requirement turns the requirement of encrypted bricks on or off.
func Requirement(on bool) *metapb.Command { return meta.Command(&metapb.RequireEncryption{Off: !on}) }

// SpreadDisk is like DiskOf, with a uniform placement of four links.
func SpreadDisk(name string, id byte, scheme string) *metapb.Command {
	c := DiskOf(name, id, scheme)
	c.GetCreateDisk().Links = 4
	return c
}

// ClearParts returns the number of copies and places that clear bricks hold.
func ClearParts(s *meta.State) (n int) {
	for _, v := range s.Nodes() {
		for _, b := range v.AllBricks() {
			if !b.Encrypted {
				n += len(s.LinksOn(v.ID, b.Number)) + len(s.PlacesOn(v.ID, b.Number))
			}
		}
	}
	return n
}

// DiskAt is like DiskOf, with a home.
func DiskAt(name string, id byte, scheme string, home placement.NodeID) *metapb.Command {
	c := DiskOf(name, id, scheme)
	c.GetCreateDisk().Home, c.GetCreateDisk().Links = uint32(home), 16
	return c
}
