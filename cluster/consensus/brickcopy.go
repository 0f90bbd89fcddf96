package consensus

import (
	"fmt"
	"math"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// EncodeChanges returns the log entries that lead from the state with the given index to the state s, encoded
// for a brick's copy of the state. The group must have applied s. The result is nil if the log has dropped
// these entries, or if one of them changes raft's members, because only raft can apply such an entry.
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

// refuseIfRestored returns an error if this node is the only voter and its log ends before the index that
// Config.Witnessed returns. The check must precede the election, because each election lengthens the log.
// After a few refused starts, the log would otherwise no longer look too short.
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
	return layout.OlderThanBricks(fmt.Sprintf("its log in %s/raft ends with entry %d, but a brick has recorded entry %d", g.cfg.Dir, last, witnessed))
}
