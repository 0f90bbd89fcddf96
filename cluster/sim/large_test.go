package sim

import (
	"fmt"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/tools/testenv"
)

// TestLarge measures the overhead of a cluster: its idle traffic, and the times to create a disk and to
// recover from a node's death. In make soak, it uses 100 nodes and 10,000 disks.
func TestLarge(t *testing.T) {
	testenv.CI(t)
	testenv.Timed(t)
	servers, disks := testenv.Scale(12, 30), testenv.Scale(100, 1000)
	if testenv.Soaking() {
		servers, disks = 100, 10_000
		defer debug.SetGCPercent(debug.SetGCPercent(100)) // its nodes take gigabytes
	}
	s := newSim(Config{Seed: 1, Machines: servers, Scale: 1, Scheme: placement.Mirror, Links: uint32(placement.LinksFor(servers))})
	defer s.close()
	began := time.Now()
	ok := func(step string) {
		t.Helper()
		if s.failed() {
			t.Fatalf("%s: %s", step, s.report.Failures[0])
		}
		t.Logf("%-40s simulated %v, real %v", step, s.e.now.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
	}
	s.form()
	ok("all servers have joined")
	s.idleCost(t)

	first := s.machines[0]
	open, made := 0, 0
	for made < disks {
		for ; open < 100 && made+open < disks; open++ {
			first.proc.propose(s.newDisk(made+open), func(_ *meta.State, err error) {
				if err != nil {
					s.failf("%v", err)
				}
				open, made = open-1, made+1
			})
		}
		first.kick()
		was := made
		if !s.until(10*time.Second, func() bool { return made > was }) {
			s.failf("disk %d is not made", made)
		}
		if s.failed() {
			break
		}
	}
	ok(fmt.Sprint(disks, " disks are there"))
	at := s.e.now
	s.propose(first, s.newDisk(disks))
	ok("one more")
	if took := s.e.now - at; took > time.Second {
		t.Errorf("making one more disk took %v", took)
	}
	s.idleCost(t)

	dead := s.machines[servers/2]
	at = s.e.now
	dead.powerOff("for good")
	s.until(time.Minute, func() bool {
		st := s.state()
		return !slices.ContainsFunc(st.LinksOf(dead.id), func(id placement.LinkID) bool {
			l := st.LinkInfo(id)
			m, _ := st.MemberOf(id, dead.id)
			return l.InSync.Has(m)
		})
	})
	ok("all links go on without a dead server")
	took := s.e.now - at
	if t.Logf("after %v", took); took > 4*time.Second {
		t.Errorf("the links go on after %v", took)
	}
}

func (s *Sim) newDisk(n int) *metapb.Command {
	id := [16]byte{3, byte(n), byte(n >> 8)}
	return &metapb.Command{Kind: &metapb.Command_CreateDisk{CreateDisk: &metapb.CreateDisk{
		Id: id[:], Name: fmt.Sprint("disk-", n), Size: diskChunks * placement.ChunkSize, BlockSize: placement.BlockSize,
		Scheme: s.scheme.String(), Links: s.links(),
	}}}
}

// idleCost logs what the nodes send in ten seconds.
func (s *Sim) idleCost(t *testing.T) {
	const span = 10 * time.Second
	type cost struct{ messages, bytes float64 }
	before := map[placement.NodeID]cost{}
	for _, p := range s.net.ends {
		before[p.self] = cost{float64(p.sent), float64(p.bytes)}
	}
	began := time.Now()
	s.e.run(s.e.now + span)
	var all []cost
	for _, p := range s.net.ends {
		b := before[p.self]
		all = append(all, cost{(float64(p.sent) - b.messages) / span.Seconds(), (float64(p.bytes) - b.bytes) / span.Seconds()})
	}
	slices.SortFunc(all, func(a, b cost) int { return int(a.bytes - b.bytes) })
	median, most := all[len(all)/2], all[len(all)-1]
	t.Logf("idle, a second: the leader sends %.0f messages with %.0f bytes, half of the others %.0f with %.0f at most; all take %.0f %% of a processor",
		most.messages, most.bytes, median.messages, median.bytes, 100*time.Since(began).Seconds()/span.Seconds())
}
