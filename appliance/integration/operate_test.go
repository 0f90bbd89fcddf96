package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// These tests run an administrator's commands against a cluster of real processes.

// at runs a petal command against a node.
func (d *demo) at(node int, args ...string) outcome {
	d.t.Helper()
	return run(d.t, runLimit, binary, append(args, "--admin", filepath.Join(d.dir, fmt.Sprintf("n%d", node), "admin.sock"))...)
}

// refuses runs a command that must fail with a message that contains the given words.
func (d *demo) refuses(node, status int, words []string, args ...string) {
	d.t.Helper()
	o := d.at(node, args...)
	if o.status != status {
		d.t.Errorf("petal %v: status %d, want %d\n%s%s", args, o.status, status, o.stdout, o.stderr)
	}
	for _, w := range append(words, "hint: ") {
		if !strings.Contains(o.stderr, w) {
			d.t.Errorf("petal %v does not say %q:\n%s", args, w, o.stderr)
		}
	}
}

// linksOf returns the numbers of the links that two neighbouring nodes share. A failure affects them all
// equally.
func (d *demo) linksOf(a, b int) (one api.Link, ids []string) {
	d.t.Helper()
	list, err := d.clientOf(1).Links(context.Background())
	if err != nil {
		d.t.Fatal(err)
	}
	for _, l := range list {
		if slices.Equal(l.Nodes, []string{fmt.Sprintf("n%d", a), fmt.Sprintf("n%d", b)}) {
			one, ids = l, append(ids, l.ID)
		}
	}
	if len(ids) == 0 {
		d.t.Fatalf("no link of n%d and n%d: %+v", a, b, list)
	}
	return one, ids
}

// linkOf returns one of the links that linksOf returns.
func (d *demo) linkOf(a, b int) api.Link {
	d.t.Helper()
	l, _ := d.linksOf(a, b)
	return l
}

// told waits for an event that contains all the words.
func (d *demo) told(node int, words ...string) {
	d.t.Helper()
	eventually(d.t, healLimit, fmt.Sprintf("an event with %q", words), func() bool {
		o := d.at(node, "events")
		return slices.ContainsFunc(strings.Split(o.stdout, "\n"), func(line string) bool {
			return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) })
		})
	})
}

