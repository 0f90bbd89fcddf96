package integration

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/times"
)

// modelSite is one of the two clusters of the model test.
type modelSite struct {
	name  string
	nodes []*modelNode // the members, including one that is dead
}

type modelNode struct {
	*node
	name  string
	admin string       // the address for replication
	relay *faultyRelay // through which the other nodes reach it
}

// modelConfig gives a brick about 186 MiB for disks with more than one copy. The times are a compromise: a node keeps its
// lease on a busy machine, and background work, which starts once in each lease, does not wait for long.
const modelConfig = `[node]
name = %q
dir = %q
[time]
scale = 1.5
[cache]
size = "64MiB"
[[portal]]
listen = %q
[admin]
socket = %q
listen = %q
[cluster]
initial_trash = "0s" # see diskWithTrash
listen = %q
advertise = %q
[[brick]]
path = %q
journal = "256MiB"
capacity = "512MiB"
`

// These times follow from the scale in modelConfig.
var (
	modelHostTimeout = times.Default().Scale(1.5).HostTimeout() // R13
	modelGuardTime   = times.Default().Scale(1.5).Guard         // after which a write-back disk is cached
)

func (m *modelRun) startSites() {
	m.home, m.far = &modelSite{name: "home"}, &modelSite{name: "far"}
	for _, site := range []*modelSite{m.home, m.home, m.home, m.far} {
		m.addNode(site)
	}
	m.awaitHealthy()
}

// addNode starts the first node of a cluster, or joins another one.
func (m *modelRun) addNode(site *modelSite) {
	t := m.t
	n := &modelNode{node: &node{dir: t.TempDir(), log: &syncBuffer{}}, name: m.newName(site.name)}
	n.portals[0], n.admin = fmt.Sprint("127.0.0.1:", freePort(t)), fmt.Sprint("127.0.0.1:", freePort(t))
	listen := fmt.Sprint("127.0.0.1:", freePort(t))
	n.relay = startFaultyRelay(t, listen)
	config := fmt.Sprintf(modelConfig, n.name, n.dir, n.portals[0], filepath.Join(n.dir, "admin.sock"), n.admin, listen, n.relay.address, n.brick())
	if site == m.home {
		config += fmt.Sprintf(modelSecondBrick, n.secondBrick(), m.secondClass)
	}
	m.must(os.WriteFile(n.file(), []byte(config), 0o600))
	if len(site.nodes) == 0 {
		must(t, runLimit, binary, "cluster", "init", "--config", n.file())
	} else {
		token := answerOf[api.Token](m, m.do(site, "cluster", "token"))
		must(t, runLimit, binary, "node", "join", "--config", n.file(), "--token", token.Token)
	}
	t.Cleanup(func() { m.keepLog(n) })
	n.start(t)
	if site.nodes = append(site.nodes, n); site == m.home {
		m.awaitSecondBrick(n)
	}
	m.awaitNodes(site)
}

func (n *modelNode) brick() string { return filepath.Join(n.dir, "brick") }

// keepLog saves the whole log of a node after a failure. It outlasts the test if go test has the flag -artifacts.
func (m *modelRun) keepLog(n *modelNode) {
	if m.t.Failed() {
		if err := os.WriteFile(filepath.Join(m.artifacts, n.name+".log"), []byte(n.log.String()), 0o600); err != nil {
			m.t.Error(err)
		}
	}
}

// killAll kills all nodes of the run, which is faster than stopping them one by one.
func (m *modelRun) killAll() {
	for _, site := range m.sites() {
		for _, n := range site.nodes {
			n.kill()
		}
	}
}

func (m *modelRun) sites() []*modelSite { return []*modelSite{m.home, m.far} }

// live returns the nodes of a cluster that run.
func (m *modelRun) live(site *modelSite) []*modelNode {
	return slices.DeleteFunc(slices.Clone(site.nodes), func(n *modelNode) bool { return n == m.dead })
}

func (m *modelRun) pickNode(site *modelSite) *modelNode {
	live := m.live(site)
	return live[m.rng.IntN(len(live))]
}

// observer returns a client for queries that are not steps. It draws no random number, so it may be called
// while polling.
func (m *modelRun) observer(site *modelSite) *api.Client { return m.live(site)[0].client() }

