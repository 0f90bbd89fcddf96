package consensus

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta/layout"
	"petal/placement"
)

// TestVoters checks the choice of voters. A case is "voters|learners|newcomers". A number may be followed by
// d for down, l for leaving or w for witness. All nodes are at one site unless written as 3@b.
func TestVoters(t *testing.T) {
	for _, c := range []struct{ name, now, want string }{
		{"one alone", "1||", "nothing"},
		{"newcomers learn first", "1||2 3", "learn 2 3"},
		{"two members have one voter", "1|2|", "nothing"},
		{"three have three", "1|2 3|", "vote 2 3"},
		{"of three one is not alive yet: wait", "1|2 3d|", "nothing"},
		{"a witness makes the third", "1|2 3w|", "vote 2 3"},
		{"four have three", "1|2 3 4|", "vote 2 3"},
		{"four, one of them a witness", "1|2 3 4w|", "vote 2 4"},
		{"five have five", "1 2 3|4 5|", "vote 4 5"},
		{"five with four alive have three", "1 2 3|4 5d|", "nothing"},
		{"a dead voter is replaced", "1 2 3d|4|", "vote 4 learn 3"},
		{"a dead voter is kept while nobody can replace it", "1 2 3d|4d|", "nothing"},
		{"two dead voters of five are replaced", "1 2 3 4d 5d|6 7|", "vote 6 7 learn 4 5"},
		{"one of two dead can be replaced", "1 2 3 4d 5d|6|", "vote 6 learn 5"},
		{"a voter that leaves is replaced", "1 2 3l|4|", "vote 4 remove 3"},
		{"one of three leaves: two members have one voter", "1 2 3l||", "learn 2 remove 3"},
		{"one of five leaves: four have three", "1 2 3 4 5l||", "learn 4 remove 5"},
		{"a learner leaves", "1|2l|", "remove 2"},
		{"the leader leaves", "1l 2 3|4|", "vote 4 remove 1"},
		{"voters are spread over sites", "1@a|2@a 3@b 4@c 5@a|", "vote 2 3 4 5"},
		{"three voters over three sites", "1@a|2@a 3@b 4@c|", "vote 3 4"},
		{"the third site wins over the lower number", "1@a 2@b|3@a 4@c|", "vote 4"},
	} {
		t.Run(strings.ReplaceAll(c.name, " ", "_"), func(t *testing.T) {
			e := electorateOf(t, c.now)
			got := describe(e.change())
			if got != c.want {
				t.Fatalf("%q: %s, want %s", c.now, got, c.want)
			}
		})
	}
}

func electorateOf(t *testing.T, now string) *electorate {
	t.Helper()
	s := &fakeMembers{}
	var down []placement.NodeID
	for i, part := range strings.Split(now, "|") {
		for _, word := range strings.Fields(part) {
			v := &layout.Node{Site: "x", Incarnation: 1}
			word, site, ok := strings.Cut(word, "@")
			if ok {
				v.Site = site
			}
			fmt.Sscanf(word, "%d", &v.ID)
			v.Leaving = strings.Contains(word, "l")
			if strings.Contains(word, "w") {
				v.Kind = layout.Witness
			}
			if strings.Contains(word, "d") {
				down = append(down, v.ID)
			}
			s.all = append(s.all, v)
			switch i {
			case 0:
				s.raft.Voters = append(s.raft.Voters, v.ID)
			case 1:
				s.raft.Learners = append(s.raft.Learners, v.ID)
			}
		}
	}
	alive := func(id placement.NodeID) bool { return !slices.Contains(down, id) }
	return &electorate{state: s, self: 1, live: alive, ready: alive, replace: 5 * time.Minute,
		silent: func(id placement.NodeID) time.Duration {
			if alive(id) {
				return time.Second
			}
			return 5 * time.Minute
		}}
}

func describe(cc *raftpb.ConfChangeV2) string {
	if cc == nil {
		return "nothing"
	}
	verbs := map[raftpb.ConfChangeType]string{raftpb.ConfChangeAddNode: "vote", raftpb.ConfChangeAddLearnerNode: "learn", raftpb.ConfChangeRemoveNode: "remove"}
	var out []string
	for _, kind := range []raftpb.ConfChangeType{raftpb.ConfChangeAddNode, raftpb.ConfChangeAddLearnerNode, raftpb.ConfChangeRemoveNode} {
		var ids []uint64
		for _, c := range cc.Changes {
			if c.GetType() == kind {
				ids = append(ids, c.GetNodeId())
			}
		}
		if slices.Sort(ids); len(ids) > 0 {
			out = append(out, verbs[kind]+" "+strings.Trim(fmt.Sprint(ids), "[]"))
		}
	}
	if len(cc.Changes) > 1 && cc.GetTransition() != raftpb.ConfChangeTransitionJointImplicit {
		return "not jointly: " + strings.Join(out, " ")
	}
	return strings.Join(out, " ")
}

type fakeMembers struct {
	raft layout.Conf
	all  []*layout.Node
}

func (f *fakeMembers) Conf() layout.Conf { return f.raft }

func (f *fakeMembers) Nodes() []*layout.Node { return f.all }

func (f *fakeMembers) Node(id placement.NodeID) *layout.Node {
	return f.all[slices.IndexFunc(f.all, func(v *layout.Node) bool { return v.ID == id })]
}
