package integration

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator/load"
	"petal/tools/testenv"
)

var overloadTime = flag.Duration("overload", time.Minute, "how long TestOverloadedNetwork runs")

// wiredNode is a node in a network namespace of its own. Its interface eth0 leads to a port of a bridge.
type wiredNode struct {
	*node
	t          *testing.T
	name, port string
	namespace  string // its path
	pid        int
}

// startWired starts three nodes on a bridge, with the mirrored disks "verified" and "timed". The first node is the leader.
func startWired(t *testing.T) (nodes []*wiredNode) {
	testenv.Need(t, testenv.TrafficControl)
	if os.Getenv(ownNetwork) == "" {
		testenv.Lacks(t, "network namespaces need root")
	}
	must(t, runLimit, "sh", "-ec", "ip link add wired up type bridge; ip addr add 198.51.100.254/24 dev wired")
	t.Cleanup(func() { must(t, runLimit, "ip", "link", "del", "wired") })
	for i := 1; i <= 3; i++ {
		n := &wiredNode{node: &node{dir: t.TempDir(), log: &syncBuffer{}}, t: t, name: fmt.Sprint("n", i), port: fmt.Sprint("wire", i)}
		address := fmt.Sprint("198.51.100.", i)
		n.plugIn(address)
		n.portals[0] = address + ":3260"
		text := fmt.Sprintf("[node]\nname = %q\ndir = %q\n[cluster]\nlisten = \"%s:3261\"\n[[portal]]\nlisten = %q\n[admin]\nsocket = %q\n"+
			"[[brick]]\npath = %q\njournal = \"256MiB\"\n[log]\nlevel = \"debug\"\n", n.name, n.dir, address, n.portals[0], n.socket(), t.TempDir())
		if err := os.WriteFile(n.file(), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if i == 1 {
			n.sh(binary + " cluster init --config " + n.file())
		} else if token, err := nodes[0].client().CreateToken(context.Background(), api.NewToken{}); err != nil {
			t.Fatal(err)
		} else {
			n.sh(binary + " node join --config " + n.file() + " --token " + token.Token)
		}
		n.serve()
		nodes = append(nodes, n)
	}
	eventually(t, healLimit, "all nodes vote", func() bool { c := nodes[0].status(t).Cluster; return c.Up == 3 && len(c.Voters) == 3 })
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(nodes[2].petal(t, "events").stdout)
			for _, n := range nodes {
				probes := regexp.MustCompile(`.*probed the network.*\n`).FindAllString(n.log.String(), 40)
				t.Logf("the probes of %s:\n%s", n.name, strings.Join(probes, ""))
			}
		}
	})
	for _, disk := range []string{"verified", "timed"} {
		nodes[0].ask(t, "disk", "create", disk, "--open", "--size", "32MiB", "--scheme", "mirror")
		for _, n := range nodes {
			awaitLogin(t, n.url(disk))
		}
	}
	return nodes
}

// plugIn creates the node's namespace and its link.
func (n *wiredNode) plugIn(address string) {
	holder := command(n.t, "sleep", "infinity")
	holder.SysProcAttr.Cloneflags = syscall.CLONE_NEWNET
	if err := holder.Start(); err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() {
		run(n.t, runLimit, "ip", "link", "del", n.port)
		holder.Process.Kill()
		holder.Wait()
	})
	n.namespace = fmt.Sprintf("/proc/%d/ns/net", holder.Process.Pid)
	must(n.t, runLimit, "sh", "-ec", fmt.Sprintf("ip link add %s master wired up type veth peer name eth0 netns %d", n.port, holder.Process.Pid))
	n.sh("ip link set lo up; ip link set eth0 up; ip addr add " + address + "/24 dev eth0")
}

func (n *wiredNode) serve() {
	cmd := command(n.t, "nsenter", "--net="+n.namespace, binary, "serve", "--config", n.file())
	n.run(n.t, cmd)
	n.pid = cmd.Process.Pid
}

// sh runs commands in the node's namespace.
func (n *wiredNode) sh(commands string) {
	n.t.Helper()
	must(n.t, runLimit, "nsenter", "--net="+n.namespace, "sh", "-ec", commands)
}

