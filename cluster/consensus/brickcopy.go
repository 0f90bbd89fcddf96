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

// EncodeChanges returns the entries that lead from the state with the index after to s, for a
// brick's copy. s must be a state that the group has applied. The result is nil if the log no
// longer has these entries, or if one of them changes raft's members, which only raft can apply.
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

// refuseIfRestored returns an error if this server is the only voter and its log ends before
// Config.Witnessed. This has to be found out before the server elects itself: each election
// lengthens the log, so that a few refused starts would hide the evidence.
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
