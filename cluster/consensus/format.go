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

// An older release ignores what it does not know of the state, and would read disks as
// zeros. So the state file is marked with the lowest release that may open the directory:
// that of the cluster (State.Release). The mark is durable before the log gets the entry that
// raises the release, and with it before anything that only the new release understands.
// It never goes down.

// upgrades are the releases that members will have once the log is agreed on.
type upgrades map[placement.NodeID]uint32

// logged takes note of entries that are in the log, or are about to be. One that is replaced
// later still counts: a mark that comes too early does no harm.
func (u upgrades) logged(s *meta.State, entries []*raftpb.Entry) {
	for _, e := range entries {
		var p metapb.Proposal
		if e.GetType() != raftpb.EntryNormal || proto.Unmarshal(e.GetData(), &p) != nil {
			continue
		}
		switch k := p.Command.GetKind().(type) {
		case *metapb.Command_Start:
			u.raise(placement.NodeID(k.Start.Server), k.Start.Release)
		case *metapb.Command_Join: // of one that has joined before, and never started
			if v := s.NodeByName(k.Join.Name); v != nil {
				u.raise(v.ID, k.Join.Release)
			}
		case *metapb.Command_Leave:
			if v := s.NodeByName(k.Leave.Name); v != nil {
				u.raise(v.ID, meta.Release)
			}
		}
	}
}

func (u upgrades) raise(id placement.NodeID, release uint32) { u[id] = max(u[id], release) }

// formatWith returns the format that the state file needs before entries are logged after
// the state s.
func (g *Group) formatWith(s *meta.State, entries []*raftpb.Entry) uint32 {
	if g.wal.format >= meta.Release || s.Index() == 0 { // or there is no file yet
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

// storedState is the state that new entries follow: the applied one, or that of a leader's
// snapshot which is not durable yet.
func (g *Group) storedState() *meta.State {
	for _, w := range slices.Backward(g.wal.queue) {
		if w.state != nil {
			return w.state
		}
	}
	return g.view
}

// markStateFile changes the format of the state file in place: it lies in one sector, and
// the checksum does not cover it. It is durable on return.
func markStateFile(fsys vfs.FS, dir string, format uint32) error {
	f, err := fsys.Open(path.Join(dir, stateFileName), vfs.DSync)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteAt(binary.LittleEndian.AppendUint32(nil, format), 8)
	return err
}