// TestForce checks the last resort. n4 fails; n3 accepts writes alone and then fails too; n4 returns. Data
// that only n3 has must be unavailable, and the status must explain how to restore service and what would be
// lost. After forcing, the old copy is served, and n3 copies all of it again when it returns.
func TestForce(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB")
	_, ids := d.linksOf(3, 4)
	force := func(node string, more ...string) []string {
		return append(append([]string{"link", "force", "--node", node}, more...), ids...)
	}
	write := func(node int, text string) {
		t.Helper()
		disk := d.disk(node)
		for mib := range uint64(16) {
			retryTimeouts(t, func() error { return disk.Write(context.Background(), mib*stride, blockOf(text)) })
		}
	}
	write(1, "seen by both")
	d.refuses(1, 5, []string{"all its copies are complete", "nothing needs to be forced"}, force("n3", "--accept-loss")...)
	d.play("kill", 4)
	eventually(t, healLimit, "n4 is missed", func() bool { return slices.Equal(d.linkOf(3, 4).InSync, []string{"n3"}) })
	write(1, "seen by n3 alone")
	degraded := d.linkOf(3, 4)
	if degraded.State != "degraded" || degraded.Since == nil || degraded.Head != "n3" {
		t.Errorf("n4 is dead: %+v", degraded)
	}
	d.refuses(1, 5, []string{"n3 has a complete copy"}, force("n4", "--accept-loss")...)
	d.play("kill", 3)
	d.play("start", 4)
	eventually(t, healLimit, "nobody serves the link", func() bool { return d.linkOf(3, 4).State == "unavailable" && d.health(1).Served == 75 })
	if o := d.at(1, "link", "list"); !strings.Contains(o.stdout, "unavailable for ") {
		t.Errorf("link list:\n%s", o.stdout)
	}
	advice := fmt.Sprintf("since %s, and any blocks that it had not copied by then: `petal cluster link force %s --copy-on n4 --accept-loss` (can lose data)",
		degraded.Since.Local().Format(time.DateTime), strings.Join(ids, " "))
	if o := d.at(1, "cluster", "status"); o.status != 1 || !strings.Contains(o.stdout, advice) ||
		!strings.Contains(o.stdout, "[disk-unavailable] 25% of disk") {
		t.Errorf("cluster status does not say %q:\n%s", advice, o.stdout)
	}
	d.refuses(1, 2, []string{"has missed are lost"}, force("n4")...)
	d.refuses(1, 5, []string{"has no copy of"}, force("n1", "--accept-loss")...)
	eventually(t, healLimit, "n3 is surely dead", func() bool {
		return d.at(1, force("n4", "--accept-loss")...).status == 0
	})
	d.told(1, "loss", "the incomplete copy on node n4", fmt.Sprintf("uid %d on n1", os.Getuid()),
		"only n3 had are lost", degraded.Since.UTC().Format("2006-01-02 15:04:05"))
	eventually(t, healLimit, "all is served", func() bool { return d.health(1).Served == 100 })
	if got := d.read(1); got["seen by both"] != 4 || got["seen by n3 alone"] != 12 {
		t.Errorf("with the old copy of a quarter: %v", got)
	}
	if o := d.at(1, "cluster", "status"); o.status != 1 || !strings.Contains(o.stdout, "DATA LOST") {
		t.Errorf("cluster status after the loss:\n%s", o.stdout)
	}
	if o := d.at(1, "disk", "set", "demo", "--clear-loss"); o.status != 0 {
		t.Errorf("status %d\n%s", o.status, o.stderr)
	}
	write(1, "after the loss")
	d.play("start", 3)
	d.awaitHealthy()
	for node := range 4 { // read through every node
		if got := d.read(node + 1); got["after the loss"] != 16 {
			t.Errorf("through n%d: %v", node+1, got)
		}
	}
	d.told(1, "n3 is copying the writes")
}

