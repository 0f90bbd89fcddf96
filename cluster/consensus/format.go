package consensus

import (
	"encoding/binary"
	"path"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/placement"
)

// An older version of petal ignores the parts of the state that it does not know, and would then read disks
// as zeros. It must therefore not open a directory whose state has such parts. To prevent that, the state
// file has a format number, which is the lowest release that may open the directory. It equals the cluster's
// release (State.Release), and never decreases.
//
// The new number is made durable before the log receives the entry that raises the cluster's release. It is
// thus durable before any entry that only the new release understands.

// upgrades holds the releases that members will have once the whole log is committed.
type upgrades map[placement.NodeID]uint32

// logged records the upgrades that the given entries contain. The entries are in the log, or are about to be.
// If raft later replaces one of them, its upgrade stays recorded, because raising the format too early does
// no harm.
func (u upgrades) logged(s *meta.State, entries []*raftpb.Entry) {
	for _, e := range entries {
		var p metapb.Proposal
		if e.GetType() != raftpb.EntryNormal || proto.Unmarshal(e.GetData(), &p) != nil {
			continue
		}
		switch k := p.Command.GetKind().(type) {
		case *metapb.Command_Start:
			u.raise(placement.NodeID(k.Start.Node), k.Start.Release)
		case *metapb.Command_Join: // a node that has joined but never started may join again with a newer release
			if v := s.NodeByName(k.Join.Name); v != nil {
				u.raise(v.ID, k.Join.Release)
			}
		case *metapb.Command_ReplaceNode:
			if v := s.NodeToReplace(k.ReplaceNode); v != nil {
				u.raise(v.ID, k.ReplaceNode.Machine.GetRelease())
			}
		case *metapb.Command_Leave:
			if v := s.NodeByName(k.Leave.Name); v != nil {
				u.raise(v.ID, change.Release)
			}
		}
	}
}

func (u upgrades) raise(id placement.NodeID, release uint32) { u[id] = max(u[id], release) }

// formatWith returns the format number that the state file must have before the given entries may be written
// to the log. s is the state that precedes the entries.
func (g *Group) formatWith(s *meta.State, entries []*raftpb.Entry) uint32 {
	if g.wal.format >= change.Release || s.Index() == 0 { // at index 0 there is no file yet
		return g.wal.format
	}
	g.wal.upgrades.logged(s, entries)
	low := uint32(change.Release)
	for _, v := range s.Nodes() {
		if !v.Leaving {
			low = min(low, max(v.Release, g.wal.upgrades[v.ID]))
		}
	}
	return max(low, g.wal.format, stateFileFormat)
}

// storedState returns the state that precedes new entries. That is the applied state, unless a snapshot from
// the leader is still being written.
func (g *Group) storedState() *meta.State {
	for _, w := range slices.Backward(g.wal.queue) {
		if w.state != nil {
			return w.state
		}
	}
	return g.view
}

// markStateFile changes the format number of the state file in place, durably. That is atomic because the
// number lies within one sector and the checksum does not cover it.
func markStateFile(fsys vfs.FS, dir string, format uint32) error {
	f, err := fsys.Open(path.Join(dir, stateFileName), vfs.DSync)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteAt(binary.LittleEndian.AppendUint32(nil, format), 8)
	return err
}
