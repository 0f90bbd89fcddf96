package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// goneLimit is longer than a node may be down before its data is rebuilt elsewhere.
const goneLimit = 5*time.Minute + healLimit

// TestNodesComeAndGo joins one node and drains another under verified load, and kills and restarts a third
// while data moves. The new node must get data, and the drained one must become empty and leave. Hosts must
// see no error, and the disk must end with all its copies. In full, another node joins and one fails
// permanently; its data must be rebuilt without any command.
func TestNodesComeAndGo(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "256MiB", "--unsupervised")
	l := d.loadOn(1, 2, scaledLoad())

	n4 := d.join(4)
	d.await(4, "has data, or will have", func(n api.Node) bool { return n.Links > 0 })
	d.play("kill", 3)
	d.await(3, "is down", func(n api.Node) bool { return n.State != "up" })
	l.flows()
	d.play("start", 3)
	d.awaitHealthy()
	long := testenv.Full()
	if long {
		d.join(5)
		d.await(5, "has data, or will have", func(n api.Node) bool { return n.Links > 0 })
		n4.kill()
		l.flows()
		n4.start(t)
		d.awaitHealthy()
	}

	if o := d.petal("node", "drain", "3"); o.status != 0 {
		t.Fatalf("status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	n4.kill()
	l.flows()
	n4.start(t)
	if o := d.petal("node", "drain", "3", "--wait"); o.status != 0 || !strings.Contains(o.stdout, "n3 holds no data: safe to switch off permanently") {
		t.Fatalf("status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	if gone, came := d.node(3), d.node(4); gone.Links != 0 || !gone.Draining || came.Links == 0 {
		t.Errorf("drained: %+v, joined: %+v", gone, came)
	}
	if o := d.petal("node", "remove", "3"); o.status != 0 || o.stderr != "" {
		t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	eventually(t, healLimit, "it is no member any more", func() bool { return d.node(3).ID == 0 })
	if long {
		d.awaitHealthy()
		n4.kill()
		eventually(t, goneLimit, "the data of the dead node is elsewhere", func() bool { return d.node(4).Links == 0 })
	}
	l.flows()
	r := l.finish()
	t.Logf("longest stall %v, %d sectors judged", stall(r), r.Verified.SectorsJudged)
	d.awaitHealthy()
	d.wantWhole(2)
}

// node returns node 1's view of a node. The result has no number if the node is not a member.
func (d *demo) node(id uint32) (found api.Node) {
	d.t.Helper()
	for _, n := range d.nodes(1) {
		if n.ID == id {
			found = n
		}
	}
	return found
}

func (d *demo) await(id uint32, what string, ok func(api.Node) bool) {
	d.t.Helper()
	eventually(d.t, healLimit, fmt.Sprintf("n%d %s", id, what), func() bool { return ok(d.node(id)) })
}

// join adds a node with the next free number.
func (d *demo) join(id uint32) *node {
	t := d.t
	t.Helper()
	n := startNode(t, fmt.Sprintf("[[brick]]\npath = %q\njournal = \"256MiB\"", t.TempDir()))
	n.stop()
	n.edit(t, "scale = 5", "scale = 1")
	n.edit(t, "[node]\n", fmt.Sprintf("[node]\nname = \"n%d\"\n", id))
	n.edit(t, "", fmt.Sprintf("[cluster]\nlisten = \"127.0.1.%d:%d\"\n", id, d.port))
	token, err := d.client().CreateToken(context.Background(), api.NewToken{})
	if err != nil {
		t.Fatal(err)
	}
	must(t, runLimit, binary, "node", "join", "--config", n.file(), "--token", token.Token)
	n.start(t)
	d.await(id, "is up", func(n api.Node) bool { return n.State == "up" })
	return n
}
