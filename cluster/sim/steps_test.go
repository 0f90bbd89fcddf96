package sim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

var stepFlag = flag.Int("step", 0, "TestEachStep takes only this step, with a trace to -trace")

// scenario follows three 4+2 stripes in one link. A step is a call that changes a brick, or the arrival of a
// message about the link or its shards. All runs are identical up to the step of the fault.
type scenario struct {
	*Sim
	fault func(*scenario)
	at    int

	link   placement.LinkID
	off    uint64 // of the stripes on the disk
	steps  int
	stages []int // number of steps at the end of each stage
}

const stripeBytes = 4 * placement.ChunkSize

// newScenario returns a scenario without a fault. It has no random clients, so the kind of fault named here
// never occurs.
func newScenario(t *testing.T) *scenario {
	return &scenario{Sim: newSim(Config{Seed: 1, Machines: 8, Links: 8, Scheme: placement.Parity(4, 2), Faults: Resize, Scale: 0.25,
		ColdAfter: 250 * time.Millisecond, JournalBytes: 2 << 20, Trace: traceOf(t)})}
}

func runScenario(t *testing.T, fault func(*scenario), at int) *scenario {
	x := newScenario(t)
	x.fault, x.at = fault, at
	phases := []func(){x.form, x.begin}
	for _, stage := range []func(){x.write, x.writeOver, x.unmap, x.move, x.replaceDisk} {
		phases = append(phases, stage, x.settle)
	}
	r := x.run(append(phases, x.end, x.audit, x.judge)...)
	if r.Err() != nil || r.Space != (Space{Shards: 2 * stripeBytes * 3 / 2}) || x.steps < at {
		t.Errorf("step %d of %d: two stripes take %+v: %v", at, x.steps, r.Space, r.Err())
	}
	return x
}

func (x *scenario) begin() {
	for placement.BucketOf(x.state().Disk(diskName).Family, placement.Chunk(x.off/placement.ChunkSize))%16 != 0 {
		x.off += placement.ChunkSize
	}
	x.link = x.linkOf(x.off / placement.BlockSize)
	x.propose(x.machines[0], &metapb.Command{Kind: &metapb.Command_Rebalance{Rebalance: &metapb.Rebalance{Off: true}}})
	if !x.until(formWithin, func() bool { return len(x.state().Conf().Voters) == 5 }) {
		x.failf("too few machines vote for two to be lost")
	}
	x.guests.watch()
	x.net.see = func(to *machine, m *wire.Message) {
		x.upkeep.see(to, m)
		if (m.Link == x.link || m.Kind == wire.Got) && x.step() {
			x.e.after(0, nil, nil, func() { x.fault(x) })
		}
	}
	for _, m := range x.machines {
		x.follow(m.brick.disk)
	}
}

// step counts a step, and reports whether the fault strikes at it.
func (x *scenario) step() bool {
	x.steps++
	return x.steps == x.at
}

// follow counts the calls to a drive as steps.
func (x *scenario) follow(d *disk) {
	d.onCrash = func() { x.fault(x) }
	d.onChange = func() {
		if x.step() {
			d.crashIn = 1
		}
	}
}

func (x *scenario) write() { x.carryOut(opWrite, x.off, 3*stripeBytes) }

// writeOver changes a chunk of one stripe, and three blocks of the next.
func (x *scenario) writeOver() {
	x.carryOut(opWrite, x.off+stripeBytes-placement.ChunkSize, placement.ChunkSize+3*placement.BlockSize)
}

func (x *scenario) unmap() { x.carryOut(opZero, x.off+2*stripeBytes, stripeBytes) }

// move drains the head, which has seals and shards, if there are enough other machines.
func (x *scenario) move() {
	head := x.head()
	x.until(endWithin, func() bool { return len(x.members()) < len(x.machines) || x.drained(head, true) })
}

// drained reports whether a machine's drain setting equals want, and requests the change if not.
func (x *scenario) drained(m *machine, want bool) bool {
	via := x.reachAny(x.faults.rng)
	if via == nil || via.proc.state().Node(m.id).Draining == want {
		return via != nil
	}
	x.command(via, &metapb.Command{Kind: &metapb.Command_Drain{Drain: &metapb.Drain{Name: fmt.Sprint("m", m.id), Off: !want}}})
	return false
}

