package operator

import (
	"strings"
	"testing"
	"time"
)

// scenario is a run that raises conditions which the seeded failures raise rarely or never.
type scenario struct {
	name     string
	nodes    int
	scheme   string // of disk b
	failures []Failure
	steps    func(*Script, *simWorld)
}

func (c scenario) plan() Plan {
	return Plan{Seed: 1, Nodes: c.nodes, Bricks: 1, Disks: []Disk{{"a", "mirror"}, {"b", c.scheme}}, Failures: c.failures,
		Scenario: func(s *Script, w World) { c.steps(s, w.(*simWorld)) }}
}

var scenarios = []scenario{
	{"partition", 4, "mirror", nil, func(s *Script, w *simWorld) {
		w.machines["n3"].Partition(w.machines["n4"].Machine, true)
		s.Await("node-cut-off")
		w.machines["n3"].Partition(w.machines["n4"].Machine, false)
	}},
	{"recovery without replacements", 3, "stripe", []Failure{{Kind: NodeLost, Node: "n2"}, {Kind: NodeLost, Node: "n3"}}, func(s *Script, _ *simWorld) {
		s.Await("no-quorum")
		s.On("n1", "systemctl stop petal")
		s.On("n1", "petal cluster recover --accept-loss")
		s.On("n1", "systemctl start petal")
		s.Await("node-lost")
		s.Await("disk-part-lost")
	}},
	{"older copy", 3, "mirror", []Failure{{Kind: PowerOff, Node: "n2"}, {After: 8 * time.Second, Kind: NodeLost, Node: "n3"}}, func(s *Script, w *simWorld) {
		s.On("n2", "systemctl start petal")
		s.Await("node-catching-up")
		w.Sleep(10 * time.Second)
		s.Fix("petal link force")
		s.Await("data-lost")
	}},
	{"scrub window", 3, "mirror", nil, func(s *Script, _ *simWorld) {
		s.Petal("scrub set --every 1m --between 12:00-13:00")
		s.Await("scrub-overdue")
		s.Petal("scrub set --every 14d")
	}},
	{"jobs without a node", 3, "stripe", nil, func(s *Script, _ *simWorld) {
		s.Petal("snapshot schedule set minutely b --every 1m --keep-last 1")
		s.Inject(PowerOff, "n3")
		s.Petal("snapshot delete b@first")
		s.Await("schedule-failing")
		s.Petal("snapshot schedule delete minutely")
	}},
	{"late schedule", 3, "mirror", nil, func(s *Script, w *simWorld) {
		s.Petal("snapshot schedule set hourly a --every 1h --keep-last 1")
		w.Sleep(70 * time.Second)
		w.machines["n1"].SetClock(-5 * time.Hour)
		s.Await("schedule-late")
	}},
	{"copy without space", 3, "mirror", []Failure{{Kind: Full, Node: "n2"}}, func(s *Script, _ *simWorld) {
		s.Await("brick-filling")
		s.Petal("disk copy a c --no-wait --no-export")
		s.Await("copy-waiting")
	}},
	{"target without portals", 4, "mirror", nil, func(s *Script, w *simWorld) {
		s.Petal("target offer iqn.2026-11.petal:a --nodes n4")
		s.Petal("node drain n4 --wait")
		s.Petal("node remove n4")
		w.machines["n4"].kill()
		w.names = w.names[:3]
		s.Await("target-not-offered")
	}},
}

// TestScenarios checks that the conditions of the scenarios are raised and cleared.
func TestScenarios(t *testing.T) { runScenarios(t) }

func runScenarios(t *testing.T) (results []result) {
	for _, c := range scenarios {
		t.Run(c.name, func(t *testing.T) {
			r := simulate(t, c.plan(), nil)
			if results = append(results, r); r.Error != "" {
				t.Errorf("%s\n%s", strings.Join(r.Log, "\n"), r.Error)
			}
		})
	}
	return results
}
