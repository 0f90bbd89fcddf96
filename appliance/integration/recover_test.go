package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/offline"
	"petal/target/initiator/load"
	"petal/tools/testenv"
)

// recover runs petal cluster recover on a node of the demo that is not running.
func (d *demo) recover(node int, args ...string) outcome {
	d.t.Helper()
	return run(d.t, runLimit, binary,
		append([]string{"cluster", "recover", "--config", filepath.Join(d.dir, fmt.Sprintf("n%d", node), "petal.toml")}, args...)...)
}

// neverServes checks that a node that was declared lost refuses to start, explains why, and never opens a
// portal.
func (d *demo) neverServes(node int) {
	d.t.Helper()
	o := run(d.t, runLimit, binary, "serve", "--config", filepath.Join(d.dir, fmt.Sprintf("n%d", node), "petal.toml"))
	if o.status == 0 || !strings.Contains(o.stderr, "no longer a member of the cluster") || !strings.Contains(o.stderr, "and let it join again") ||
		strings.Contains(o.stderr, "the portals are open") {
		d.t.Errorf("a node that was given up: status %d\n%s", o.status, o.stderr)
	}
}

// TestRecoverSurvivor permanently loses the voter of two nodes, under load. The other node must recover from
// its copy with every acknowledged write. If the lost node returns, it must not serve hosts, even when no
// other node is running to reject it.
func TestRecoverSurvivor(t *testing.T) {
	testenv.Long(t)
	state := filepath.Join(t.TempDir(), "state")
	d := startDemo(t, t.TempDir(), "--nodes", "2", "--size", "64MiB", "--unsupervised")
	d.awaitHealthy()
	d.url = d.urlAt(2)
	stdout, ended := d.startLoad(4, "--new", "--state", state, "--time", "30s", "--read", "30", "--depth", "8", "--reconnect", "0s", "--json")
	d.play("kill", 1)
	<-ended // without a lease the other one drops its sessions
	var r load.Result
	if stdout.Len() > 0 && json.Unmarshal(stdout.Bytes(), &r) == nil && r.Verified != nil && len(r.Verified.Findings) > 0 {
		t.Fatalf("before: %+v", r.Verified.Findings)
	}
	if o := d.recover(2, "--accept-loss"); o.status == 0 || !strings.Contains(o.stderr, "stop it first") {
		t.Errorf("while the node runs: status %d\n%s", o.status, o.stderr)
	}
	d.play("kill", 2)
	if o := d.recover(2); o.status == 0 || !strings.Contains(o.stderr, "nothing was changed") || !strings.Contains(o.stdout, "whole") {
		t.Errorf("unasked: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	o := d.recover(2, "--accept-loss", "--json")
	var p offline.RecoverPlan
	if err := json.Unmarshal([]byte(o.stdout), &p); err != nil || o.status != 0 || !p.Done ||
		len(p.Lost) != 1 || p.Disks[0].Left != "whole" || p.Leased == nil {
		t.Fatalf("status %d, %v\n%s%s", o.status, err, o.stdout, o.stderr)
	}
	d.play("start", 2)
	d.check(state)
	d.told(2, "permanently lost: n1")
	d.neverServes(1)
	d.play("kill", 2)
	d.neverServes(1)
	d.play("start", 2)
	d.check(state)
	if st, err := d.clientOf(2).Status(context.Background()); err != nil || !st.Cluster.Lease {
		t.Errorf("%+v, %v", st.Cluster, err)
	}
}

// TestRecoverOfSeveral permanently loses two voters of four nodes. One survivor recovers the cluster and the
// other follows with its data. The disk must be served except for the link that only the lost nodes had.
// Recovery must be refused while those nodes still answer.
func TestRecoverOfSeveral(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB", "--unsupervised")
	d.awaitHealthy()
	disk := d.disk(4)
	for mib := range uint64(16) {
		retryTimeouts(t, func() error { return disk.Write(context.Background(), mib*stride, blockOf("here")) })
	}
	var voters, left []int
	for _, n := range d.nodes(1) {
		if n.Vote == "voter" && len(voters) < 2 {
			voters = append(voters, int(n.ID))
		} else {
			left = append(left, int(n.ID))
		}
	}
	keep := fmt.Sprintf("n%d", left[1])
	d.play("kill", left[1]) // the node that stops first may miss entries, so it cannot be the one that is recovered
	if o := d.recover(left[1], "--accept-loss", "--keep", fmt.Sprintf("n%d", left[0])); o.status == 0 || !strings.Contains(o.stderr, "it answers") {
		t.Errorf("while the others live: status %d\n%s", o.status, o.stderr)
	}
	d.play("kill", append(voters, left[0])...)
	o := d.recover(left[0], "--accept-loss", "--keep", keep)
	if o.status != 0 {
		t.Fatalf("status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	t.Log(o.stdout)
	d.play("start", left...)
	eventually(t, healLimit, "both serve", func() bool {
		st, err := d.clientOf(left[1]).Status(context.Background())
		return err == nil && st.Cluster.Lease && st.Cluster.Nodes == 2 && st.Cluster.Up == 2
	})
	for _, n := range voters {
		d.neverServes(n)
	}
	h := d.health(left[0])
	t.Logf("%+v", h)
	if h.Served < 50 {
		t.Errorf("%d %% is served", h.Served)
	}
}

// TestRestoredNode restores a node's directory from a backup, once with its current brick and once with a
// brick of the same age. The node must get the missing data from the others, and nothing may be lost.
func TestRestoredNode(t *testing.T) {
	testenv.Long(t)
	dir, state := t.TempDir(), filepath.Join(t.TempDir(), "state")
	d := startCluster(t, dir, "--size", "64MiB", "--unsupervised")
	d.awaitHealthy()
	at := func(what string) string { return filepath.Join(dir, "n3", what) }
	put := func(from, to string) {
		t.Helper()
		must(t, runLimit, "rm", "-rf", at(to))
		must(t, runLimit, "cp", "-a", "--sparse=always", at(from), at(to))
	}
	d.play("kill", 3)
	put("meta", "meta.old")
	put("brick", "brick.old")
	d.play("start", 3)
	d.awaitHealthy()
	for i, restored := range [][]string{{"meta"}, {"meta", "brick"}} {
		args := []string{"bench", d.url, "--state", state, "--quiet", "--time", "300ms"}
		if i == 0 {
			args = append(args, "--new")
		}
		if o := d.petal(args...); o.status != 0 {
			t.Fatalf("bench: status %d\n%s%s", o.status, o.stdout, o.stderr)
		}
		d.play("kill", 3)
		for _, what := range restored {
			put(what+".old", what)
		}
		d.play("start", 3)
		d.awaitHealthy()
		d.told(1, "the directory of node n3 was lost or set back")
		d.check(state)
		if o := d.petal("bench", d.urlAt(3), "--state", state, "--check", "--quiet"); o.status != 0 {
			t.Errorf("%v put back: through that node: status %d\n%s%s", restored, o.status, o.stdout, o.stderr)
		}
	}
}