// limit sets the speed of the node's link in both directions, and returns the function that removes the limit.
func (n *wiredNode) limit(rate string) (heal func()) {
	both := func(format string) {
		n.sh(fmt.Sprintf(format, "eth0"))
		must(n.t, runLimit, "sh", "-ec", fmt.Sprintf(format, n.port))
	}
	both("tc qdisc add dev %s root tbf rate " + rate + " burst 16kb latency 100ms")
	return func() { both("tc qdisc del dev %s root") }
}

// drop discards the node's packets that match an expression of nft, in both directions. Packets that leave are dropped at the
// bridge's port, because the sender's kernel would notice an earlier drop.
func (n *wiredNode) drop(match string) (heal func()) {
	testenv.Need(n.t, testenv.Netfilter)
	const table = "nft 'table netdev faults { chain in { type filter hook ingress device %s priority 0; %s drop; }; }'"
	n.sh(fmt.Sprintf(table, "eth0", match))
	must(n.t, runLimit, "sh", "-ec", fmt.Sprintf(table, n.port, match))
	return func() {
		n.sh("nft delete table netdev faults")
		must(n.t, runLimit, "nft", "delete table netdev faults")
	}
}

// alternate runs a shell loop that begins and ends a fault, and returns the function that ends the loop and the fault.
func alternate(t testing.TB, begin string, length float64, end string, rest float64) (heal func()) {
	loop := command(t, "sh", "-c", fmt.Sprintf("while :; do %s; sleep %v; %s; sleep %v; done", begin, length, end, rest))
	loop.SysProcAttr.Setpgid = true
	if err := loop.Start(); err != nil {
		t.Fatal(err)
	}
	return func() {
		syscall.Kill(-loop.Process.Pid, syscall.SIGKILL)
		loop.Wait()
		must(t, runLimit, "sh", "-ec", end)
	}
}

// verdict returns the message of the condition that says that another node is set aside or unreliable, or "".
func (n *wiredNode) verdict(of *wiredNode) string {
	for _, c := range n.status(n.t).Conditions {
		if (c.Code == "node-set-aside" || c.Code == "node-unreliable") && c.Subject.Name == of.name {
			return c.Message
		}
	}
	return ""
}

func (n *wiredNode) isDown(other *wiredNode) bool {
	nodes, _ := n.client().Nodes(context.Background())
	return slices.ContainsFunc(nodes, func(x api.Node) bool { return x.Name == other.name && x.State == api.NodeDown })
}

func (n *wiredNode) awaitWell() {
	eventually(n.t, healLimit, "the cluster is well", func() bool { return n.petal(n.t, "cluster", "status").status == 0 })
}

// commandRate returns the commands per second of hosts at two nodes.
func commandRate(a, b *wiredNode) float64 {
	var r load.Result
	out := must(a.t, runLimit, binary, "bench", a.url("timed"), "--portals", b.portals[0], "--sessions", "2", "--overwrite", "--fill",
		"--warmup", testenv.Scale("0s", "3s"), "--time", testenv.Scale("1s", "5s"), scaledLoad(), "--quiet", "--json")
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		a.t.Fatalf("petal debug bench: %v\n%s", err, out)
	}
	return r.Jobs[0].Disks[0].IOPS
}

