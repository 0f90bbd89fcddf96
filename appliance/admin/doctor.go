package admin

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/doctor"
	"petal/appliance/export"
	"petal/appliance/transfer"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/plans"
	"petal/cluster/query"
	"petal/placement"
)

// checkups examines the machines of the cluster.
type checkups struct {
	*core

	mu      sync.Mutex
	waiting []func([]api.Condition) // callers waiting for the running examination; nil if none is running
}

// Doctor examines all machines, and reviews how the cluster is used.
func (a *checkups) Doctor(ctx context.Context) (api.Checkup, error) {
	own := make(chan []api.Condition, 1)
	a.examine(func(found []api.Condition) { own <- found })
	strong := make(chan []*plans.Replication, 1)
	go func() { strong <- transfer.WithStrongTokens(ctx, a.node) }()
	answers := query.Checkup.AskAll(ctx, a.node.Queries(), query.None{})
	state := a.node.State()
	out := api.Checkup{Checked: []string{a.monitor.NodeName(state)}}
	all := slices.Concat(<-own, doctor.Review(state, time.Now()), doctor.StrongTokens(state, <-strong))
	for _, node := range state.Nodes() {
		var found []api.Condition
		if json.Unmarshal(answers[node.ID], &found) == nil {
			out.Checked = append(out.Checked, node.Name)
		} else if node.ID != a.node.Self() {
			found = doctor.NoAnswer(node.Name)
		}
		all = append(all, found...)
	}
	slices.Sort(out.Checked)
	out.Findings = doctor.Sorted(all)
	return out, nil
}

func (a *checkups) answer(_ query.None, reply query.Reply[[]byte]) {
	a.examine(func(found []api.Condition) {
		answer, _ := json.Marshal(found) // after an error the answer is empty, and this node is listed as not checked
		reply.Send(answer)
	})
}

// examine examines this machine in the background. Calls that overlap, such as retransmitted queries from another node,
// share one examination.
func (a *checkups) examine(done func([]api.Condition)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.waiting = append(a.waiting, done); len(a.waiting) > 1 {
		return
	}
	go func() {
		found := doctor.Examine(context.Background(), a.machine())
		a.mu.Lock()
		waiting := a.waiting
		a.waiting = nil
		a.mu.Unlock()
		for _, done := range waiting {
			done(found)
		}
	}()
}

func (a *checkups) machine() doctor.Machine {
	state := a.node.State()
	m := doctor.Machine{Name: a.monitor.NodeName(state), Config: a.process.Config(), Running: true, Clocks: map[string]time.Duration{},
		Others: slices.DeleteFunc(slices.Clone(state.Nodes()), func(node *layout.Node) bool { return node.ID == a.node.Self() })}
	for _, p := range a.server.Portals() {
		m.Portals = append(m.Portals, describePortal(p, export.GroupOf(p.TPGT)))
	}
	offsets := make(chan map[placement.NodeID]time.Duration, 1)
	a.node.ClockOffsets(func(all map[placement.NodeID]time.Duration, _ error) { offsets <- all }) // nil after an error
	for id, ahead := range <-offsets {
		m.Clocks[state.NameOf(id)] = ahead
	}
	return m
}
