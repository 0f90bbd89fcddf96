package integration

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// countingRelay forwards TCP connections to an address, and counts the bytes that it carries there.
type countingRelay struct {
	address string
	sent    atomic.Int64
	broken  atomic.Bool // connections are closed instead
}

func startCountingRelay(t testing.TB, to string) *countingRelay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	r := &countingRelay{address: l.Addr().String()}
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			go r.forward(in, to)
		}
	}()
	return r
}

func (r *countingRelay) forward(in net.Conn, to string) {
	defer in.Close()
	out, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer out.Close()
	go io.Copy(in, out)
	for buf := make([]byte, 64<<10); err == nil; {
		var n int
		if n, err = in.Read(buf); r.broken.Load() {
			return
		}
		r.sent.Add(int64(n))
		out.Write(buf[:n])
	}
}

// The disks of these tests hold randomBytes of data that cannot be compressed. Hosts write to the first MiB.
const randomBytes = 8 << 20

func (d *demo) importRandom(name, scheme string) {
	d.t.Helper()
	file, data := filepath.Join(d.t.TempDir(), "random.img"), make([]byte, randomBytes)
	rand.Read(data)
	if err := os.WriteFile(file, data, 0o600); err != nil {
		d.t.Fatal(err)
	}
	d.well("disk", "import", "--open", "--format", "raw", file, name, "--scheme", scheme)
}

func (d *demo) dataURL() string { return "iscsi://" + d.portal(1) + "/iqn.2026-11.petal:data/0" }

// sumOf returns the checksum of a snapshot of the disk "data".
func (d *demo) sumOf(snapshot string) [32]byte {
	d.t.Helper()
	var all bytes.Buffer
	if err := d.client().Send(d.t.Context(), "data", api.Contents{Snapshot: snapshot}, &all); err != nil {
		d.t.Fatal(err)
	}
	return sha256.Sum256(contentsOf(d.t, all.Bytes()))
}

// replicateTo sets up the replication of the disk "data" through a relay.
func (d *demo) replicateTo(other *demo) *countingRelay {
	d.t.Helper()
	file, relay := filepath.Join(d.t.TempDir(), "token"), startCountingRelay(d.t, other.dashboard(1))
	if err := os.WriteFile(file, []byte(other.well("access", "create", "replication", "--role", "operator")), 0o600); err != nil {
		d.t.Fatal(err)
	}
	d.well("replicate", "set", "data", "--every", "0", "--to", relay.address, "--to-token-file", file)
	return relay
}

// awaitSent waits until the only replication has sent a snapshot.
func (d *demo) awaitSent(snapshot string) {
	d.t.Helper()
	eventually(d.t, healLimit, snapshot+" is replicated", func() bool {
		list, err := d.client().Replications(d.t.Context())
		return err == nil && len(list) == 1 && list[0].Snapshot == snapshot
	})
}

// replicate takes a snapshot of the disk "data", waits until the other cluster has the same contents, and
// returns the bytes that the relay has carried since the previous call.
func (d *demo) replicate(snapshot string, relay *countingRelay, other *demo) int64 {
	d.t.Helper()
	d.well("snapshot", "create", "data", "--name", snapshot)
	d.awaitSent(snapshot)
	if d.sumOf(snapshot) != other.sumOf(snapshot) {
		d.t.Errorf("snapshot %s differs between the clusters", snapshot)
	}
	sent := relay.sent.Swap(0)
	d.t.Logf("%s: %d bytes sent", snapshot, sent)
	return sent
}

// TestConversionKeepsReplication flattens a replicated clone and changes its scheme while a host writes to it,
// the second time while the other cluster is unreachable. Only the host's changes may be sent, also after a
// rollback to a snapshot from before these changes, and in the other direction after a takeover.
func TestConversionKeepsReplication(t *testing.T) {
	testenv.Long(t)
	conversionKeepsReplication(t, binary)
}

// TestUpgradeOfOneCluster is TestConversionKeepsReplication with a replica in a cluster of petal 0.2.
func TestUpgradeOfOneCluster(t *testing.T) {
	testenv.Long(t)
	conversionKeepsReplication(t, testenv.Need(t, testenv.Petal02))
}

