package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/tools/testenv"
)

// greyCluster is a cluster of nodes that look for grey failures, with hosts that write as fast as they can.
type greyCluster struct {
	*Sim
	t       *testing.T
	written int
}

// withGrey runs steps on a new cluster of three machines with a mirrored disk, unless cfg says otherwise.
func withGrey(t *testing.T, cfg Config, steps func(*greyCluster)) {
	t.Helper()
	testenv.NoRace(t)
	cfg.Seed, cfg.Machines, cfg.Scheme = cmp.Or(cfg.Seed, 1), cmp.Or(cfg.Machines, 3), cmp.Or(cfg.Scheme, placement.Mirror)
	cfg.Grey, cfg.Faults, cfg.Scale, cfg.Links = true, Reset, 1, 16
	c := &greyCluster{Sim: newSim(cfg), t: t}
	if err := c.run(c.form, func() { c.wait(5 * time.Second); steps(c) }).Err(); err != nil {
		t.Fatal(err)
	}
}

func (c *greyCluster) wait(d time.Duration) { c.e.run(c.e.now + d) }

// roles returns the leader and the followers.
func (c *greyCluster) roles() (leader *machine, followers []*machine) {
	for _, m := range c.machines {
		if status := m.proc.(*fullNode).node.RaftStatus(); status.Leader == m.id {
			leader = m
		} else {
			followers = append(followers, m)
		}
	}
	return leader, followers
}

// load starts eight hosts, which use any machine but the given one. Each pauses after a write.
func (c *greyCluster) load(avoid *machine, pause time.Duration) {
	data := make([]byte, 8*placement.BlockSize)
	for i := range data {
		data[i] = byte(i)
	}
	for i := range 8 {
		rng := c.e.rng(fmt.Sprint("writer ", i))
		var write func()
		write = func() {
			m := c.reachAny(rng)
			if m == nil || m == avoid {
				c.e.after(time.Millisecond, nil, nil, write)
				return
			}
			m.proc.volume().write(rng.Uint64N(64)*16*placement.ChunkSize, data, func(err error) {
				if err == nil {
					c.written++
				}
				c.e.after(pause, nil, nil, write)
			})
			m.kick()
		}
		write()
	}
}

// rate returns the writes per second over the given time.
func (c *greyCluster) rate(d time.Duration) float64 {
	before := c.written
	c.wait(d)
	return float64(c.written-before) / d.Seconds()
}

// verdict returns the text of a machine's trouble, or "".
func (c *greyCluster) verdict(m *machine) string {
	if trouble := c.observed.Unreliability(m.id); trouble != nil {
		return trouble.Text
	}
	return ""
}

// awaitVerdict waits for a trouble that contains the text, and returns how long that took.
func (c *greyCluster) awaitVerdict(m *machine, within time.Duration, text string) time.Duration {
	c.t.Helper()
	began := c.e.now
	if !c.until(within, func() bool { return strings.Contains(c.verdict(m), text) }) {
		c.t.Fatalf("after %v the verdict on m%d is %q, want %q\n%s", within, m.id, c.verdict(m), text, c.events())
	}
	return c.e.now - began
}

// awaitReturn waits until a machine has a lease again, and returns how long that took.
func (c *greyCluster) awaitReturn(m *machine, within time.Duration) time.Duration {
	c.t.Helper()
	began := c.e.now
	if !c.until(within, func() bool { return c.verdict(m) == "" && m.proc.volume() != nil }) {
		c.t.Fatalf("m%d has not returned after %v\n%s", m.id, within, c.events())
	}
	return c.e.now - began
}

func (c *greyCluster) events() (text string) {
	for _, e := range c.observed.Events() {
		text += fmt.Sprintf("%s %s\n", e.Time.Sub(epoch), e.Text)
	}
	return text
}

// wantNo fails the test if the text of any event contains one of the words.
func (c *greyCluster) wantNo(words ...string) {
	c.t.Helper()
	for _, word := range words {
		if strings.Contains(c.events(), word) {
			c.t.Fatalf("an event says %q:\n%s", word, c.events())
		}
	}
}

