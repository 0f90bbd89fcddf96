package consensus

import (
	"encoding/binary"
	"path"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/placement"
)

// An older version of petal ignores the parts of the state that it does not know, and would read disks as
// zeros. The format number of the state file is therefore the lowest release that may open the directory,
// which is the cluster's release (State.Release). The number is durable before the log receives the entry
// that raises the release, and thus before anything that only the new release understands. It never
// decreases.

// upgrades holds the releases that members will have once the whole log is committed.
type upgrades map[placement.NodeID]uint32

// logged records the upgrades in entries that are in the log or are about to be. An entry that raft replaces
// later stays recorded, because raising the format too early does no harm.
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
			if v := meta.NodeToReplace(s, k.ReplaceNode); v != nil {
				u.raise(v.ID, k.ReplaceNode.Machine.GetRelease())
			}
		case *metapb.Command_Leave:
			if v := s.NodeByName(k.Leave.Name); v != nil {
				u.raise(v.ID, meta.Release)
			}
		}
	}
}

func (u upgrades) raise(id placement.NodeID, release uint32) { u[id] = max(u[id], release) }

// formatWith returns the format number that the state file needs before the entries, which follow the state
// s, may be logged.
func (g *Group) formatWith(s *meta.State, entries []*raftpb.Entry) uint32 {
	if g.wal.format >= meta.Release || s.Index() == 0 { // at index 0 there is no file yet
		return g.wal.format
	}
	g.wal.upgrades.logged(s, entries)
	low := uint32(meta.Release)
	for _, v := range s.Nodes() {
		if !v.Leaving {
			low = min(low, max(v.Release, g.wal.upgrades[v.ID]))
		}
	}
	return max(low, g.wal.format, stateFileFormat)
}

// storedState returns the state that new entries follow: a leader's snapshot that is not durable yet, or else
// the applied state.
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
