package integration

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// site is a lone node that another one can replicate to.
type site struct {
	*node
	t              *testing.T
	address, token string
}

func startSite(t *testing.T) site { return startSiteWith(t, "") }

// startSiteWith starts a site with the given tables of bricks.
func startSiteWith(t *testing.T, bricks string) site {
	s := site{node: startNode(t, bricks), t: t, address: fmt.Sprintf("127.0.0.1:%d", freePort(t)), token: filepath.Join(t.TempDir(), "token")}
	s.edit(t, "[admin]\n", "[admin]\nlisten = \""+s.address+"\"\n")
	if err := s.client().Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(s.token, []byte(s.do("access create replication --role operator").stdout), 0o600); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s site) do(command string) outcome {
	s.t.Helper()
	o := run(s.t, runLimit, binary, append(strings.Fields(command), "--admin", filepath.Join(s.dir, "admin.sock"))...)
	if o.status != 0 {
		s.t.Fatalf("petal %s: status %d\n%s%s", command, o.status, o.stdout, o.stderr)
	}
	return o
}

func (s site) replicate(disks string, to site) {
	s.t.Helper()
	s.do("replicate set " + disks + " --every 0 --to " + to.address + " --to-token-file " + to.token)
}

// admits checks which of the hosts a and b can log in to the target of a disk. Those that need the CHAP
// secret are followed by a plus sign.
func (s site) admits(disk, want string) {
	s.t.Helper()
	logsIn := func(options initiator.Options) bool {
		session, err := initiator.Dial(s.t.Context(), initiator.URL{Host: s.portals[0], Target: "iqn.2026-11.petal:" + disk}, options)
		if err == nil {
			session.Logout(s.t.Context())
		}
		return err == nil
	}
	got := ""
	for _, host := range []string{"a", "b"} {
		name := "iqn.2026-11.host:" + host
		if logsIn(initiator.Options{Name: name}) {
			got += host
		} else if logsIn(initiator.Options{Name: name, User: "u", Secret: siteSecret}) {
			got += host + "+"
		}
	}
	if got != want {
		s.t.Errorf("disk %s admits %q, want %q", disk, got, want)
	}
}

func (s site) hides(disk string) {
	s.t.Helper()
	if d, err := s.client().Disk(s.t.Context(), disk); err != nil || len(d.Exports) > 0 {
		s.t.Errorf("disk %s is exported as %v: %v", disk, d.Exports, err)
	}
}

const siteSecret = "0123456789abcdef"

// TestReplicaAccess checks that access rules follow a disk through takeover, yield and failback, and that no
// replica is open by default.
func TestReplicaAccess(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	first, second := startSite(t), startSite(t)
	first.do("target group add hosts iqn.2026-11.host:a iqn.2026-11.host:b")
	first.do("disk create data --size 1MiB --to hosts")
	first.do("disk create free --open --size 1MiB")
	if _, err := first.client().SetCHAP(t.Context(), "iqn.2026-11.petal:data", api.CHAPAccount{User: "u", Secret: siteSecret}); err != nil {
		t.Fatal(err)
	}
	first.replicate("data,free", second)
	first.do("replicate now data")
	first.do("target group remove hosts iqn.2026-11.host:b")
	name := strings.TrimSuffix(first.do("replicate now data").stdout, " is replicated\n")

	second.do("snapshot clone " + name + " look")
	second.admits("look", "a+")
	if o := second.do("replicate takeover data,free"); !strings.Contains(o.stderr, "disk free is not exported") {
		t.Errorf("takeover says %q", o.stderr)
	}
	second.admits("data", "a+")
	second.hides("free")
	second.do("replicate takeover free --open")
	second.admits("free", "ab")

	first.do("replicate yield data,free --force")
	second.replicate("data,free", first)
	second.do("replicate now data")
	first.do("replicate takeover data,free")
	first.hides("free")
	first.do("target group add hosts iqn.2026-11.host:b") // the rules name the group again, and not its members
	first.admits("data", "a+b+")
}

// TestTakeoverUsesHostAccount checks that a replica whose source had no CHAP gets the account of a host that this cluster knows.
func TestTakeoverUsesHostAccount(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	first, second := startSite(t), startSite(t)
	first.do("disk create data --size 1MiB --to iqn.2026-11.host:a")
	first.do("disk create free --open --size 1MiB")
	first.do("disk create given --open --size 1MiB")
	first.replicate("data,free,given", second)
	first.do("replicate now data")
	second.do("host add db1 --system linux --initiator iqn.2026-11.host:a")
	second.do("replicate takeover data")
	second.do("replicate takeover free --to db1")
	second.do("replicate takeover given --host db1")
	second.admits("data", "")
	second.admits("free", "")
	second.admits("given", "")
	if h, err := second.client().Hosts().Script(t.Context(), "db1"); err != nil || len(h.Secrets) != 3 {
		t.Errorf("the host's script has %d secrets, want 3: %v", len(h.Secrets), err)
	}
}

