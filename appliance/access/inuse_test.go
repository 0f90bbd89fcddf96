package access

import (
	"errors"
	"testing"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta/layout"
	"petal/placement"
	"petal/tools/testenv"
)

// TestInUse checks that sessions at all nodes count, and that a node which does not answer may have some.
func TestInUse(t *testing.T) {
	all := []*layout.Node{{ID: 1, Name: "n1"}, {ID: 2, Name: "n2"}, {ID: 5, Name: "n5"}}
	type at = map[placement.NodeID]map[string]int
	const advice = ", or use --force: " + HarmOfRemoval
	for _, c := range []struct {
		name            string
		nodes           []*layout.Node
		targets         []string
		at              at
		silent          []placement.NodeID
		problem, advice string
	}{
		{"nobody", all, []string{"a"}, at{1: {"b": 1}, 2: nil}, nil, "", ""},
		{"not exported", all, nil, at{1: {"b": 1}}, []placement.NodeID{2}, "", ""},
		{"this node alone", all[:1], []string{"a"}, at{1: {"a": 1}}, nil, `disk "d": in use by 1 session`,
			"log the initiators out first (`petal host session list` shows them)"},
		{"elsewhere", all, []string{"a", "b"}, at{1: {"c": 9}, 2: {"a": 1, "b": 1, "c": 2}, 5: {"b": 1}}, nil,
			`disk "d": in use by 3 sessions, 2 at n2, 1 at n5`, "log the initiators out first (`petal host session list` on n2 and n5 shows them)"},
		{"no answer", all, []string{"a"}, at{1: {}}, []placement.NodeID{2, 5},
			`disk "d": it may be in use at n2 and n5, which did not answer`, "check n2 and n5 with `petal node list`"},
		{"both", all, []string{"a"}, at{1: {"a": 1}}, []placement.NodeID{5},
			`disk "d": in use by 1 session, 1 at n1; and it may be in use at n5, which did not answer`,
			"log the initiators out first (`petal host session list` on n1 shows them), and check n5 with `petal node list`"},
		{"removed meanwhile", all[:1], []string{"a"}, at{1: {}}, []placement.NodeID{2}, "", ""},
	} {
		err := inUse(c.nodes, `disk "d"`, HarmOfRemoval, c.targets, cluster.SessionCount{At: c.at, Silent: c.silent})
		if c.problem == "" {
			if err != nil {
				t.Errorf("%s: %v", c.name, err)
			}
			continue
		}
		var e *api.Error
		if !errors.As(err, &e) || e.Kind != api.InUse || e.Message != c.problem || e.Advice != c.advice+advice {
			t.Errorf("%s: %+v", c.name, e)
		} else if want := map[bool]api.Code{false: api.HasSessions, true: api.NodeSilent}[c.name == "no answer"]; e.Code != want {
			t.Errorf("%s: the code is %q, want %q", c.name, e.Code, want)
		}
	}
}

// TestHostsOfDeadNode checks that only a deletion goes on beside a dead node, once its death is not recent, and that it sets the LUNs aside.
func TestHostsOfDeadNode(t *testing.T) {
	testenv.PastLoss(t)
	for _, recent := range []bool{false, true} {
		absent := absentHosts{unknownAt: []string{"n2"}, failingOver: recent}
		for _, step := range []Step{Deletion, Rewind} {
			err := absent.check("disk", "", step)
			if api.IsKind(err, api.InUse) != (recent || step == Rewind) || !absent.mayReturn() {
				t.Errorf("recent death: %v, step: %v, error: %v", recent, step, err)
			}
		}
	}
}
