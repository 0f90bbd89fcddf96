// Package metatest builds commands and states for the tests of package meta and its parts. These tests apply commands
// to a whole state, as nodes do. The functions in this file arrange what no short sequence of commands can.
package metatest

import (
	"iter"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// GoneAfter is how long a node must be down before its data is rebuilt elsewhere, at the default time scale.
var GoneAfter = new(meta.State).GoneAfter()

// Clone returns a copy of s whose parts the test may change.
func Clone(s *meta.State) *meta.State {
	n := *s
	n.Layout = s.CloneLayout()
	return &n
}

// Begin returns the context for a change of s in place.
func Begin(s *meta.State) *change.Change { return change.Begin(&metapb.Command{}, &s.History, s) }

// EditLayout returns the means to change the layout of s in place.
func EditLayout(s *meta.State) layout.Edit { return layout.Edit{Layout: &s.Layout, Change: Begin(s)} }

// EditDisks returns the means to change the disks of s in place.
func EditDisks(s *meta.State) disks.Edit {
	return disks.Edit{Catalog: &s.Catalog, Change: Begin(s), Tokens: &s.Accounts}
}

// CutInPlace applies a cut to one disk of s, without a hold. The cut must involve neither the trash nor a lock.
func CutInPlace(s *meta.State, d *disks.Disk, c *metapb.CutDisk, cut meta.ID, labels []string) error {
	if err := EditDisks(s).PrepareCut(d, c); err != nil {
		return err
	}
	_, err := EditDisks(s).CutDisk(d, c, cut, labels)
	return err
}

func orPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func snapshotOf(s *meta.State) *metapb.Snapshot {
	p := &metapb.Snapshot{}
	return orPanic(p, proto.Unmarshal(orPanic(s.Marshal()), p))
}

// Encode returns the message that stores s.
func Encode(s *meta.State) *metapb.State { return snapshotOf(s).State }

// Decode is the inverse of Encode.
func Decode(p *metapb.State) (*meta.State, error) {
	return meta.Unmarshal(orPanic(proto.Marshal(&metapb.Snapshot{State: p})))
}

// Alter changes s in place by editing its stored form.
func Alter(s *meta.State, edit func(*metapb.Snapshot)) {
	p := snapshotOf(s)
	edit(p)
	*s = *orPanic(meta.Unmarshal(orPanic(proto.Marshal(p))))
}

// SetNode replaces a node of s in place, without affecting the states that s was made from.
func SetNode(s *meta.State, v *layout.Node) {
	Alter(s, func(*metapb.Snapshot) {})
	*s.Node(v.ID) = *v
}

// SetConf sets raft's members in s in place. It logs no event, and removes no node.
func SetConf(s *meta.State, c layout.Conf) {
	history := s.History
	EditLayout(s).SetConf(c)
	s.History = history
}

// NextNode returns the number that the next node to join would get.
func NextNode(s *meta.State) placement.NodeID {
	id := placement.NodeID(1)
	for s.Node(id) != nil || s.Gone(id) {
		id++
	}
	return id
}

// LastEvent returns the number of the latest event.
func LastEvent(s *meta.State) uint64 { return Begin(s).LastEvent() }

// AllShards iterates over the links with parity, and their places.
func AllShards(s *meta.State) iter.Seq2[placement.LinkID, *layout.Shards] {
	return func(yield func(placement.LinkID, *layout.Shards) bool) {
		for _, id := range s.Links() {
			if x := s.Shards(id); x != nil && !yield(id, x) {
				return
			}
		}
	}
}
