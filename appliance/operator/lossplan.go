package operator

import (
	"math/rand/v2"
	"slices"
	"strings"

	"petal/appliance/api"
)

// Transfer fills a new disk from a source that no failure affects, such as a backup.
type Transfer interface {
	// Begin starts the transfer, and interrupts it after more data has arrived than a resumption repeats.
	Begin() error
	// Finish repeats the transfer, and returns an error unless the disk then equals its source.
	Finish() error
}

// NewLossPlan returns the plan of a seed in which an administrator goes on working between a loss and its repair.
//
// In three of four plans, nodes are given up and return with all their data, so every block must be right in the end.
// The others have the failures of NewPlan.
func NewLossPlan(seed uint64, kinds []Kind) Plan {
	rng := rand.New(rand.NewPCG(seed, 88))
	p := Plan{Seed: seed, Nodes: pick(rng, 3, 3, 4, 5), Bricks: pick(rng, 1, 1, 2)}
	if seed%4 == 0 {
		p = NewPlan(seed, slices.DeleteFunc(slices.Clone(kinds), func(k Kind) bool { return k == Full }))
	} else {
		addAbsences(&p, rng)
	}
	p.spacing = spread // so that every node holds some of the data
	p.Meddling = &Meddling{Trash: rng.IntN(2) == 0, Commands: pick(rng, 3, 8, 20, len(moves))}
	if rng.IntN(3) == 0 {
		p.Meddling.Churn = 270 + rng.IntN(60)
	}
	return p
}

// addAbsences chooses the disks, and the nodes that are given up. More nodes are absent than the disk b tolerates.
func addAbsences(p *Plan, rng *rand.Rand) {
	absent, scheme := 1, "stripe"
	if p.Nodes == 5 {
		absent, scheme = 2, pick(rng, "stripe", "mirror", "parity:2+1")
	}
	p.Disks = []Disk{{Name: "a", Scheme: "mirror"}, {Name: "b", Scheme: scheme}}
	for range pick(rng, 1, 1, 2) {
		var nodes []string
		for _, i := range rng.Perm(p.Nodes)[:absent] {
			nodes = append(nodes, NodeName(i))
		}
		p.Absences = append(p.Absences, nodes)
	}
}

// giveUpAndReturn carries out Plan.Absences. It divides the administrator's commands evenly among the times at which
// nodes are absent or have returned.
func (r *run) giveUpAndReturn() error {
	if len(r.plan.Absences) == 0 {
		return nil
	}
	r.oracle.beforeLast = r.oracle.beforeFirst // nothing is destroyed, so every version must survive
	s, m := Script{r: r}, newMeddler(r)
	s.Do(m.prepare)
	for i, nodes := range r.plan.Absences {
		periodsLeft := 2 * (len(r.plan.Absences) - i)
		m.absenceFollows = i < len(r.plan.Absences)-1
		for _, node := range nodes {
			s.Inject(PowerOff, node)
		}
		s.Do(func() error { return m.giveUp(nodes) })
		s.Do(func() error { return m.play(len(m.deck) / periodsLeft) })
		for _, node := range nodes {
			s.On(node, "systemctl start petal")
		}
		s.await("the nodes have returned", "node-down", false)
		s.Do(func() error { return m.play(len(m.deck) / (periodsLeft - 1)) })
	}
	s.Do(m.finish)
	return s.Err
}

// giveUp stops waiting for some nodes. The first request comes before the cluster has noticed that they are down.
func (m *meddler) giveUp(nodes []string) error {
	m.givenUp = nodes
	if err := m.giveUpAgain(nil); err != nil {
		return err
	}
	err := m.until("the nodes are down", func() bool {
		m.Sleep(m.operator.Poll)
		v := m.operator.look(false)
		return v.via != "" && !slices.ContainsFunc(nodes, func(node string) bool {
			return !slices.ContainsFunc(v.conditions, func(c api.Condition) bool { return c.Code == "node-down" && c.Subject.Name == node })
		})
	})
	if err != nil {
		return err
	}
	const line = "cluster accept-loss --yes"
	return m.until("petal "+line, func() bool {
		m.Sleep(m.operator.Poll)
		result, err := m.petal(line)
		m.operator.Logf("petal %s: status %d %s", line, result.Status, strings.TrimSpace(result.Err))
		return err == nil
	})
}
