package consensus

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta/layout"
	"petal/placement"
)

// electorate chooses the voters.
type electorate struct {
	state interface { // *meta.State
		Conf() layout.Conf
		Node(placement.NodeID) *layout.Node
		Nodes() []*layout.Node
	}
	self placement.NodeID // the leader
	// live reports whether a node has a lease, and ready reports whether its log is nearly complete. silent
	// returns how long the node has had no lease.
	live, ready func(placement.NodeID) bool
	silent      func(placement.NodeID) time.Duration
	replace     time.Duration // Times.Replace
}

// votersFor returns the number of voters for a cluster of n members. It is at most five, and odd, because an
// even number tolerates no more failures than the odd number below it. A cluster of two has one voter, so that the
// cluster survives the failure of the member that does not vote.
func votersFor(n int) int {
	switch {
	case n < 3:
		return 1
	case n < 5:
		return 3
	}
	return 5
}

// change returns the next change of raft's members, or nil. Voters change in one step (joint consensus), so
// that their number is odd before and after.
func (e *electorate) change() *raftpb.ConfChangeV2 {
	conf := e.state.Conf()
	if conf.Joint() {
		return nil // raft completes a joint change by itself
	}
	if cc := e.learners(); cc != nil {
		return cc
	}
	in, out := e.swap()
	var all []*raftpb.ConfChangeSingle
	for _, id := range out {
		kind := raftpb.ConfChangeAddLearnerNode
		if node := e.state.Node(id); node == nil || node.Leaving {
			kind = raftpb.ConfChangeRemoveNode
		}
		all = append(all, confChange(kind, id))
	}
	for _, id := range in {
		all = append(all, confChange(raftpb.ConfChangeAddNode, id))
	}
	return jointly(all)
}

func confChange(kind raftpb.ConfChangeType, id placement.NodeID) *raftpb.ConfChangeSingle {
	return &raftpb.ConfChangeSingle{Type: kind.Enum(), NodeId: new(uint64(id))}
}

func jointly(changes []*raftpb.ConfChangeSingle) *raftpb.ConfChangeV2 {
	if len(changes) == 0 {
		return nil
	}
	how := raftpb.ConfChangeTransitionAuto
	if len(changes) > 1 {
		how = raftpb.ConfChangeTransitionJointImplicit
	}
	return &raftpb.ConfChangeV2{Transition: how.Enum(), Changes: changes}
}

// learners adds the members that raft does not know yet, and removes the learners that are leaving the cluster. It also
// removes the nodes whose machines were replaced. The next change adds those nodes again.
func (e *electorate) learners() *raftpb.ConfChangeV2 {
	var all []*raftpb.ConfChangeSingle
	for _, node := range e.state.Nodes() {
		switch known := e.state.Conf().Has(node.ID); {
		case !known && !node.Leaving:
			all = append(all, confChange(raftpb.ConfChangeAddLearnerNode, node.ID))
		case known && node.Leaving && e.state.Conf().Learner(node.ID), known && node.Evicting:
			all = append(all, confChange(raftpb.ConfChangeRemoveNode, node.ID))
		}
	}
	return jointly(all)
}

// swap returns the nodes that become voters and those that stop being voters.
func (e *electorate) swap() (in, out []placement.NodeID) {
	keep, lost := e.incumbents()
	want := votersFor(e.staying())
	candidates := e.candidates(keep)
	// Choose one voter at a time, because each choice changes the number of voters in a site, and e.best ranks the
	// candidates by that number.
	for len(keep)+len(in) < want && len(candidates) > 0 {
		best := e.best(candidates, append(slices.Clone(keep), in...))
		in = append(in, best)
		candidates = slices.DeleteFunc(candidates, func(id placement.NodeID) bool { return id == best })
	}
	// A silent voter is removed only if there is a replacement, because a voter that may return is better
	// than none.
	leaving := slices.DeleteFunc(slices.Clone(lost), func(id placement.NodeID) bool { return !e.leaving(id) })
	silent := slices.DeleteFunc(slices.Clone(lost), e.leaving)
	for len(silent) > 0 && len(keep)+len(in) < want {
		keep, silent = append(keep, silent[0]), silent[1:]
	}
	out = append(leaving, silent...)
	for n := len(keep) + len(in); n > want || n%2 == 0; n = len(keep) + len(in) {
		switch {
		case len(in) > 0:
			in = in[:len(in)-1]
		case n > 1 && (n > want || len(out) > 0):
			worst := e.worst(keep)
			keep = slices.DeleteFunc(keep, func(id placement.NodeID) bool { return id == worst })
			out = append(out, worst)
		default:
			return nil, nil // the number was already even; wait for a candidate
		}
	}
	if len(keep)+len(in) == 0 {
		return nil, nil
	}
	slices.Sort(in)
	slices.Sort(out)
	return in, out
}

// incumbents splits the voters into those that stay, and those that are leaving or have been silent for too
// long.
func (e *electorate) incumbents() (keep, lost []placement.NodeID) {
	for _, id := range e.state.Conf().Voters {
		if e.leaving(id) || id != e.self && e.silent(id) >= e.replace {
			lost = append(lost, id)
			continue
		}
		keep = append(keep, id)
	}
	return keep, lost
}

func (e *electorate) leaving(id placement.NodeID) bool {
	node := e.state.Node(id)
	return node == nil || node.Leaving
}

func (e *electorate) staying() int {
	return len(slices.DeleteFunc(slices.Clone(e.state.Nodes()), func(v *layout.Node) bool { return v.Leaving }))
}

// candidates returns the learners that are live and have nearly the whole log.
func (e *electorate) candidates(voters []placement.NodeID) (out []placement.NodeID) {
	for _, id := range e.state.Conf().Learners {
		if !e.leaving(id) && e.live(id) && e.ready(id) && !slices.Contains(voters, id) {
			out = append(out, id)
		}
	}
	return out
}

// best chooses the candidate whose site has the fewest voters, so that losing a site costs few votes. Ties go
// to a witness, then to the lowest number.
func (e *electorate) best(candidates, voters []placement.NodeID) placement.NodeID {
	return slices.MinFunc(candidates, func(a, b placement.NodeID) int {
		return cmp.Or(cmp.Compare(e.inSite(a, voters), e.inSite(b, voters)), cmp.Compare(e.state.Node(b).Kind, e.state.Node(a).Kind), cmp.Compare(a, b))
	})
}

// worst chooses the voter to demote, which is never the leader. It prefers a node without a lease, then a
// node in the site with the most voters, and then the node with the highest number.
func (e *electorate) worst(voters []placement.NodeID) placement.NodeID {
	return slices.MaxFunc(voters, func(a, b placement.NodeID) int {
		if a == e.self || b == e.self {
			return cmp.Compare(boolInt(a != e.self), boolInt(b != e.self))
		}
		return cmp.Or(cmp.Compare(boolInt(!e.live(a)), boolInt(!e.live(b))), cmp.Compare(e.inSite(a, voters), e.inSite(b, voters)), cmp.Compare(a, b))
	})
}

func boolInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

func (e *electorate) inSite(id placement.NodeID, voters []placement.NodeID) int {
	n := 0
	for _, v := range voters {
		if node := e.state.Node(v); v != id && node != nil && node.Site == e.state.Node(id).Site {
			n++
		}
	}
	return n
}
