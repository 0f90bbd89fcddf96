package integration

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// A mishap is a fault that is applied to one node while the load runs through two others.
type mishap struct {
	name   string
	leads  bool          // it hits the leader
	kills  bool          // it counts toward -kills
	limit  time.Duration // latency limit for any command
	lasts  [2]int        // minimum and maximum duration, in progress lines
	begin  func(d *demo, node int)
	end    func(d *demo, node int)
	weight int // weight in the random choice
}

var mishaps = []mishap{
	{"machine death", false, true, killStall, [2]int{14, 20}, killed, started, 4},
	{"leader's machine death", true, true, leaderStall, [2]int{16, 22}, killed, started, 3},
	{"process crash", false, true, superviseTook, [2]int{4, 10}, crashed, started, 3},
	{"leader's process crash", true, true, superviseTook, [2]int{8, 14}, crashed, started, 2},
	{"all machines at once", false, true, noLimit, [2]int{0, 0}, func(d *demo, _ int) { d.play("kill", 1, 2, 3, 4) },
		func(d *demo, _ int) { d.play("start", 1, 2, 3, 4) }, 1},
	{"clean stop", false, false, superviseTook, [2]int{4, 10}, stopped, started, 2},
	{"leader's clean stop", true, false, superviseTook, [2]int{4, 10}, stopped, started, 1},
	{"pause of 10 s", false, false, killStall, [2]int{40, 40}, paused, resumed, 1},
	{"leader's pause of 10 s", true, false, leaderStall, [2]int{40, 40}, paused, resumed, 1},
	{"cut", false, false, killStall, [2]int{16, 24}, cut, healed, 1},
	{"leader's cut", true, false, leaderStall, [2]int{16, 24}, cut, healed, 1},
}

const noLimit = time.Hour // for faults that leave no node running

func killed(d *demo, node int)  { d.play("kill", node) }
func started(d *demo, node int) { d.play("start", node) }
func paused(d *demo, node int)  { d.play("pause", node) }
func resumed(d *demo, node int) { d.play("resume", node) }
func cut(d *demo, node int)     { d.play("cut", node) }
func healed(d *demo, node int)  { d.play("heal", node) }

// crashed kills a process on a machine that stays up. The test acts as its supervisor and notifies the other
// nodes.
func crashed(d *demo, node int) {
	d.t.Helper()
	st, err := d.clientOf(node).Status(context.Background())
	if err != nil {
		d.t.Fatal(err)
	}
	d.play("kill", node)
	ctx, cancel := context.WithTimeout(context.Background(), healLimit)
	defer cancel()
	var all sync.WaitGroup
	for _, other := range others(3, node) {
		all.Go(func() { d.clientOf(other).ReportEnd(ctx, fmt.Sprintf("n%d", node), st.Incarnation) })
	}
	all.Wait()
}

// stopped stops a node cleanly.
func stopped(d *demo, node int) {
	d.t.Helper()
	pid := d.pidOf(node)
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		d.t.Fatal(err)
	}
	eventually(d.t, stopLimit, "the node has stopped", func() bool { return !running(pid) })
}

var (
	soakSeed  = flag.Uint64("seed", 0, "of TestKills, TestModel, TestOperator and TestPostgres: selects the faults and their nodes")
	soakKills = flag.Int("kills", 12, "TestKills in full: the least number of kills")
	soakRoles = flag.String("roles", "spread,home,partner", "TestKills in full: what the failing node is to the disk under load")
	soakOnly  = flag.String("only", "", "TestKills in full: only mishaps with it in their names")
)