// TestReplicateReusedName checks that replication continues when a snapshot's name is reused, and that the
// replica keeps both snapshots.
func TestReplicateReusedName(t *testing.T) {
	testenv.Long(t)
	first, second := startSite(t), startSite(t)
	first.do("disk create data --open --size 1MiB")
	first.replicate("data", second)
	var sent []string
	send := func(name string) {
		t.Helper()
		made, err := first.client().CreateSnapshots(t.Context(), api.NewSnapshots{Disks: []string{"data"}, Name: name})
		if err != nil {
			t.Fatal(err)
		}
		sent = append(sent, made[0].Contents)
		eventually(t, healLimit, name+" is there", func() bool {
			list, err := first.client().Replications(t.Context())
			if err == nil && list[0].Error != "" {
				t.Fatal(list[0].Error)
			}
			return err == nil && list[0].Snapshot == name
		})
	}
	send("odd")
	send("even")
	first.do("snapshot delete data@odd")
	send("odd")
	there, err := second.client().Snapshots(t.Context(), "data")
	if err != nil || !slices.EqualFunc(there, sent, func(x api.Snapshot, contents string) bool { return x.Contents == contents }) {
		t.Fatalf("the replica has %+v, want %q: %v", there, sent, err)
	}
	if !strings.HasPrefix(there[0].Name, "odd-20") || there[2].Name != "odd" {
		t.Errorf("the replica has %v", there)
	}
}

// TestReplicationSetAgain checks that deleting a replication does not get a lower --keep past the delay, whether or not
// the other cluster answers.
func TestReplicationSetAgain(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	from, to, address := startNode(t, ""), startNode(t, ""), fmt.Sprintf("127.0.0.1:%d", freePort(t))
	to.edit(t, "", fmt.Sprintf("listen = %q\n", address))
	if err := to.client().Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	token := fileWith(t, to.wants(t, 0, "", "access", "create", "r", "--role", "operator"))
	set := func(keep, words string) {
		t.Helper()
		from.wants(t, 0, words, "replicate", "set", "data", "--every", "0", "--to", "https://"+address, "--to-token-file", token, "--keep", keep)
	}
	from.wants(t, 0, "", "disk", "create", "data", "--open", "--size", "1MiB")
	set("9", "")
	for range 3 {
		from.wants(t, 0, "", "replicate", "now", "data")
	}
	from.wants(t, 0, "", "replicate", "delete", "data")
	set("1", "all but the newest 1 of up to 3 snapshots")
	from.wants(t, 0, "", "replicate", "now", "data")
	if list, err := to.client().Snapshots(t.Context(), "data"); len(list) != 3 {
		t.Errorf("the replica has %d snapshots: %v", len(list), err)
	}
	to.wants(t, 0, "", "access", "create", "sender", "--role", "replica")
	to.wants(t, 0, "stay for 1h instead of 7d", "access", "set", "sender", "--keep-for", "1h")
	to.stop()
	from.wants(t, 0, "", "replicate", "delete", "data")
	set("1", "the shorter retention waits")
	to.start(t)
	from.wants(t, 0, "", "replicate", "now", "data", "--no-wait")
	eventually(t, healLimit, "a snapshot is replicated", func() bool {
		all, err := from.client().Replications(t.Context())
		return err == nil && all[0].Snapshot != ""
	})
	if list, err := to.client().Snapshots(t.Context(), "data"); len(list) != 3 {
		t.Errorf("after its return, the replica has %d snapshots: %v", len(list), err)
	}
}

// TestReplicationLimit checks that a limit slows a transfer, and stays until it is removed.
func TestReplicationLimit(t *testing.T) {
	testenv.Long(t)
	from, to, data := startSite(t), startSite(t), make([]byte, 1<<20)
	rand.Read(data)
	from.do("disk import " + fileWith(t, string(data)) + " data --format raw")
	set := "replicate set data --every 0 --to " + to.address + " --to-token-file " + to.token
	if o := from.petal(t, strings.Fields(set+" --limit 1KiB")...); o.status == 0 || !strings.Contains(o.stderr, "at least 64KiB") {
		t.Errorf("a tiny limit: status %d\n%s", o.status, o.stderr)
	}
	began := time.Now()
	from.do(set + " --limit 256KiB/s")
	from.do("replicate now data")
	if took := time.Since(began); took < 3900*time.Millisecond {
		t.Errorf("1 MiB was sent in %v", took)
	}
	from.do(set + " --keep 9")
	if o := from.do("replicate show data"); !strings.Contains(o.stdout, "256KiB/s") {
		t.Errorf("another change has removed the limit:\n%s", o.stdout)
	}
	if o := from.do(set + " --limit 0"); !strings.Contains(o.stderr, "no longer has a bandwidth limit") {
		t.Errorf("no warning:\n%s", o.stderr)
	}
}
