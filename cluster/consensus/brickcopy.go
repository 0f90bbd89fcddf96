package consensus

import (
	"fmt"
	"math"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// EncodeChanges returns the log entries that follow index after and end with s, encoded for a brick's copy of
// the state. The group must have applied s. The result is nil if the log has dropped these entries, or if one
// of them changes raft's members, which only raft can apply.
func (g *Group) EncodeChanges(after uint64, s *meta.State) []byte {
	if after >= s.Index() {
		return nil
	}
	g.mu.Lock()
	entries, err := g.storage.Entries(after+1, s.Index()+1, math.MaxUint64)
	g.mu.Unlock()
	if err != nil {
		return nil
	}
	var changes []*metapb.LogEntry
	for _, e := range entries {
		if e.GetType() != raftpb.EntryNormal {
			return nil
		}
		changes = append(changes, &metapb.LogEntry{Term: e.GetTerm(), Index: e.GetIndex(), Data: e.GetData()})
	}
	return s.EncodeChanges(changes)
}

// refuseIfRestored returns an error if this node is the only voter and its log ends before Config.Witnessed.
// The check must precede the election: each election lengthens the log, so a few refused starts would hide
// the evidence.
func (g *Group) refuseIfRestored() error {
	if g.cfg.Witnessed == nil {
		return nil
	}
	last, witnessed := g.lastIndex(), g.cfg.Witnessed(g.view.ClusterID())
	if last >= witnessed {
		return nil
	}
	g.enter(func() {}) // applies the log
	if !slices.Equal(g.view.Conf().Voters, []placement.NodeID{g.cfg.Self}) || g.view.Conf().Joint() {
		return nil // the other voters have the missing entries
	}
	return meta.OlderThanBricks(fmt.Sprintf("its log in %s/raft ends with entry %d, and a brick has seen entry %d", g.cfg.Dir, last, witnessed))
}