// TestKills applies random faults to nodes under a verified load through two other nodes: three faults, or
// in full at least -kills of them. No command may fail, or exceed the fault's
// limit by more than the machine's own write latency at the time. At the end the disk must hold every
// acknowledged write. In full, the faults also hit the home or the partner of a disk with a home.
func TestKills(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB", "--unsupervised")
	seed, long := *soakSeed, testenv.Full()
	if seed == 0 && testenv.Soaking() {
		seed = uint64(time.Now().UnixNano())
	}
	rng := rand.New(rand.NewPCG(seed, seed))
	draw, kills, until := drawOf(rng, func(m mishap) bool { return m.kills }), 3, testenv.Search(t, 40)
	if long {
		draw = drawOf(rng, func(m mishap) bool { return strings.Contains(m.name, *soakOnly) })
		kills = *soakKills
	}
	t.Logf("seed %d", seed)
	s := soak{d: d, rng: rng, roles: []string{"spread"}, states: map[string]string{}, stalls: map[trial][]time.Duration{}, probe: startProbe(t)}
	if long {
		s.roles = strings.Split(*soakRoles, ",")
	}
	for i := 0; (kills > 0 || time.Now().Before(until)) && !s.lost; i++ {
		m := draw()
		if m.kills || *soakOnly != "" {
			kills--
		}
		s.suffer(i, m)
	}
	s.report()
	for disk, state := range s.states {
		if o := d.petal("bench", d.urlOf(disk, 1), "--state", state, "--check", "--quiet"); o.status != 0 {
			t.Errorf("disk %s at the end: status %d\n%s%s", disk, o.status, o.stdout, o.stderr)
		}
	}
}

// drawOf picks random mishaps of some kind, by weight.
func drawOf(rng *rand.Rand, wanted func(mishap) bool) func() mishap {
	var pot []mishap
	for _, m := range mishaps {
		for range m.weight {
			if wanted(m) {
				pot = append(pot, m)
			}
		}
	}
	return func() mishap { return pot[rng.IntN(len(pot))] }
}

// soak is one run of TestKills.
type soak struct {
	d      *demo
	rng    *rand.Rand
	roles  []string          // the mishaps take turns with these
	states map[string]string // by disk: the file that records the acknowledged writes
	stalls map[trial][]time.Duration
	lost   bool // data was lost, or an I/O error occurred
	probe  *probe
}

// A trial is a mishap, and the role that the failing node has for the disk.
type trial struct{ mishap, role string }

// diskFor returns a disk for which a node has a role, and the arguments that make petal debug bench record the writes to
// that disk. It creates the disk if necessary.
func (s *soak) diskFor(role string, node int) (disk string, args []string) {
	switch disk = "demo"; role {
	case "partner": // the partner is the node after the home
		node = (node+2)%4 + 1
		fallthrough
	case "home":
		disk = fmt.Sprint("n", node)
	}
	if s.states[disk] == "" {
		s.states[disk], args = filepath.Join(s.d.t.TempDir(), "state"), []string{"--new"}
		if disk != "demo" {
			s.d.well("disk", "create", disk, "--open", "--size", "256MiB", "--home", disk)
		}
	}
	return disk, append(args, "--state", s.states[disk])
}

// suffer applies one mishap.
func (s *soak) suffer(i int, m mishap) {
	d, t := s.d, s.d.t
	t.Helper()
	node := d.leader()
	if !m.leads {
		node = others(3, node)[s.rng.IntN(3)]
	}
	seen := others(3, node)
	s.rng.Shuffle(len(seen), func(i, j int) { seen[i], seen[j] = seen[j], seen[i] })
	block := []string{"4KiB", "64KiB"}[s.rng.IntN(2)]
	role := s.roles[i%len(s.roles)]
	disk, args := s.diskFor(role, node)
	awaitLogin(t, d.urlOf(disk, seen[1]))
	l := startLoad(t, d.urlOf(disk, seen[0]), append(args, "--block", block, "--portals", d.portal(seen[1]), "--sessions", "2", "--size", "64MiB")...)
	if role != "spread" { // otherwise a session stays at another node, if overload has got its own node set aside
		d.awaitAt(initiator.DefaultName, seen[0]) // the first login may have been redirected to the home
		d.awaitAt(initiator.DefaultName, seen[1])
	}
	s.probe.longest.Store(0)
	began := time.Now()
	m.begin(d, node)
	l.await(m.lasts[0] + s.rng.IntN(m.lasts[1]-m.lasts[0]+1))
	m.end(d, node)
	l.await(2 + s.rng.IntN(6))
	failed := t.Failed()
	r := l.finish()
	s.lost = t.Failed() && !failed
	s.stalls[trial{m.name, role}] = append(s.stalls[trial{m.name, role}], stall(r))
	slowest := r.Disks[0].Stall
	t.Logf("%3d %s %-22s n%d (%s), %5s through n%d n%d: longest stall %5d ms from %+.2f s, %s, chunk %d, %d reconnects, "+
		"a write of the machine %v at most, waiting for a processor %s", i, began.Format("15:04:05.000"), m.name, node,
		role, block, seen[0], seen[1], stall(r).Milliseconds(), slowest.Began.Sub(began).Seconds(), slowest.Command, slowest.LBA/128, r.Disks[0].Reconnects,
		time.Duration(s.probe.longest.Load()).Round(time.Millisecond), pressure())
	if machine := time.Duration(s.probe.longest.Load()); stall(r) > within(m.limit)+machine {
		t.Errorf("%s of n%d: longest stall %v, want %v at most, and %v for the machine", m.name, node, stall(r), within(m.limit), machine)
		s.explain(seen[0], began)
	}
	eventually(t, healLimit, "all disks are healthy, and led by their homes", func() bool {
		disks, err := d.clientOf(seen[0]).Disks(context.Background())
		return err == nil && !slices.ContainsFunc(disks, func(x api.Disk) bool { return x.Health.State != api.DiskHealthy || x.ActingHome != x.Home })
	})
}