// sync waits until every running node has the current cluster state.
func (m *modelRun) sync(site *modelSite) {
	for _, n := range m.live(site) {
		m.await(n.name+" catches up", func() error { return n.client().Sync(m.t.Context()) })
	}
}

// try sends a command to a random node, and returns its output or its error. Like an administrator, it
// retries a command that the node cannot perform at the moment. repeated reports a retry, because the earlier
// attempt may have taken effect anyway.
func (m *modelRun) try(site *modelSite, args ...string) (stdout string, refusal *api.Error, repeated bool) {
	m.t.Helper()
	n := m.pickNode(site)
	m.logf("%s: petal %s", n.name, strings.Join(args, " "))
	m.await("petal "+strings.Join(args, " "), func() error {
		o := n.petal(m.t, append(slices.Clone(args), "--json")...)
		if stdout, refusal = o.stdout, nil; o.status == 0 {
			return nil
		}
		lines := strings.Split(strings.TrimSpace(o.stderr), "\n")
		if err := json.Unmarshal([]byte(lines[len(lines)-1]), &refusal); err != nil {
			m.fatalf("petal %v: status %d\n%s%s", args, o.status, o.stdout, o.stderr)
		}
		if refusal.Kind != api.Unavailable {
			return nil
		}
		if !repeated {
			m.logf("    is repeated: %v", refusal)
		}
		repeated = true
		return refusal
	})
	m.sync(site)
	return stdout, refusal, repeated
}

// do gives a command that must succeed, and returns its output. A repeated command may be refused because its work is done;
// the checks of the phase then show whether it was.
func (m *modelRun) do(site *modelSite, args ...string) string {
	m.t.Helper()
	stdout, refusal, repeated := m.try(site, args...)
	if refusal != nil && !repeated {
		m.fatalf("petal %s is refused (%s): %v; %s", strings.Join(args, " "), refusal.Kind, refusal, refusal.Advice)
	}
	return stdout
}

// derive is do for a command that makes the disk d from other contents. It may report damage only if d has lost blocks.
func (m *modelRun) derive(d *shadowDisk, args ...string) {
	m.t.Helper()
	_, refusal, repeated := m.try(d.site, append(args, d.openFlag()...)...)
	if refusal != nil && !repeated && (refusal.Kind != "damage" || d.intact()) {
		m.fatalf("petal %s is refused (%s): %v; %s", strings.Join(args, " "), refusal.Kind, refusal, refusal.Advice)
	}
}

// refused gives a command that must be refused, with a hint.
func (m *modelRun) refused(kind api.Kind, site *modelSite, args ...string) {
	m.t.Helper()
	if _, refusal, _ := m.try(site, args...); refusal == nil || refusal.Kind != kind || refusal.Advice == "" {
		m.fatalf("petal %s: the refusal is %#v, want one of the kind %s with a hint", strings.Join(args, " "), refusal, kind)
	}
}

// answerOf decodes the output of a command.
func answerOf[T any](m *modelRun, stdout string) (answer T) {
	m.t.Helper()
	if err := json.Unmarshal([]byte(stdout), &answer); err != nil {
		m.fatalf("%v in the output %q", err, stdout)
	}
	return answer
}

// awaitNodes waits until all nodes of a cluster serve and know that of each other, and until three vote if there are three.
func (m *modelRun) awaitNodes(site *modelSite) {
	for _, n := range site.nodes {
		m.await(n.name+" sees all nodes up", func() error {
			st, err := n.client().Status(m.t.Context())
			if c := st.Cluster; err == nil && (!c.Lease || c.Up != len(site.nodes) || c.Up >= 3 && len(c.Voters) < 3) {
				return fmt.Errorf("%+v", c)
			}
			return err
		})
	}
	m.sync(site)
}

// awaitHealthy waits until all nodes serve, and all data has all its copies and shards.
func (m *modelRun) awaitHealthy() {
	for _, site := range m.sites() {
		m.awaitNodes(site)
		m.await("all links of "+site.name+" are healthy", func() error {
			links, err := m.observer(site).Links(m.t.Context())
			for _, l := range links {
				if l.State != "healthy" || len(l.Filling) > 0 {
					return fmt.Errorf("%+v", l)
				}
			}
			return err
		})
	}
}

// file returns the path for a new file.
func (m *modelRun) file(suffix string) string { return filepath.Join(m.dir, m.newName("f")+suffix) }
