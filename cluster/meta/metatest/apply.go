package metatest

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// Must applies a command, and fails a property test if it is refused.
func Must(t *rapid.T, s *meta.State, c *metapb.Command) *meta.State {
	n, err := s.Apply(c)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Reread encodes and decodes a state.
func Reread(t interface {
	Fatal(...any)
	Fatalf(string, ...any)
}, s *meta.State) *meta.State {
	b, err := s.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	n, err := meta.Unmarshal(b)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// ClusterOf returns the state of a cluster of n started data nodes.
func ClusterOf(t testing.TB, n int) *meta.State {
	t.Helper()
	first := InitCmd()
	first.GetInit().Release = change.Release
	cmds := []*metapb.Command{first, StartCmd(1)}
	for i := 2; i <= n; i++ {
		cmds = append(cmds, meta.Command(&metapb.Join{Name: fmt.Sprintf("n%d", i), Release: change.Release}), StartCmd(i))
	}
	s := Build(t, cmds...)
	SetConf(s, layout.Conf{Voters: []placement.NodeID{1}})
	return s
}

// StartCmd starts a node with this release.
func StartCmd(server int) *metapb.Command {
	return meta.Command(&metapb.Start{Node: uint32(server), Release: change.Release})
}

// With applies commands in order, and fails the test if one is refused.
func With(t testing.TB, s *meta.State, cmds ...*metapb.Command) *meta.State {
	t.Helper()
	for _, c := range cmds {
		n, err := s.Apply(c)
		if err != nil {
			t.Fatalf("%v: %v", c, err)
		}
		s = n
	}
	return s
}

// Refused fails the test unless c is refused with that kind, and the message or the hint has all the words.
func Refused(t *testing.T, s *meta.State, c *metapb.Command, kind change.Kind, words ...string) {
	t.Helper()
	_, err := s.Apply(c)
	if !errors.Is(err, kind) {
		t.Fatalf("%v: %v, want %q", c, err, kind)
	}
	for _, w := range words {
		if !strings.Contains(err.Error()+" / "+phrase.HintOf(err), w) {
			t.Errorf("%v: %q does not say %q", c, err.Error()+" / "+phrase.HintOf(err), w)
		}
	}
}

// DiskOf creates a disk of 1 MiB with a scheme, and with one link for each node.
func DiskOf(name string, id byte, scheme string) *metapb.Command {
	c := CreateCmd(name, id, "")
	c.GetCreateDisk().Scheme = scheme
	return c
}

// JoinCmd adds a node. hash is that of its join token, or nil.
func JoinCmd(name string, hash []byte) *metapb.Command {
	return &metapb.Command{UnixMs: 1000, Kind: &metapb.Command_Join{Join: &metapb.Join{Name: name, Release: change.Release, TokenHash: hash}}}
}

// LeaveCmd begins the removal of a node.
func LeaveCmd(name string) *metapb.Command {
	return meta.Command(&metapb.Leave{Name: name})
}

// ReconfigureCmd sets the members in sync and the head of a link.
func ReconfigureCmd(s *meta.State, l placement.LinkID, in placement.Members, head placement.Member) *metapb.Command {
	return &metapb.Command{UnixMs: 77, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Links: []*metapb.LinkChange{
		{Gmap: l.GMap, Position: l.Position, Ver: s.Link(l).Ver, InSync: uint32(in), Head: uint32(head), Reason: "test"}}}}}
}

// RejoinedCmd reports that a member receives all writes again.
func RejoinedCmd(l placement.LinkID, ver uint64, m placement.Member) *metapb.Command {
	return meta.Command(&metapb.Rejoined{Gmap: l.GMap, Position: l.Position, Ver: ver, Member: uint32(m)})
}

// Encoded returns the stored form of s, for comparisons.
func Encoded(s *meta.State) string { return string(orPanic(s.Marshal())) }

// InitCmd creates a cluster of release 1 on the node n1.
func InitCmd() *metapb.Command {
	return meta.Command(&metapb.Init{ClusterId: append(make([]byte, 15), 1), NodeName: "n1"})
}

// CreateCmd creates a disk of 1 MiB, and maps it unless target is empty.
func CreateCmd(name string, id byte, target string) *metapb.Command {
	return meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), id), Name: name, Size: 1 << 20, BlockSize: 512, Target: target, AutoLun: true})
}

// DeleteCmd deletes a disk that has no snapshots.
func DeleteCmd(name string) *metapb.Command {
	return meta.Command(&metapb.DeleteDisk{Name: name})
}

// Build is like With, beginning with the zero State.
func Build(t testing.TB, cmds ...*metapb.Command) *meta.State {
	t.Helper()
	s := &meta.State{}
	for _, c := range cmds {
		next, err := s.Apply(c)
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	return s
}

// AtRelease returns a copy of s in which every member runs an older release.
func AtRelease(s *meta.State, release uint32) *meta.State {
	s = Clone(s)
	for _, v := range s.Nodes() {
		older := *v
		older.Release = release
		SetNode(s, &older)
	}
	return s
}