// TestGreyFailures checks for each fault of a follower and of the leader that the node and the symptom are named within 30 s, that
// hosts then get 70 % of their rate with that node dead, and that the node returns by itself.
func TestGreyFailures(t *testing.T) {
	testenv.Long(t)
	const pause, lasts = 80 * time.Millisecond, 50 * time.Second
	var dead float64
	withGrey(t, Config{}, func(c *greyCluster) {
		c.load(c.machines[2], pause)
		c.machines[2].powerOff("")
		c.wait(5 * time.Second)
		dead = c.rate(5 * time.Second)
	})
	for _, row := range []struct {
		name, symptom string
		fault         greyFault
	}{
		{"10 Mbit", "Mbit/s to m", slowLink(10)},
		{"1 Mbit", "carries only about 1 Mbit/s", slowLink(1)},
		{"loss", "15% of the packets", lossyLink(0.15)},
		{"flaps", "interrupted again and again", repeated(unplugged, 3*time.Second, 9*time.Second)},
		{"short flaps", "interrupted again and again", repeated(unplugged, 1200*time.Millisecond, 2*time.Second)},
		{"pauses", "its process keeps pausing", repeated(stopped, 1200*time.Millisecond, 1300*time.Millisecond)},
		{"short pauses", "its process keeps pausing", repeated(stopped, 450*time.Millisecond, 500*time.Millisecond)},
		{"MTU", "packets with 8,948 bytes of data do not", smallMTU},
	} {
		for _, role := range []string{"follower", "leader"}[:testenv.Scale(1, 2)] {
			t.Run(row.name+" at "+role, func(t *testing.T) {
				withGrey(t, Config{}, func(c *greyCluster) {
					sick, followers := c.roles()
					if role == "follower" {
						sick = followers[0]
					}
					c.load(sick, pause)
					c.wait(time.Second)
					began := c.e.now
					row.fault(c.Sim, sick, began+lasts)
					c.awaitVerdict(sick, 30*time.Second, "is set aside")
					c.awaitVerdict(sick, began+30*time.Second-c.e.now, row.symptom)
					named := c.e.now - began
					c.wait(30*time.Second - named)
					rate := c.rate(testenv.Scale(10*time.Second, lasts-30*time.Second))
					t.Logf("named after %.1f s; hosts get %.0f%% of their rate beside a dead node", named.Seconds(), 100*rate/dead)
					if leader, _ := c.roles(); rate < 0.7*dead || leader == sick {
						t.Fatalf("%.0f writes a second, and %.0f beside a dead node; the leader is m%d\n%s", rate, dead, leader.id, c.events())
					}
					c.wait(began + lasts - c.e.now)
					c.awaitReturn(sick, 25*time.Second)
					if n := strings.Count(c.events(), "is set aside, because"); n != 2 { // the beginning and the end
						t.Errorf("%d events about setting a node aside:\n%s", n, c.events())
					}
				})
			})
		}
	}
}

// TestTwoFollowersCut checks that one of two nodes that cannot reach each other is set aside, so that the other can take snapshots.
func TestTwoFollowersCut(t *testing.T) {
	testenv.CI(t)
	withGrey(t, Config{}, func(c *greyCluster) {
		_, followers := c.roles()
		c.load(nil, 100*time.Millisecond)
		cutFrom(followers[1:], true)(c.Sim, followers[0], c.e.now+time.Minute)
		if !c.until(30*time.Second, func() bool { return followers[0].proc.volume() == nil || followers[1].proc.volume() == nil }) {
			t.Fatalf("both nodes keep their leases:\n%s", c.events())
		}
		aside, other := followers[0], followers[1]
		if aside.proc.volume() != nil {
			aside, other = other, aside
		}
		c.awaitVerdict(aside, 0, fmt.Sprintf("it and m%d cannot reach each other", other.id))
		c.wait(25 * time.Second)
		if cutOff := other.proc.(*fullNode).node.Isolation.From(); len(cutOff) > 0 || c.verdict(other) != "" || aside.proc.volume() != nil {
			t.Fatalf("m%d is cut off from %v:\n%s", other.id, cutOff, c.events())
		}
		c.awaitReturn(aside, time.Minute)
	})
}

