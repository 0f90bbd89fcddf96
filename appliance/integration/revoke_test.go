package integration

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestTokensSurviveRemoval removes a dead node under verified load. An access token, and a replication that
// uses it, must keep working, and the node must not get in again. `petal cluster revoke` must then end both.
func TestTokensSurviveRemoval(t *testing.T) {
	testenv.Long(t)
	tokensSurvive(t, binary)
}

// TestUpgradeKeepsTokens is TestTokensSurviveRemoval with a token and a client of petal 0.2.
func TestUpgradeKeepsTokens(t *testing.T) {
	testenv.Long(t)
	tokensSurvive(t, testenv.Need(t, testenv.Petal02))
}

// otherCluster matches the message of this client, and that of petal 0.2, for a server with another certificate authority.
var otherCluster = regexp.MustCompile(`(does not belong to|has no certificate of) the cluster`)

// tokensSurvive runs the test on a cluster that program has created. program is also the remote client.
func tokensSurvive(t *testing.T, program string) {
	d := startDemoOf(t, program, t.TempDir(), "--nodes", "3", "--size", "16MiB")
	file := filepath.Join(t.TempDir(), "token")
	create := func() {
		t.Helper()
		if err := os.WriteFile(file, []byte(d.well("access", "create", "other", "--role", "operator")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	remote := func(node int) outcome {
		return run(t, runLimit, program, "disk", "list", "--node", d.dashboard(node), "--token-file", file)
	}
	sender := startNode(t, "")
	sends := func(args ...string) {
		t.Helper()
		if o := sender.petal(t, args...); o.status != 0 {
			t.Fatalf("petal %v: status %d\n%s", args, o.status, o.stderr)
		}
	}
	replicate := []string{"replicate", "set", "data", "--every", "0", "--to", d.dashboard(1), "--to-token-file", file}
	create()
	l := startLoad(t, d.urlAt(1))
	for node := 1; node <= 3 && program != binary; node++ {
		stopped(d, node)
		d.play("start", node)
		d.awaitHealthy()
	}
	sender.createDisk(t, "data", 1<<20)
	sends(replicate...)
	sends("replicate", "now", "data")

	d.play("kill", 3)
	d.await(3, "is down", func(n api.Node) bool { return n.State == api.NodeDown })
	d.well("node", "drain", "n3", "--wait")
	d.well("node", "remove", "n3")
	for node := 1; node <= 2; node++ {
		d.told(node, "new certificate authority")
		if o := remote(node); o.status != 0 {
			t.Errorf("after the removal, n%d refuses the token: %s", node, o.stderr)
		}
	}
	sends("replicate", "now", "data")
	if o := run(t, runLimit, binary, "demo", "start", "--dir", d.dir, "3"); o.status == 0 || !strings.Contains(o.stderr, "no longer a member") {
		t.Errorf("the removed node starts: status %d\n%s", o.status, o.stderr)
	}

	d.refuses(2, 1, []string{"nothing was changed", "--yes"}, "cluster", "revoke")
	if o := remote(1); o.status != 0 {
		t.Errorf("a revocation without confirmation has ended the token: %s", o.stderr)
	}
	if o := d.at(2, "cluster", "revoke", "--yes"); o.status != 0 || !strings.Contains(o.stdout, "petal auth token create other --role operator") {
		t.Errorf("petal cluster revoke: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	for node := 1; node <= 2; node++ {
		if o := remote(node); o.status != 4 || !otherCluster.MatchString(o.stderr) {
			t.Errorf("after the revocation, n%d answers: status %d\n%s", node, o.status, o.stderr)
		}
	}
	create()
	sends(replicate...)
	sends("replicate", "now", "data")
	l.flows()
	l.finish()
}
