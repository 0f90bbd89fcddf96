package meta

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// When the majority of the voters is permanently lost, raft cannot commit anything. A surviving node then
// continues from its own state as the only voter. The picture shows the log indexes of three nodes before and
// after the recovery:
//
//	lost node        ... 103 | 104  105                       never seen again
//	survivor         ... 103 |                  2^32+103 ...  the same cluster, without the lost nodes
//	other survivor   ... 103 |                  catches up from a raft snapshot, like any node that is far behind
//
// The survivor may lack the last entries (104 and 105), and cannot know whether it does. Those entries may
// have assigned numbers, such as those of families and epochs. Every counter therefore jumps ahead, so that
// no number is used twice. A node that has applied one of those entries refuses to follow the survivor
// (CheckCanFollow), because the two histories cannot be merged.

// The amounts by which the position in the log jumps. The parts of the state have their own counters.
const (
	leapIndex = 1 << 32
	leapTerm  = 1 << 20
)

// Recovered records the point in the log from which a survivor continued without the majority.
type Recovered struct {
	Term, Index uint64 // of the survivor's last entry before the recovery
	Time        time.Time
}

// RecoveredAfter reports whether the cluster has been recovered since a time.
func (s *State) RecoveredAfter(t time.Time) bool {
	return slices.ContainsFunc(s.recovered, func(r Recovered) bool { return r.Time.After(t) })
}

// Recovery holds the parameters of State.Recover.
type Recovery struct {
	Keep []placement.NodeID // other survivors, which remain members
	// Replace lists lost nodes that remain members, so that new machines can take their places. Their old
	// machines are refused.
	Replace []placement.NodeID
	Who     string // the user who runs the recovery, for the event log
	Now     time.Time
	// Expelled is set if another node has reported that the cluster has continued without the survivor.
	Expelled bool
	// Incarnation, Versions, Index and Holdings are the numbers that the survivor's bricks have recorded
	// (R14). The recovered state must not assign them again, even if it was restored from a backup.
	Incarnation uint64
	Versions    map[placement.LinkID]uint64
	Index       uint64
	Holdings    disks.Holdings
	Sightings   disks.Sightings // of the families that the state does not know
	// Stale is set if the state is known to be older than the bricks. Doubtful lists the links whose data
	// does not match the state, for example because they have moved to another brick.
	Stale    bool
	Doubtful []placement.LinkID
	// NewID generates ids for the disks and snapshots of a Salvage.
	NewID func() ID
	// Certificate and EncryptedKey, if set, replace a certificate authority whose key is lost. Replacing the
	// authority revokes all tokens.
	Certificate, EncryptedKey []byte
}

// Recover returns the state with which node self continues as the only voter. The second argument is the state in
// that node's raft log. The receiver s is either the same state or a newer one from a brick.
func (s *State) Recover(self placement.NodeID, own *State, r Recovery) (*State, disks.Salvage, error) {
	n := s.edit(&metapb.Command{UnixMs: max(r.Now.UnixMilli(), 1)})
	// Use the later of the two terms: nodes that were restored from a backup may have held elections that the
	// bricks have not seen.
	end := Recovered{Term: max(s.term, own.term), Index: max(s.index, own.index), Time: n.Now()}
	n.recovered = append(slices.Clone(s.recovered), end)
	n.index, n.term = max(end.Index, r.Index)+leapIndex, end.Term+leapTerm
	n.layout().SoleVoter(self)
	stays := func(id placement.NodeID) bool {
		return id == self || slices.Contains(r.Keep, id) || slices.Contains(r.Replace, id)
	}
	inferred := n.layout().RecoverPlacements(self, r.Versions) // before the lost nodes leave, because they had a part of the data
	lost := n.loseNodes(stays)
	salvage, err := n.disks().Salvage(&disks.Evidence{Holdings: r.Holdings, Sightings: r.Sightings, Alone: len(s.Nodes()) == 1,
		Stale: r.Stale, Doubtful: r.Doubtful, NewID: r.NewID, Now: r.Now})
	if err != nil {
		return nil, salvage, err
	}
	if r.Expelled || s.Majority(s.lostIn(self, r)) {
		salvage.Bypassed = n.disks().MarkBypassed()
	}
	for _, id := range inferred {
		if !slices.ContainsFunc(n.Families(), func(f *disks.Family) bool { return f.GMap == id }) {
			n.layout().DropGMap(id)
		}
	}
	n.disks().LeapFamilies()
	if r.Certificate != nil {
		n.layout().ResetAuthority(r.Certificate, r.EncryptedKey)
		n.logins().RevokeAccess()
		if n.Supports(change.Users) {
			n.logins().RevokePeople()
		}
		n.Log("access.authority-replaced", change.About{},
			"the cluster has a new certificate authority, because the key of the old one is lost; create all tokens and users again")
	}
	n.layout().RecoverLinks(&s.Layout, stays, r.Versions)
	n.layout().RecoverNodes(self, r.Incarnation, r.Replace)
	n.disks().DropAllFreed()
	n.disks().CancelAllSalvages()
	n.followPolicies(s)
	n.Log("loss.recovered", change.AboutNode(self), "%s recovered the cluster from the state of node %s (change %d, term %d); %s",
		change.UserText(r.Who), n.NameOf(self), s.index, s.term, lost)
	return n.State, salvage, nil
}

// lostIn returns the nodes that are lost in a recovery from node self, including those that will be replaced.
func (s *State) lostIn(self placement.NodeID, r Recovery) (lost []placement.NodeID) {
	for _, v := range s.Nodes() {
		if v.ID != self && !slices.Contains(r.Keep, v.ID) {
			lost = append(lost, v.ID)
		}
	}
	return lost
}

// loseNodes removes all nodes for which the given function returns false, and returns a text that names them.
func (n edit) loseNodes(stays func(placement.NodeID) bool) string {
	lost, sealed := n.layout().LoseNodes(stays)
	var names []string
	for _, v := range lost {
		delete(n.sessions, v.ID)
		names = append(names, v.Name)
	}
	n.loseSealed(sealed)
	n.layout().PassOnHomes()
	if len(names) == 0 {
		return "no node is lost"
	}
	return "permanently lost: " + change.SomeOf(names)
}

// CheckCanFollow returns an error if a node with the state s has applied entries that the survivor never had.
// Such a node cannot follow the survivor. Terms are compared before indexes, because if two entries have the
// same index, the one with the later term was committed.
func (s *State) CheckCanFollow(survivor *State) error {
	for _, r := range survivor.recovered {
		if s.index < r.Index+leapIndex && cmp.Or(cmp.Compare(s.term, r.Term), cmp.Compare(s.index, r.Index)) > 0 {
			return conflictError(r, s)
		}
	}
	return nil
}

func conflictError(r Recovered, s *State) error {
	return change.Refuse(change.ErrOld, "the state that the cluster was recovered from",
		fmt.Sprintf("it ends at change %d (term %d), but this node has a newer state that ends at change %d (term %d); "+
			"the newer changes would be lost", r.Index, r.Term, s.index, s.term),
		"if nothing has been written since the recovery, stop the other nodes and run `petal cluster recover` here; "+
			"otherwise let this node join again with an empty directory and brick")
}