// TestLongerAfterEachFlap checks that the first outage costs no wait, that each further one doubles it, and that a restart ends it.
func TestLongerAfterEachFlap(t *testing.T) {
	testenv.CI(t)
	withGrey(t, Config{}, func(c *greyCluster) {
		_, followers := c.roles()
		sick := followers[0]
		flap := func() {
			c.wait(2 * time.Second)
			unplugged(c.Sim, sick, c.e.now+6*time.Second)
			c.wait(6 * time.Second)
		}
		for i, want := range []time.Duration{0, 10 * time.Second, 20 * time.Second, 40 * time.Second} {
			flap()
			if took := c.awaitReturn(sick, time.Minute); took < want || took > want+6*time.Second {
				t.Fatalf("after outage %d the node returned in %v, want %v\n%s", i+1, took, want, c.events())
			}
		}
		flap()
		c.awaitVerdict(sick, 5*time.Second, "well for 1m20s")
		sick.kill("to end its trial")
		sick.start()
		c.awaitReturn(sick, 3*time.Second)
	})
}

// TestReturnBesideADeadNode checks that a node which is down does not count against the trial of another.
func TestReturnBesideADeadNode(t *testing.T) {
	withGrey(t, Config{Machines: 5, Scheme: placement.Mirror3}, func(c *greyCluster) {
		_, followers := c.roles()
		followers[0].powerOff("")
		c.wait(5 * time.Second)
		lossyLink(0.06)(c.Sim, followers[1], c.e.now+20*time.Second)
		c.awaitVerdict(followers[1], 20*time.Second, "is set aside")
		c.awaitReturn(followers[1], 50*time.Second)
	})
}

// TestNeededNodeStays checks that a node is not set aside while it has the only copy of some data, or the only portal of a target, and
// that a node which is set aside still votes, and returns at once when another node fails.
func TestNeededNodeStays(t *testing.T) {
	testenv.CI(t)
	stays := func(c *greyCluster, sick *machine, why string) {
		lossyLink(0.06)(c.Sim, sick, forever)
		c.awaitVerdict(sick, 30*time.Second, "it is not set aside, because "+why)
		c.wait(30 * time.Second)
		c.wantNo("is set aside", "out of service")
	}
	t.Run("one copy", func(t *testing.T) {
		withGrey(t, Config{Scheme: placement.Stripe}, func(c *greyCluster) { stays(c, c.machines[2], "the other nodes lack a part of disk disk") })
	})
	t.Run("one portal", func(t *testing.T) {
		withGrey(t, Config{}, func(c *greyCluster) {
			const name = "iqn.2026-11.example:t"
			c.propose(c.machines[0], meta.Command(&metapb.CreateTarget{Name: name}))
			c.propose(c.machines[0], meta.Command(&metapb.LimitTarget{Target: name, Nodes: &metapb.LimitTarget_Numbers{All: []uint32{3}}}))
			stays(c, c.machines[2], "no other node offers target "+name)
		})
	})
	t.Run("new disk with one copy", func(t *testing.T) {
		withGrey(t, Config{}, func(c *greyCluster) {
			leader, followers := c.roles()
			lossyLink(0.06)(c.Sim, followers[0], forever)
			c.awaitVerdict(followers[0], 30*time.Second, "is set aside")
			c.wait(10 * time.Second)
			c.propose(leader, meta.Command(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "new", Size: 1 << 20, BlockSize: 512, Scheme: "stripe", Links: 16}))
			usable := func() bool {
				s := leader.proc.state()
				return !slices.Contains(s.Holders(s.PlacementOf(s.Disk("new").Family).ID), followers[0].id) || followers[0].proc.volume() != nil
			}
			if !c.until(5*time.Second, usable) {
				t.Fatalf("a part of the new disk is on a node that does not serve:\n%s", c.events())
			}
		})
	})
	t.Run("needed later", func(t *testing.T) {
		withGrey(t, Config{}, func(c *greyCluster) {
			_, followers := c.roles()
			sick := followers[0]
			lossyLink(0.06)(c.Sim, sick, forever)
			c.awaitVerdict(sick, 30*time.Second, "is set aside")
			c.wait(10 * time.Second)
			followers[1].powerOff("")
			if !c.until(10*time.Second, func() bool { return sick.proc.volume() != nil }) {
				t.Fatalf("the cluster does not use its last two nodes:\n%s", c.events())
			}
		})
	})
}