// TestWithoutQuorum checks that a node without a majority rejects every change within 2 s, and answers
// queries with a warning.
func TestWithoutQuorum(t *testing.T) {
	testenv.Long(t)
	testenv.Timed(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	if o := d.at(1, "target", "create", "iqn.2026-11.petal:other"); o.status != 0 {
		t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	d.play("cut", 1)
	eventually(t, healLimit, "the node misses the others", func() bool { return !d.status().Cluster.Quorum })
	for _, args := range [][]string{
		{"disk", "create", "late", "--open", "--size", "1GiB"}, {"disk", "resize", "demo", "128MiB"},
		{"disk", "delete", "demo"}, {"disk", "set", "demo", "--read-only", "yes"},
		{"target", "create", "iqn.2026-11.petal:late"}, {"target", "delete", "iqn.2026-11.petal:other"},
		{"target", "acl", "iqn.2026-11.petal:other", "--add", "iqn.2026-11.petal:me"},
		{"target", "map", "iqn.2026-11.petal:other", "demo"}, {"cluster", "token"}, {"node", "remove", "n4"},
	} {
		began := time.Now()
		d.refuses(1, 7, []string{"no quorum"}, args...)
		if took := time.Since(began); took > within(2500*time.Millisecond) {
			t.Errorf("petal %v: an answer after %v", args, took)
		}
	}
	for _, args := range [][]string{{"node", "list"}, {"link", "list"}, {"disk", "list"},
		{"disk", "show", "demo"}, {"events"}, {"target", "list"}, {"session", "list"}} {
		if o := d.at(1, args...); o.status != 0 || !strings.Contains(o.stderr, "no quorum, so its view of the cluster may be out of date") || o.stdout == "" {
			t.Errorf("petal %v: status %d\n%s%s", args, o.status, o.stdout, o.stderr)
		}
		if o := d.at(1, append(args, "--json")...); o.status != 0 || !json.Valid([]byte(o.stdout)) {
			t.Errorf("petal %v --json: status %d\n%s", args, o.status, o.stdout)
		}
	}
	if o := d.at(1, "node", "list"); strings.Count(o.stdout, "not heard from") != 3 || d.status().Cluster.Up != 1 {
		t.Errorf("it does not hear from the others, and says:\n%s", o.stdout)
	}
	if o := d.at(1, "status"); o.status != 1 || !strings.Contains(o.stdout, "[no-quorum]") || !strings.Contains(o.stdout, "state    suspended") {
		t.Errorf("status: status %d\n%s", o.status, o.stdout)
	}
	eventually(t, healLimit, "a node with quorum knows that it is down", func() bool {
		o := d.at(2, "node", "list")
		return o.status == 0 && o.stderr == "" && strings.Contains(o.stdout, "down for")
	})
	d.play("heal", 1)
	d.awaitHealthy()
	o := d.at(1, "disk", "list")
	if p := d.at(1, "target", "list"); strings.Contains(o.stdout+p.stdout, "late") || !strings.Contains(p.stdout, "petal:other") {
		t.Errorf("something refused was done:\n%s%s", o.stdout, p.stdout)
	}
}

// TestRemove checks which nodes may be removed, that a refusal explains what would be lost and what to do,
// what remains of a removed node, and that invalid tokens are rejected.
func TestRemove(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB", "--set", `time.replace="10s"`)
	d.refuses(1, 5, []string{"n4", "copies of disks demo", "`petal node drain n4 --wait` moves its data"}, "node", "remove", "n4")
	token, err := d.client().CreateToken(context.Background(), api.NewToken{Seconds: 1})
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, healLimit, "the token expires", func() bool { return time.Now().After(token.Expires) })
	d.refusesJoin(token.Token, "expired")
	d.refusesJoin("petal-join-nonsense", "token")
	learner, voter := d.votes()
	dead := int(voter[1] - '0')
	d.play("kill", dead)
	neighbour := fmt.Sprintf("n%d", dead%4+1)
	eventually(t, healLimit, neighbour+" has the only copy", func() bool {
		return strings.Contains(d.at(1, "node", "remove", neighbour).stderr, "last copy of ")
	})
	d.refuses(1, 5, []string{"last copy of ", "parts of disks demo would be lost"}, "node", "remove", neighbour)
	// After [time] replace, the dead node's vote passes to the learner, so that another node may fail.
	d.told(1, "voter", "node "+learner+" became a voter")
	eventually(t, healLimit, voter+" votes no more", func() bool {
		return slices.ContainsFunc(d.nodes(1), func(n api.Node) bool { return n.Name == voter && n.Vote != "voter" })
	})
	if o := d.at(1, "disk", "delete", "demo", "--force", "--permanently"); o.status != 0 {
		t.Fatalf("disk delete: status %d\n%s", o.status, o.stderr)
	}
	if o := d.at(1, "node", "remove", voter); o.status != 0 {
		t.Fatalf("node remove: status %d\n%s", o.status, o.stderr)
	}
	eventually(t, healLimit, voter+" is forgotten", func() bool { return len(d.nodes(1)) == 3 })
	d.told(1, "node "+voter+" is no longer a member")
	o := run(t, runLimit, binary, "demo", "start", "--dir", d.dir, strconv.Itoa(dead))
	if o.status == 0 || !strings.Contains(o.stderr, "no longer a member of the cluster") || !strings.Contains(o.stderr, "hint: ") {
		t.Errorf("a node that was taken out: status %d\n%s\n%s", o.status, o.stderr, ends(d.logOf(dead)))
	}
}

// votes waits until three of the four nodes vote. It returns the non-voter, and a voter that is neither the
// first node nor the leader.
func (d *demo) votes() (learner, voter string) {
	d.t.Helper()
	eventually(d.t, healLimit, "three of four vote", func() bool {
		learner, voter = "", ""
		for _, n := range d.nodes(1) {
			switch {
			case n.Vote == "learner":
				learner = n.Name
			case n.Vote == "voter" && !n.Leader && !n.Self:
				voter = n.Name
			}
		}
		return learner != "" && voter != ""
	})
	return learner, voter
}

func (d *demo) nodes(node int) []api.Node {
	d.t.Helper()
	list, err := d.clientOf(node).Nodes(context.Background())
	if err != nil {
		d.t.Fatal(err)
	}
	return list
}

func (d *demo) refusesJoin(token string, word string) {
	d.t.Helper()
	dir := filepath.Join(d.t.TempDir(), "n")
	o := run(d.t, runLimit, binary, "node", "join", "--dir", dir, "--name", "n9", "--listen", fmt.Sprintf("127.0.1.9:%d", d.port), "--token", token)
	if o.status == 0 || !strings.Contains(o.stderr, word) || !strings.Contains(o.stderr, "hint: ") {
		d.t.Errorf("join with a token that should be refused (%s): status %d\n%s", word, o.status, o.stderr)
	}
}

// TestOldState checks R14 of docs/internals/protocol.md: a restore from a backup is detected. A cluster state
// that is older than the bricks is rejected. A brick that is older than the state is reported, treated as
// empty, and refilled from its neighbours.
func TestOldState(t *testing.T) {
	testenv.Long(t)
	dir := t.TempDir()
	d := startCluster(t, dir, "--size", "64MiB")
	state := filepath.Join(t.TempDir(), "state")
	load := func(args ...string) {
		t.Helper()
		if o := d.petal(append([]string{"bench", d.url, "--state", state, "--quiet"}, args...)...); o.status != 0 {
			t.Fatalf("bench %v: status %d\n%s%s", args, o.status, o.stdout, o.stderr)
		}
	}
	copyTree := func(from, to string) {
		t.Helper()
		os.RemoveAll(to)
		must(t, runLimit, "cp", "-a", "--sparse=always", from, to)
	}
	path := func(node int, what string) string { return filepath.Join(dir, fmt.Sprintf("n%d", node), what) }
	load("--new", "--time", "300ms")
	d.play("kill", 3)
	copyTree(path(3, "brick"), path(3, "brick.old"))
	d.play("start", 3)
	d.awaitHealthy()
	load("--time", "300ms")
	d.play("kill", 3)
	copyTree(path(3, "brick.old"), path(3, "brick"))
	d.play("start", 3)
	d.told(1, "n3", "replaced or restored from an older backup")
	d.awaitHealthy()
	load("--check")
	if o := d.petal("bench", d.urlAt(3), "--state", state, "--check", "--quiet"); o.status != 0 {
		t.Errorf("through the node whose brick was old: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	// Replacing its drive with an empty one needs explicit confirmation.
	d.play("kill", 3)
	if err := os.RemoveAll(path(3, "brick")); err != nil {
		t.Fatal(err)
	}
	d.play("start", 3)
	d.told(1, "n3", "no longer contains the brick")
	d.play("kill", 3)
	serve := command(t, binary, "serve", "--config", path(3, "petal.toml"), "--accept-loss")
	if err := serve.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { serve.Wait(); close(ended) }()
	eventually(t, healLimit, "n3 serves with an empty brick", func() bool {
		st, err := d.clientOf(3).Status(context.Background())
		return err == nil && st.Cluster.Lease
	})
	d.awaitHealthy()
	if o := d.petal("bench", d.urlAt(3), "--state", state, "--check", "--quiet"); o.status != 0 {
		t.Errorf("through the node whose brick was empty: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	// The copied data must be enough to serve the disk while each neighbour in turn is down.
	for _, neighbour := range []int{2, 4} {
		d.play("kill", neighbour)
		eventually(t, healLimit, "the neighbour is missed", func() bool { return d.health(1).State == "degraded" })
		load("--check")
		d.play("start", neighbour)
		d.awaitHealthy()
	}
	serve.Process.Signal(syscall.SIGTERM)
	<-ended
	d.play("start", 3)
	d.awaitHealthy()
	d.stop()
	// Restore the cluster state of all nodes to before their last start.
	for node := 1; node <= 4; node++ {
		copyTree(path(node, "meta"), path(node, "meta.old"))
	}
	d = startCluster(t, dir)
	d.awaitHealthy()
	d.stop()
	for node := 1; node <= 4; node++ {
		copyTree(path(node, "meta"), path(node, "meta.new"))
		copyTree(path(node, "meta.old"), path(node, "meta"))
	}
	o := run(t, runLimit, binary, "demo", "--dir", dir, "--exec", "true")
	if o.status == 0 || !strings.Contains(o.stderr, "older") || !strings.Contains(o.stderr, "hint: ") {
		t.Errorf("an agreed state that is older than the bricks: status %d\n%s", o.status, o.stderr)
	}
	for node := 1; node <= 4; node++ {
		copyTree(path(node, "meta.new"), path(node, "meta"))
	}
	d = startCluster(t, dir)
	d.awaitHealthy()
	load("--check")
}

// TestStrangers starts a node with another cluster's certificate. That must be reported without disturbing the cluster.
func TestStrangers(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	other := startCluster(t, t.TempDir(), "--size", "64MiB")
	tls := func(d *demo, node int) string { return filepath.Join(d.dir, fmt.Sprintf("n%d", node), "tls") }
	other.stop()
	d.play("kill", 3)
	must(t, runLimit, "cp", "-a", tls(d, 3), tls(d, 3)+".own")
	must(t, runLimit, "sh", "-c", `rm -r "$2" && cp -a "$1" "$2"`, "sh", tls(other, 3), tls(d, 3))
	if o := run(t, runLimit, binary, "demo", "start", "--dir", d.dir, "3"); o.status == 0 ||
		!strings.Contains(o.stderr, "certificate") || !strings.Contains(o.stderr, "hint: ") {
		t.Errorf("a node with another cluster's certificate: status %d\n%s\n%s", o.status, o.stderr, ends(d.logOf(3)))
	}
	must(t, runLimit, "sh", "-c", `rm -r "$1" && mv "$1.own" "$1"`, "sh", tls(d, 3))
	d.play("start", 3)
	d.awaitHealthy()
}

// TestCertificates uses certificates that last a few seconds. The cluster must survive their expiry, and so
// must a node that was off when its certificate expired.
func TestCertificates(t *testing.T) {
	testenv.Long(t)
	const life = 15 * time.Second
	d := startCluster(t, t.TempDir(), "--size", "64MiB", "--set", `cluster.certificate_life="15s"`)
	d.play("kill", 2)
	off := time.Now()
	eventually(t, healLimit, "n3's certificate is renewed", func() bool { return strings.Contains(d.logOf(3), "certificate renewed") })
	eventually(t, healLimit, "n2's certificate is over", func() bool { return time.Since(off) > life })
	d.play("kill", 4) // forces new connections with the current certificates
	d.play("start", 2, 4)
	d.awaitHealthy()
	for _, node := range []int{2, 4} {
		eventually(t, healLimit, fmt.Sprintf("n%d renews its certificate", node), func() bool { return strings.Contains(d.logOf(node), "certificate renewed") })
	}
	d.wantWhole(2)
}

// TestTooFewServers checks a scheme that needs more nodes than the cluster has.
func TestTooFewServers(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--size", "64MiB")
	d.refuses(1, 5, []string{`scheme mirror`, "2 nodes", "the cluster has 1", "join"}, "disk", "create", "x", "--size", "1GiB", "--scheme", "mirror")
	d.refuses(1, 2, []string{`"raid5"`, "stripe, mirror"}, "disk", "create", "x", "--size", "1GiB", "--scheme", "raid5")
	d.refuses(1, 5, []string{"last node", "all its disks"}, "node", "remove", "n1")
}

// TestThreeCopies gives a disk a third copy under load, although the node that makes the copy fails. The
// whole disk must then be served with any two nodes down, and report what a third failure would do. The nodes
// return and catch up, and finally the disk goes back to two copies.
func TestThreeCopies(t *testing.T) {
	testenv.Long(t)
	testenv.Timed(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB", "--unsupervised")
	state := filepath.Join(t.TempDir(), "state")
	if o := d.at(1, "disk", "create", "three", "--open", "--size", "64MiB", "--scheme", "mirror"); o.status != 0 {
		t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	// At this rate the data lasts until the copy has recorded some progress, however little the load writes.
	d.well("bench", d.urlOf("three", 1), "--fill", "--size", "24MiB", "--read", "100", "--time", "100ms", "--quiet")
	d.well("node", "throttle", "1MiB")
	limit := killStall
	if d.leader() == 1 {
		limit = leaderStall
	}
	d.becomes("three", "mirror3", limit, func() {
		eventually(t, healLimit, "some is copied", func() bool {
			disks, err := d.clientOf(3).Disks(context.Background())
			return err == nil && slices.ContainsFunc(disks, func(x api.Disk) bool { return x.Copy != nil && x.Copy.Percent > 0 })
		})
		d.play("kill", 1)
		eventually(t, healLimit, "another node has copied the rest, and the switch waits for n1", func() bool {
			disks, err := d.clientOf(3).Disks(context.Background())
			return err == nil && slices.ContainsFunc(disks, func(x api.Disk) bool { return x.Copy != nil && strings.Contains(x.Copy.Waits, "lacks copies") })
		})
		d.play("start", 1)
	})
	bench := func(node int, args ...string) {
		t.Helper()
		url := "iscsi://" + d.portal(node) + "/iqn.2026-11.petal:three/0"
		if o := d.petal(append([]string{"bench", url, "--state", state, "--quiet"}, args...)...); o.status != 0 {
			t.Fatalf("bench %v: status %d\n%s%s", args, o.status, o.stdout, o.stderr)
		}
	}
	health := func() api.Health {
		disk, err := d.client().Disk(context.Background(), "three")
		if err != nil {
			t.Fatal(err)
		}
		return disk.Health
	}
	bench(2, "--time", "500ms")
	// otherwise the two dead nodes may have the only copies
	eventually(t, healLimit, "n1 has what it missed", func() bool { return health().State == "healthy" })
	learner, voter := d.votes()
	a, b := int(learner[1]-'0'), int(voter[1]-'0')
	d.play("kill", a)
	eventually(t, healLimit, "the first is missed", func() bool { return health().State == "degraded" })
	bench(1, "--time", "500ms")
	d.play("kill", b)
	eventually(t, healLimit, "both are missed, and all is served", func() bool {
		h := health()
		down := slices.DeleteFunc(h.Conditions, func(c api.Condition) bool { return c.Code != "node-down" })
		return len(down) == 2 && h.State == "degraded" && h.Served == 100 && len(h.Risks) > 0
	})
	bench(1, "--time", "500ms")
	d.play("start", a, b)
	eventually(t, healLimit, "all copies are whole", func() bool { return health().State == "healthy" })
	for node := 1; node <= 4; node++ {
		bench(node, "--check")
	}
	d.becomes("three", "mirror", killStall, func() {})
	eventually(t, healLimit, "nothing is left of the way", func() bool {
		disks, err := d.client().Disks(context.Background())
		all, bad := d.client().Snapshots(context.Background(), "")
		return err == nil && bad == nil && len(disks) == 2 && len(all) == 0
	})
}

// becomes changes the scheme of a disk under load through nodes 3 and 4, during a fault. Hosts must keep
// seeing the same disk, and no command may take longer than limit.
func (d *demo) becomes(disk, scheme string, limit time.Duration, during func()) {
	d.t.Helper()
	ctx, client := context.Background(), d.clientOf(3)
	was, err := client.Disk(ctx, disk)
	if err != nil {
		d.t.Fatal(err)
	}
	l := startLoad(d.t, d.urlOf(disk, 3), "--portals", d.portal(4), "--sessions", "2", "--size", "64MiB", scaledLoad())
	if o := d.at(3, "disk", "set", disk, "--scheme", scheme, "--no-wait"); o.status != 0 {
		d.t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	during()
	var now api.Disk
	eventually(d.t, healLimit, disk+" is a "+scheme, func() bool {
		now, err = client.Disk(ctx, disk)
		return err == nil && now.Scheme == scheme && now.CopiedTo == ""
	})
	l.await(2)
	r := l.finish()
	d.t.Logf("to %s: longest stall %v, limit %v", scheme, stall(r), within(limit))
	if stall(r) > within(limit) || now.ID != was.ID || !slices.Equal(now.Exports, was.Exports) {
		d.t.Errorf("longest stall %v; the disk was %+v, and is %+v", stall(r), was, now)
	}
}