func conversionKeepsReplication(t *testing.T, otherProgram string) {
	first, second := startDemo(t, t.TempDir(), "--nodes", "3"), startDemoOf(t, otherProgram, t.TempDir())
	first.importRandom("template", "mirror")
	first.well("snapshot", "create", "template", "--name", "gold")
	first.well("snapshot", "clone", "template@gold", "data", "--open")
	load := startLoad(t, first.dataURL(), "--size", "1MiB", scaledLoad())
	relay := first.replicateTo(second)
	if sent := first.replicate("full", relay, second); sent < randomBytes*3/4 {
		t.Fatalf("the first transfer has only %d bytes, so the count proves nothing", sent)
	}
	incremental := func(when string, sent int64) {
		t.Helper()
		if sent > randomBytes/3 {
			t.Errorf("%s, %d bytes are sent", when, sent)
		}
	}
	want := first.sumOf("full")

	first.well("disk", "flatten", "data")
	incremental("after a flatten", first.replicate("flat", relay, second))

	relay.broken.Store(true)
	for _, scheme := range []string{"parity:2+1", "mirror3"} {
		first.well("snapshot", "create", "data", "--name", "before-"+scheme)
		first.well("disk", "set", "data", "--scheme", scheme)
	}
	relay.broken.Store(false)
	incremental("after two changes of scheme", first.replicate("mirrored", relay, second))
	load.flows()
	load.finish()

	var changes bytes.Buffer
	if err := first.client().Send(t.Context(), "data", api.Contents{Snapshot: "mirrored", Since: "full"}, &changes); err != nil {
		t.Fatal(err)
	}
	incremental("by snapshot send --since", int64(changes.Len()))
	first.well("snapshot", "rollback", "data@full", "--yes", "--force")
	first.awaitSent("full")
	if sent := relay.sent.Load(); sent > 128<<10 {
		t.Errorf("%d bytes are sent to roll the replica back", sent)
	}
	incremental("after a rollback", first.replicate("back", relay, second))
	if first.sumOf("back") != want {
		t.Error("the rollback has not restored the contents")
	}
	first.want(1, "mirror3", "disk", "show", "data")

	second.well("replicate", "takeover", "data", "--to", initiator.DefaultName)
	awaitLogin(t, second.dataURL())
	if err := second.open(second.dataURL(), initiator.Options{}).Write(t.Context(), 0, blockOf("new")); err != nil {
		t.Fatal(err)
	}
	first.well("replicate", "yield", "data", "--force")
	incremental("after a takeover", second.replicate("taken", second.replicateTo(first), first))
}

// stripeBecomesMirror gives the striped disk "data" the snapshot "old" and then the scheme mirror, under load.
func (d *demo) stripeBecomesMirror() (load *background, sum [32]byte) {
	d.t.Helper()
	d.importRandom("data", "stripe")
	load = startLoad(d.t, d.dataURL(), "--size", "1MiB", scaledLoad())
	d.well("snapshot", "create", "data", "--name", "old")
	sum = d.sumOf("old")
	d.well("disk", "set", "data", "--scheme", "mirror")
	return load, sum
}

func (d *demo) awaitSnapshot(scheme, health string) {
	d.t.Helper()
	eventually(d.t, healLimit, "the snapshot is a "+scheme+" and "+health, func() bool {
		x, err := d.client().Snapshot(d.t.Context(), "data", "old")
		return err == nil && x.Scheme == scheme && x.Health == health
	})
}

// loseThirdNode checks that the snapshot "old" survives the loss of n3, and does not keep it from being removed.
func (d *demo) loseThirdNode(load *background, sum [32]byte) {
	d.t.Helper()
	d.play("kill", 3)
	d.awaitSnapshot("mirror", api.DiskDegraded)
	load.flows()
	d.well("node", "drain", "n3", "--wait")
	d.well("node", "remove", "n3")
	d.awaitSnapshot("mirror", api.DiskHealthy)
	if d.sumOf("old") != sum {
		d.t.Error("the snapshot has other contents")
	}
	load.finish()
}

// TestSnapshotFollowsScheme checks that a snapshot of a striped disk survives the loss of a node once the disk
// is a mirror.
func TestSnapshotFollowsScheme(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3")
	d.loseThirdNode(d.stripeBecomesMirror())
}

// TestUpgradeWithEarlierSnapshot checks a snapshot that petal 0.2 has left striped. While a node is down, the
// status, the drain and the removal must name it. Afterwards it can be converted.
func TestUpgradeWithEarlierSnapshot(t *testing.T) {
	testenv.Long(t)
	d := startDemoOf(t, testenv.Need(t, testenv.Petal02), t.TempDir(), "--nodes", "3")
	load, sum := d.stripeBecomesMirror()
	for node := 1; node <= 3; node++ {
		stopped(d, node)
		d.play("start", node)
		eventually(t, healLimit, "the cluster is well", func() bool { return d.at(node, "cluster", "status").status == 0 })
	}
	d.play("kill", 3)
	d.awaitSnapshot("stripe", api.DiskUnavailable)
	for _, args := range [][]string{{"node", "drain", "n3"}, {"node", "remove", "n3"}, {"cluster", "status"}} {
		if o := d.petal(args...); !strings.Contains(o.stdout+o.stderr, "`petal snapshot delete data@old`") {
			t.Errorf("petal %v does not name the snapshot:\n%s%s", args, o.stdout, o.stderr)
		}
	}
	for _, code := range []string{"snapshot-unavailable", "drain-blocked"} {
		st, err := d.client().Status(t.Context())
		if err != nil || !slices.ContainsFunc(st.Conditions, func(c api.Condition) bool { return c.Code == code }) {
			t.Errorf("no condition %s: %v, %v", code, st.Conditions, err)
		}
	}
	d.well("node", "drain", "n3", "--off")
	d.play("start", 3)
	d.awaitSnapshot("stripe", api.DiskHealthy)
	d.well("disk", "set", "data", "--scheme", "mirror")
	d.loseThirdNode(load, sum)
}