// TestFlappingNodeLeavesRoomInTheLog checks that a needed node which keeps pausing soon causes no more events, and that its death does.
func TestFlappingNodeLeavesRoomInTheLog(t *testing.T) {
	withGrey(t, Config{Scheme: placement.Stripe}, func(c *greyCluster) {
		_, followers := c.roles()
		sick := followers[0]
		repeated(stopped, 3*time.Second, 4*time.Second)(c.Sim, sick, c.e.now+time.Minute)
		c.awaitVerdict(sick, 25*time.Second, "is unreliable")
		c.wait(10 * time.Second)
		before := c.events()
		if c.wait(20 * time.Second); c.events() != before {
			t.Fatalf("there are new events:\n%s", strings.TrimPrefix(c.events(), before))
		}
		sick.powerOff("")
		if !c.until(time.Minute, func() bool { return strings.Contains(strings.TrimPrefix(c.events(), before), "does not answer") }) {
			t.Fatalf("no event reports that the node is down:\n%s", c.events())
		}
	})
}

// TestOverloadExcludesNobody checks that no node is set aside because all nodes are slow, or because it is busy or far away.
func TestOverloadExcludesNobody(t *testing.T) {
	testenv.Long(t)
	long := testenv.Scale(time.Minute, time.Hour)
	all := func(fault greyFault) greyFault {
		return func(s *Sim, _ *machine, until time.Duration) {
			for i, m := range s.machines {
				s.e.after(time.Duration(i)*70*time.Millisecond, nil, nil, func() { fault(s, m, until) })
			}
		}
	}
	for _, row := range []struct {
		name         string
		fault        greyFault
		pause, lasts time.Duration
		quiet        bool // there must be no condition either
	}{
		{"all links are full", all(slowLink(10)), 0, long, true},
		{"all processes wait", all(repeated(stopped, 350*time.Millisecond, 500*time.Millisecond)), 50 * time.Millisecond, long, false},
		{"all links lose packets", all(lossyLink(0.05)), 100 * time.Millisecond, time.Minute, false},
		{"the switch restarts", all(repeated(unplugged, 3*time.Second, 9*time.Second)), 100 * time.Millisecond, time.Minute, false},
		{"one link is full", slowLink(160), 0, 12 * time.Second, true},
		{"a site is far away", onPort(func(p *port) { p.distance, p.rate = 10*time.Millisecond, 40e6/8 }), 0, 25 * time.Second, true},
	} {
		t.Run(row.name, func(t *testing.T) {
			withGrey(t, Config{}, func(c *greyCluster) {
				row.fault(c.Sim, c.machines[2], c.e.now+row.lasts)
				c.load(nil, row.pause)
				for end := c.e.now + row.lasts; c.e.now < end; c.wait(5 * time.Second) {
					if c.wantNo("is set aside"); row.quiet {
						c.wantNo("is unreliable", "taken over")
					}
				}
				if c.written == 0 {
					t.Error("the hosts have written nothing")
				}
			})
		})
	}
}

// TestGreyWithOtherFaults checks the data of clusters whose nodes half work, and also crash.
func TestGreyWithOtherFaults(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	aside := 0
	for seed := range uint64(testenv.Scale(1, 20)) {
		r := Run(Config{Seed: 1 + seed, Grey: true, Parity: seed%4 == 3, Clients: 3, Links: 16, Faults: []Faults{Snapshots, PowerOff | Snapshots}[seed%2],
			Scale: 0.25, Faulty: 30 * time.Second})
		logRun(t, r)
		aside += r.Counts.SetAside
	}
	if aside == 0 {
		t.Error("no node was set aside")
	}
}
