package consensus

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

func start(node int) *metapb.Command {
	return meta.Command(&metapb.Start{Node: uint32(node), Release: change.Release})
}

func diskOf(name string, id byte, scheme string) *metapb.Command {
	c := createCmd(name, id, "")
	c.GetCreateDisk().Scheme = scheme
	return c
}

func join(name string, hash []byte) *metapb.Command {
	return &metapb.Command{UnixMs: 1000, Kind: &metapb.Command_Join{Join: &metapb.Join{Name: name, Release: change.Release, TokenHash: hash}}}
}

func leave(name string) *metapb.Command {
	return meta.Command(&metapb.Leave{Name: name})
}

func reconfigure(s *meta.State, l placement.LinkID, in placement.Members, head placement.Member) *metapb.Command {
	return &metapb.Command{UnixMs: 77, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Links: []*metapb.LinkChange{
		{Gmap: l.GMap, Position: l.Position, Ver: s.Link(l).Ver, InSync: uint32(in), Head: uint32(head), Reason: "test"}}}}}
}

func rejoined(l placement.LinkID, ver uint64, m placement.Member) *metapb.Command {
	return meta.Command(&metapb.Rejoined{Gmap: l.GMap, Position: l.Position, Ver: ver, Member: uint32(m)})
}

func createCmd(name string, id byte, target string) *metapb.Command {
	return meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), id), Name: name, Size: 1 << 20, BlockSize: 512, Target: target, AutoLun: true})
}

func encoded(s *meta.State) string {
	b, err := s.Marshal()
	if err != nil {
		panic(err)
	}
	return string(b)
}

// edited returns s with a change that no command would make.
func edited(t *testing.T, s *meta.State, edit func(*metapb.State)) *meta.State {
	var stored metapb.Snapshot
	if err := proto.Unmarshal([]byte(encoded(s)), &stored); err != nil {
		t.Fatal(err)
	}
	edit(stored.State)
	s, err := meta.Unmarshal(marshalled(t, &stored))
	if err != nil {
		t.Fatal(err)
	}
	return s
}
