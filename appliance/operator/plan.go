package operator

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Kind is a kind of failure.
type Kind string

const (
	PowerOff      Kind = "loses power"
	NodeLost      Kind = "is destroyed"
	SystemLost    Kind = "loses its system disk"
	DriveDies     Kind = "has a drive that fails"
	DriveMissing  Kind = "restarts without a drive"
	Rot           Kind = "has corrupt blocks"
	Full          Kind = "has a drive that fills up"
	NewAddress    Kind = "restarts at a new address"
	SwapAddresses Kind = "swaps addresses with the next node"
	WrongClock    Kind = "has a wrong clock"
)

// Kinds lists all kinds of failure.
var Kinds = []Kind{PowerOff, NodeLost, SystemLost, DriveDies, DriveMissing, Rot, Full, NewAddress, SwapAddresses, WrongClock}

// destroys reports whether a failure destroys data on the drives of its node.
func (k Kind) destroys() bool {
	return k == NodeLost || k == DriveDies || k == DriveMissing || k == Rot
}

// Failure is one failure of a plan.
type Failure struct {
	After time.Duration // since the previous failure, or since the background work began
	Kind  Kind
	Node  string
	Other string // the second node of SwapAddresses
	Brick int    // index among the node's initial bricks
	Seed  uint64 // decides the details
}

// Disk is a disk of a plan.
type Disk struct {
	Name, Scheme string
	Home         string // the name of a node, or "" for a spread disk
}

// tolerance gives the number of nodes that a disk of each scheme can lose.
var tolerance = map[string]int{"stripe": 0, "mirror": 1, "mirror3": 2, "parity:2+1": 1, "parity:2+2": 2, "parity:4+1": 1}

// Plan describes a run.
type Plan struct {
	Seed          uint64
	Nodes, Bricks int // the nodes are n1, n2 and so on; Bricks is the number of bricks of each
	Disks         []Disk
	Work          []string // commands that start background work just before the first failure
	Failures      []Failure
	// Scenario, if not nil, runs after the failures and before the operator.
	Scenario func(*Script, World)
	// Absences lists groups of nodes. After the scenario, each group loses power, is given up, and returns with its data.
	Absences [][]string
	// Meddling, if not nil, takes place during the absences, or else before the operator first deals with lost data.
	Meddling *Meddling

	spacing spacing
}

// NodeName returns the name of the node with index i. Index 0 is n1.
func NodeName(i int) string { return fmt.Sprint("n", i+1) }

// NewPlan returns the plan of a seed, with failures of the given kinds. At least one node keeps its system disk,
// because otherwise no node can print a status.
func NewPlan(seed uint64, kinds []Kind) Plan {
	rng := rand.New(rand.NewPCG(seed, 25))
	p := Plan{Seed: seed, Nodes: pick(rng, 2, 3, 3, 3, 3, 4, 4, 5), Bricks: pick(rng, 1, 1, 2)}
	schemes := []string{"mirror", "stripe", "mirror3", "parity:2+1", "parity:2+1", "parity:2+2", "parity:4+1"}
	p.Disks = []Disk{{Name: "a", Scheme: "mirror"}, {Name: "b", Scheme: pick(rng, schemes[:[]int{2: 2, 3: 5, 4: 6, 5: 7}[p.Nodes]]...)}}
	node := func() string { return NodeName(rng.IntN(p.Nodes)) }
	for _, work := range []struct {
		possible bool
		command  string
	}{
		{true, "snapshot delete a@first"},
		{true, "snapshot delete b@first"},
		{strings.HasPrefix(p.Disks[1].Scheme, "parity"), "disk seal b --no-wait"},
		{p.Nodes == 5 && p.Disks[1].Scheme != "parity:4+1", "node drain " + node()},
		{p.Bricks > 1, fmt.Sprint("brick drain ", node(), " ", rng.IntN(2))},
		{rng.IntN(3) == 0, "node maintenance " + node() + " on --no-wait"},
		{rng.IntN(2) == 0, "scrub now"},
		{rng.IntN(2) == 0, addNode},
	} {
		if rng.IntN(2) == 0 && work.possible {
			p.Work = append(p.Work, work.command)
		}
	}
	var gone []string // nodes that have lost their system disks
	for want := 2 + rng.IntN(2); len(p.Failures) < want; {
		i := rng.IntN(p.Nodes)
		f := Failure{Kind: pick(rng, kinds...), Node: NodeName(i), Brick: rng.IntN(p.Bricks), Seed: rng.Uint64(),
			After: time.Duration(rng.Int64N(int64(pick(rng, 10*time.Millisecond, time.Second, 8*time.Second))))}
		if f.Kind == SwapAddresses {
			f.Other = NodeName((i + 1) % p.Nodes)
		}
		fatal := f.Kind == NodeLost || f.Kind == SystemLost
		if slices.Contains(gone, f.Node) || slices.Contains(gone, f.Other) || fatal && len(gone) == p.Nodes-1 {
			continue
		}
		if p.Failures = append(p.Failures, f); fatal {
			gone = append(gone, f.Node)
		}
	}
	if rng.IntN(20) == 0 {
		p.Failures[1].After = rebuildAfter + time.Duration(rng.Int64N(int64(10*time.Second)))
	}
	if seed%1000 >= HomesFrom {
		addHomes(&p, rng)
	}
	return p
}

// HomesFrom is the first seed, in every thousand, whose disks have homes.
const HomesFrom = 750

// addHomes gives a home to the first disk, and perhaps to the second. In some plans, the home of the first disk is
// being changed when the failures begin.
func addHomes(p *Plan, rng *rand.Rand) {
	node := func() string { return NodeName(rng.IntN(p.Nodes)) }
	p.Disks[0].Home = node()
	if b := &p.Disks[1]; !strings.HasPrefix(b.Scheme, "parity") && rng.IntN(2) == 0 {
		b.Home = node()
	}
	if rng.IntN(3) == 0 {
		p.Work = slices.Insert(p.Work, 0, "disk set a --no-wait --home "+node())
	}
}

// rebuildAfter is how long a node is down before the other nodes rebuild its copies.
const rebuildAfter = 5 * time.Minute

// Fills reports whether the plan fills a brick of a node. A World makes such a drive small.
func (p Plan) Fills(node string, brick int) bool {
	return slices.ContainsFunc(p.Failures, func(f Failure) bool { return f.Kind == Full && f.Node == node && f.Brick == brick })
}

// addNode is a special entry of Plan.Work. It joins another node, which causes the cluster to rebalance.
const addNode = "setup"

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

func (f Failure) String() string {
	return fmt.Sprintf("after %v, %s %s (brick %d)", f.After.Round(time.Millisecond), f.Node, f.Kind, f.Brick)
}

func (p Plan) String() string {
	text := fmt.Sprintf("seed %d: %d nodes with %d bricks each, disks %v, work %q, failures %v", p.Seed, p.Nodes, p.Bricks, p.Disks, p.Work, p.Failures)
	if p.Meddling != nil {
		text += fmt.Sprintf(", absences %v, meddling %+v", p.Absences, *p.Meddling)
	}
	return text
}