// TestGreyFailures makes a node half work. Status must name the node and the symptom within 30 s, hosts at the other nodes must then get
// 70 % of their rate with that node dead, and the node must return by itself with all data.
func TestGreyFailures(t *testing.T) {
	testenv.Long(t)
	testenv.Timed(t)
	rows := []struct {
		name, symptom string
		begin         func(*wiredNode) (heal func())
	}{
		{"10 Mbit", "Mbit/s", func(n *wiredNode) func() { return n.limit("10mbit") }},
		{"1 Mbit", "Mbit/s", func(n *wiredNode) func() { return n.limit("1mbit") }},
		{"loss", "of the packets", func(n *wiredNode) func() { return n.drop("numgen random mod 100 < 15") }},
		{"MTU", "bytes of data do not", func(n *wiredNode) func() { return n.drop("meta length > 1400") }},
		{"flaps", "again and again", func(n *wiredNode) func() {
			return alternate(n.t, "ip link set "+n.port+" down", 3, "ip link set "+n.port+" up", 6)
		}},
		{"pauses", "keeps pausing", func(n *wiredNode) func() {
			return alternate(n.t, fmt.Sprint("kill -STOP ", n.pid), 1.2, fmt.Sprint("kill -CONT ", n.pid), 0.1)
		}},
	}
	for i, row := range rows[:testenv.Scale(1, len(rows))] {
		t.Run(row.name, func(t *testing.T) {
			nodes := startWired(t)
			sick, a, b := nodes[i%2], nodes[1-i%2], nodes[2] // the leader and a follower in turn
			verify := func() *background {
				return startLoad(t, a.url("verified"), "--portals", b.portals[0], "--sessions", "2", "--block", "32KiB", "--rate", "400")
			}
			l := verify()
			heal, began := row.begin(sick), time.Now()
			eventually(t, within(30*time.Second), "the node is set aside: "+row.symptom, func() bool {
				v := b.verdict(sick)
				return strings.Contains(v, "is set aside") && strings.Contains(v, row.symptom) && b.isDown(sick)
			})
			t.Logf("after %.0f s: %s", time.Since(began).Seconds(), b.verdict(sick))
			b.wants(t, 1, row.symptom, "cluster", "status")
			aside := commandRate(a, b)
			heal()
			b.awaitWell()
			t.Logf("longest stall %v", stall(l.finish()))
			// The comparison needs an idle machine. An overloaded one may set a sound node aside, and the stop would then be a second failure.
			if testenv.Soaking() {
				verify()
				sick.stop()
				dead := commandRate(a, b)
				if t.Logf("hosts got %.0f commands a second, and %.0f with the node stopped", aside, dead); aside < 0.7*dead {
					t.Error("that is less than 70 %")
				}
			}
		})
	}
}

// TestFollowersCutOff checks that snapshots and backups work again soon after two followers have lost contact with each other.
func TestFollowersCutOff(t *testing.T) {
	testenv.Long(t)
	nodes := startWired(t)
	nodes[0].ask(t, newVault(t, nil).add("s")...)
	nodes[0].stop() // the first node runs most jobs, so it must become a follower
	nodes[0].serve()
	nodes[0].awaitWell()
	leader, follower := nodes[1], nodes[2]
	if leader.status(t).Cluster.Leader != leader.name {
		leader, follower = follower, leader
	}
	commandRate(leader, follower) // writes data for the backup
	address, _, _ := strings.Cut(follower.portals[0], ":")
	heal := nodes[0].drop("ip saddr " + address)
	sound, aside := nodes[0], follower
	eventually(t, within(30*time.Second), "one of the two is set aside", func() bool {
		sound, aside = aside, sound
		return leader.isDown(aside) && strings.Contains(leader.verdict(aside), "it and "+sound.name+" cannot reach each other")
	})
	sound.ask(t, "snapshot", "create", "timed", "--name", "first")
	sound.ask(t, "backup", "set", "timed", "--to", "s", "--every", "366d")
	sound.ask(t, "backup", "now", "timed")
	aside.wants(t, 7, "run the command on another node", "snapshot", "create", "timed")
	heal()
	leader.awaitWell()
}

// TestOverloadedNetwork fills the slow links of all nodes, and checks that no node is suspected or leaves a link.
func TestOverloadedNetwork(t *testing.T) {
	testenv.Long(t)
	nodes := startWired(t)
	for _, n := range nodes {
		n.limit("50mbit")
	}
	l := startLoad(t, nodes[0].url("verified"), "--portals", nodes[1].portals[0]+","+nodes[2].portals[0], "--sessions", "6", "--block", "64KiB")
	seen := uint64(0)
	for began := time.Now(); time.Since(began) < *overloadTime; l.await(20) {
		events, err := nodes[0].client().Events(context.Background(), seen)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range events {
			if seen = e.Number; strings.HasPrefix(e.Code, "node-") || e.Code == "link.excluded" {
				t.Errorf("after %v: %s", time.Since(began), e.Text)
			}
		}
	}
	t.Logf("longest stall %v", stall(l.finish()))
}