// explain logs what the cluster reports about the period since the given time.
func (s *soak) explain(node int, since time.Time) {
	events, err := s.d.clientOf(node).Events(context.Background(), 0)
	if err != nil {
		s.d.t.Log(err)
	}
	for _, e := range events {
		if after := e.Time.Sub(since); after > -time.Second {
			s.d.t.Logf("  %+6.2f s %s", after.Seconds(), e.Text)
		}
	}
	for n := 1; n <= 4; n++ {
		for line := range strings.Lines(s.d.logOf(n)) {
			at, _ := time.Parse(time.RFC3339Nano, strings.TrimPrefix(strings.SplitN(line, " ", 2)[0], "time="))
			if after := at.Sub(since); after > -time.Second && after < time.Minute {
				s.d.t.Logf("  %+6.2f s n%d %s", after.Seconds(), n, strings.TrimSpace(line[strings.Index(line, " ")+1:]))
			}
		}
	}
}

// report summarizes the stalls.
func (s *soak) report() {
	for _, m := range mishaps {
		for _, role := range s.roles {
			if list := s.stalls[trial{m.name, role}]; len(list) > 0 {
				slices.Sort(list)
				s.d.t.Logf("%-22s %-7s %3d times: longest stall: median %v, most %v", m.name, role, len(list),
					list[len(list)/2].Round(time.Millisecond), list[len(list)-1].Round(time.Millisecond))
			}
		}
	}
}

// A probe writes one durable block to the machine's drive every 20 ms, as a node does. When the probe is
// slow, everything is.
type probe struct{ longest atomic.Int64 }

func startProbe(t *testing.T) *probe {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(t.TempDir(), "probe"), os.O_CREATE|os.O_WRONLY|syscall.O_DSYNC, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	p, tick, ended := &probe{}, time.NewTicker(20*time.Millisecond), make(chan struct{})
	done := make(chan struct{})
	t.Cleanup(func() { close(done); <-ended; f.Close() })
	go func() {
		defer close(ended)
		for block := make([]byte, 4096); ; {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			began := time.Now()
			if _, err := f.WriteAt(block, 0); err != nil {
				t.Error(err)
				return
			}
			p.longest.Store(max(p.longest.Load(), int64(time.Since(began))))
		}
	}()
	return p
}

// pressure returns the share of the last 10 s in which some process waited for a CPU. Stalls on a busy
// machine mean little.
func pressure() string {
	text, err := os.ReadFile("/proc/pressure/cpu")
	_, rest, ok := strings.Cut(string(text), "avg10=")
	if share, _, ok2 := strings.Cut(rest, " "); err == nil && ok && ok2 {
		return share + " %"
	}
	return "unknown"
}
