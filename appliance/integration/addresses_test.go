package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestAddressesChange swaps and rotates the addresses of nodes under verified load. Every node must start, and
// the cluster must find its quorum and record the new addresses without any command. In the short form only
// the first case runs.
func TestAddressesChange(t *testing.T) {
	testenv.Long(t)
	type moves map[int]int // from the number of a node to the last byte of its new address
	cases := []struct {
		name  string
		nodes int
		steps []moves // the nodes of a step stop together; the address 0 leaves a node stopped
	}{
		{"two swap", 2, []moves{{1: 2, 2: 1}}},
		{"two swap by way of a third address", 2, []moves{{1: 9}, {2: 1}, {1: 2}}},
		{"two swap while the third runs", 3, []moves{{2: 3, 3: 2}}},
		{"three rotate", 3, []moves{{1: 2, 2: 3, 3: 1}}},
		{"three rotate one after the other", 3, []moves{{1: 0}, {2: 1}, {3: 2}, {1: 3}}},
		{"three shift towards a new address", 3, []moves{{1: 2, 2: 3, 3: 9}}},
		{"five rotate", 5, []moves{{1: 3, 2: 4, 3: 5, 4: 1, 5: 2}}},
	}
	if !testenv.Full() {
		cases = cases[:1]
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			m := startMovable(t, c.nodes)
			for _, step := range c.steps {
				m.move(step)
			}
			m.awaitRecorded()
		})
	}
	if len(cases) == 1 {
		return
	}
	t.Run("all are new", func(t *testing.T) {
		m := startMovable(t, 3)
		m.move(moves{1: 7, 2: 8, 3: 9})
		for i, n := range m.nodes {
			if o := n.petal(t, "cluster", "status"); !strings.Contains(o.stdout, "petal node config peers") {
				t.Errorf("the status of n%d does not name the fix:\n%s%s", i+1, o.stdout, o.stderr)
			}
			must(t, runLimit, binary, "config", "peers", "--config", n.file(), m.address(7+(i+1)%3), m.address(7+(i+2)%3))
		}
		m.move(moves{1: 7, 2: 8, 3: 9})
		m.awaitRecorded()
	})
}

// movable is a cluster under verified load whose nodes can change their addresses.
type movable struct {
	t     *testing.T
	port  int
	nodes []*node
	at    []int // the last byte of each node's address
	load  *background
}

func (m *movable) address(at int) string { return fmt.Sprintf("127.0.1.%d:%d", at, m.port) }

func startMovable(t *testing.T, count int) *movable {
	m := &movable{t: t, port: freePort(t)}
	for i := 1; i <= count; i++ {
		n := &node{dir: t.TempDir(), log: &syncBuffer{}}
		n.writeConfig(t, fmt.Sprintf("[[brick]]\npath = %q\njournal = \"256MiB\"\n[cluster]\nlisten = %q", t.TempDir(), m.address(i)))
		n.edit(t, "scale = 5", "scale = 1")
		n.edit(t, "[node]\n", fmt.Sprintf("[node]\nname = \"n%d\"\n", i))
		if i == 1 {
			must(t, runLimit, binary, "cluster", "init", "--config", n.file())
		} else {
			var token api.Token
			eventually(t, healLimit, "n1 creates a join token", func() bool {
				token, _ = m.nodes[0].client().CreateToken(t.Context(), api.NewToken{})
				return token.Token != ""
			})
			must(t, runLimit, binary, "node", "join", "--config", n.file(), "--token", token.Token)
		}
		n.start(t)
		m.nodes, m.at = append(m.nodes, n), append(m.at, i)
	}
	m.awaitUp()
	m.nodes[0].createDisk(t, "data", 16<<20)
	awaitLogin(t, m.nodes[1].url("data"))
	m.load = startLoad(t, m.nodes[0].url("data"), "--portals", m.nodes[1].portals[0], "--sessions", "2", scaledLoad())
	return m
}

// move stops some nodes, and starts them at other addresses.
func (m *movable) move(to map[int]int) {
	for id := range to {
		m.nodes[id-1].kill()
	}
	for id, at := range to {
		if n := m.nodes[id-1]; at != 0 {
			n.edit(m.t, fmt.Sprintf("listen = %q", m.address(m.at[id-1])), fmt.Sprintf("listen = %q", m.address(at)))
			m.at[id-1] = at
			n.start(m.t)
		}
	}
}

// awaitUp waits until every node serves, and sees all nodes up at their present addresses.
func (m *movable) awaitUp() {
	m.t.Helper()
	for i, n := range m.nodes {
		eventually(m.t, healLimit, fmt.Sprintf("n%d serves, and knows all addresses", i+1), func() bool {
			st, err := n.client().Status(m.t.Context())
			if err != nil {
				m.t.Fatalf("n%d has exited: %v", i+1, err)
			}
			list, _ := n.client().Nodes(m.t.Context())
			return st.Cluster.Lease && slices.EqualFunc(list, m.at, func(x api.Node, at int) bool {
				return x.State == api.NodeUp && slices.Equal(x.Addresses, []string{m.address(at)})
			})
		})
	}
}

// awaitRecorded is awaitUp, and also checks the disk and the load.
func (m *movable) awaitRecorded() {
	m.t.Helper()
	m.awaitUp()
	eventually(m.t, healLimit, "the disk is healthy", func() bool {
		d, err := m.nodes[0].client().Disk(m.t.Context(), "data")
		return err == nil && d.Health.State == api.DiskHealthy
	})
	m.load.flows()
	m.t.Logf("longest stall %v", stall(m.load.finish()))
}