func (x *scenario) replaceDisk() {
	m := x.machine(x.places()[3].At.Server)
	x.faults.victim = m.id
	m.replaceDisk()
	x.follow(m.brick.disk)
	m.start()
}

// settle waits until all data is sealed and in place, and reads it.
func (x *scenario) settle() {
	for before := -1; before != x.steps && !x.failed(); {
		if !x.until(healWithin, x.whole) {
			x.failf("the copies and places are not whole:\n%s", x.status())
		}
		before = x.steps
		x.upkeep.rest()
	}
	toCome := x.steps < x.at
	if x.carryOut(opRead, x.off, 3*stripeBytes); toCome && x.steps >= x.at { // the next stage may destroy a third drive
		x.settle()
		return
	}
	x.stages = append(x.stages, x.steps)
}

// end lets the cluster settle and the bricks destage.
func (x *scenario) end() {
	x.settle()
	x.e.run(x.e.now + 3*time.Second)
}

func (x *scenario) head() *machine {
	x.guests.look()
	l := x.guests.newest.LinkInfo(x.link)
	return x.machine(l.Nodes[l.Head])
}

func (x *scenario) places() []layout.ShardPlace {
	x.guests.look()
	return x.guests.newest.Shards(x.link).Places
}

func (x *scenario) cutAll() {
	for _, m := range x.machines {
		m.powerOff("with all others")
		x.e.after(between(m.rng, 0, x.times.Lease), nil, nil, m.start)
	}
}

// cutHead cuts the head's power. It returns immediately or, at every other step, after another member has
// taken over.
func (x *scenario) cutHead() {
	m := x.head()
	m.powerOff("at the head")
	x.e.after(time.Duration(x.at%2)*4*x.times.Lease, nil, nil, m.start)
}

// loseTwo permanently removes two machines with shards, a different pair at each step, including any whose
// drive was replaced. Once a host has read everything without them, they are drained instead of any other.
func (x *scenario) loseTwo() {
	places := x.places()
	first := slices.IndexFunc(places, func(p layout.ShardPlace) bool { return p.At.Server == x.faults.victim })
	if first < 0 {
		first = x.at % 6
	}
	for _, i := range []int{first, (first + 1 + x.at%5) % 6} {
		m := x.machine(places[i].At.Server)
		m.powerOff("for good")
		m.gone = true
	}
	read := x.insist(opRead, x.off, 3*stripeBytes)
	var operate func()
	operate = func() {
		if read() {
			for _, m := range x.machines {
				x.drained(m, m.gone)
			}
		}
		x.e.after(x.times.Lease/2, nil, nil, operate)
	}
	x.e.after(0, nil, nil, operate)
}

// TestEachStep injects a fault at a step of sealing, overwriting, unmapping, moving or rebuilding. It checks
// that nothing is lost, no shard is left over, and the data uses 1.5 times its size. It tries one step of
// each stage, in full 25 more, and in make soak as many as its time allows.
func TestEachStep(t *testing.T) {
	testenv.Long(t)
	stages := runScenario(t, nil, 0).stages[:5]
	t.Logf("the stages end at the steps %v", stages)
	faults := []func(*scenario){(*scenario).cutAll, (*scenario).cutHead, (*scenario).loseTwo}
	each := max(0, time.Until(testenv.Search(t, 20))) / time.Duration(len(faults))
	for i, fault := range faults {
		t.Run([]string{"power-cut", "head-off", "two-lost"}[i], func(t *testing.T) {
			if *stepFlag != 0 {
				runScenario(t, fault, *stepFlag)
				return
			}
			from, until := 1, time.Now().Add(each)
			for _, last := range stages {
				runScenario(t, fault, from+(last-from)*(i+2)/6)
				from = last + 1
			}
			// The order is fixed outside make soak, where each is zero.
			for tried, at := range rand.New(rand.NewPCG(uint64(i), uint64(each))).Perm(from - 1) {
				if tried < testenv.Scale(0, 25) || time.Now().Before(until) {
					runScenario(t, fault, at+1)
				}
			}
		})
	}
}
