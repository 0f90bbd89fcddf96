package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/cluster/grant"
	"petal/tools/testenv"
)

// newToken creates an access token with the given arguments, and returns a client that uses it. The token also
// becomes the one with which other sites replicate to s.
func (s site) newToken(args string) *api.Client {
	s.t.Helper()
	token := s.do("access create " + args).stdout
	c, err := api.NewRemoteClient(s.address, token)
	if err == nil {
		err = os.WriteFile(s.token, []byte(token), 0o600)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

// withToken runs a command over the network with the latest token of newToken.
func (s site) withToken(command string) outcome {
	s.t.Helper()
	return run(s.t, runLimit, binary, append(strings.Fields(command), "--node", s.address, "--token-file", s.token)...)
}

// TestPrefixToken checks that an admin token with a prefix can use its own disks, and can neither change nor see others.
func TestPrefixToken(t *testing.T) {
	testenv.Long(t)
	s := startSite(t)
	const iqn = "iqn.2026-11.petal:"
	for _, command := range []string{"disk create secret --open --size 1MiB", "snapshot create secret --name gold",
		"snapshot clone secret@gold pve.clone --open", "disk create pve.moved --open --size 1MiB",
		"disk rename pve.moved secret2", // its target keeps the prefix
		"disk create pve.guest --open --size 1MiB --target " + iqn + "secret", "target group add secret-hosts iqn.2026-11.host:a",
		"snapshot schedule set pve.both secret,pve.clone --every 1d --keep-daily 1"} {
		s.do(command)
	}
	c := s.newToken("pve --role admin --prefix pve. --quota 4MiB")
	for _, command := range []string{"status", "disk create pve.a --open --size 1MiB", "snapshot create pve.a --name one", "snapshot clone pve.a@one pve.b",
		"target group add pve.hosts iqn.2026-11.host:a", "target share pve.a --to pve.hosts", "snapshot schedule set pve.daily pve.a --every 1d --keep-daily 1",
		"snapshot rollback pve.a@one", "disk rename pve.b pve.c", "snapshot create pve.clone --name mine", "disk list", "disk show pve.guest",
		"disk show pve.clone", "snapshot list", "target list", "target group list", "snapshot schedule list", "session list", "replicate list", "node list"} {
		for _, format := range []string{"", " --json"} {
			if format != "" && !strings.Contains(command, "list") && !strings.Contains(command, "show") && command != "status" {
				continue
			}
			if o := s.withToken(command + format); o.status != 0 || strings.Contains(o.stdout+o.stderr, "secret") || strings.Contains(o.stdout, s.dir) {
				t.Errorf("petal %s%s: status %d\n%s%s", command, format, o.status, o.stdout, o.stderr)
			}
		}
	}
	for _, command := range []string{"disk show secret", "disk show missing", "disk delete secret --snapshots", "disk create other --size 1MiB",
		"disk rename pve.a other", "snapshot clone secret@gold pve.x", "disk copy secret pve.x", "snapshot create pve.a secret",
		"disk create pve.x --size 1MiB --target " + iqn + "secret", "disk create pve.x --size 1MiB --to secret-hosts",
		"disk rename pve.a pve.a.part-0123456789abcdef", "target map " + iqn + "pve.a secret", "target delete " + iqn + "pve.moved",
		"target share pve.guest --to pve.hosts", "snapshot schedule delete pve.both", "snapshot schedule set pve.x secret --every 1d --keep-daily 1",
		"target group add secret-hosts iqn.2026-11.host:b", "replicate yield secret", "disk set pve.a --sender x",
		"access create wide --role admin", "access set pve --quota none", "access list", "events", "job list", "cluster token"} {
		if o := s.withToken(command + " --json"); !strings.Contains(o.stderr, `"forbidden"`) {
			t.Errorf("petal %s: status %d\n%s%s", command, o.status, o.stdout, o.stderr)
		}
	}
	if _, err := c.Fetch(t.Context(), "/metrics", 0); !api.IsKind(err, api.Forbidden) {
		t.Errorf("metrics: %v", err)
	}
	if o := s.withToken("disk resize pve.a 2MiB"); !strings.Contains(o.stderr, "its quota is 4 MiB") {
		t.Errorf("a disk grows beyond the quota: %s", o.stderr)
	}
	s.do("access set pve --quota 5MiB")
	if o := s.withToken("disk resize pve.a 2MiB"); o.status != 0 {
		t.Error(o.stderr)
	}

	s.do("replicate set pve.a,secret --every 0 --to " + fmt.Sprint("127.0.0.1:", freePort(t)) + " --to-token-file " + s.token)
	if o := s.withToken("replicate list --json"); strings.TrimSpace(o.stdout) != "[]" {
		t.Errorf("the token sees a replication with a foreign disk: %s%s", o.stdout, o.stderr)
	}
	if _, err := c.ReplicateNow(t.Context(), "pve.a"); !api.IsKind(err, api.Forbidden) {
		t.Errorf("the token takes a snapshot of a foreign disk: %v", err)
	}
}

// streamOf returns a stream that writes data at the offset 0.
func streamOf(t testing.TB, h stream.Header, data []byte) io.Reader {
	var b bytes.Buffer
	h.BlockSize = 512
	w, err := stream.NewWriter(&b, h)
	for at := 0; at < len(data) && err == nil; at += 1 << 20 {
		err = w.Add(stream.Pack(slices.Collect(stream.Split(uint64(at), data[at:min(len(data), at+1<<20)]))))
	}
	if err != nil || w.End() != nil {
		t.Fatal(err)
	}
	return &b
}

func (s site) exported(what string) []byte {
	s.t.Helper()
	file := filepath.Join(s.t.TempDir(), "image")
	s.do("disk export " + what + " " + file)
	data, err := os.ReadFile(file)
	if err != nil {
		s.t.Fatal(err)
	}
	return data
}

// TestReplicaToken moves a replication from an operator token to a token with the role replica. It then uses that token
// for everything that could harm the replica, and checks that the snapshots and the access rules are unchanged.
func TestReplicaToken(t *testing.T) {
	first, second, ctx := startSite(t), startSite(t), t.Context()
	good := bytes.Repeat([]byte("petal..."), 1<<17)
	if _, err := first.client().Receive(ctx, "data", api.Receive{Export: true, Initiators: []string{"iqn.2026-11.host:a"}},
		streamOf(t, stream.Header{ID: "image", Size: 1 << 20}, good)); err != nil {
		t.Fatal(err)
	}
	second.do("disk create local --size 1MiB")
	tooStrong := func() bool {
		found, err := first.client().Doctor(ctx)
		return err != nil || slices.ContainsFunc(found.Findings, func(c api.Condition) bool { return c.Code == "replication-token-too-strong" })
	}
	first.replicate("data", second)
	first.do("replicate now data")
	if !tooStrong() {
		t.Error("the doctor accepts an operator token")
	}
	other := second.newToken("other --role replica")
	c := second.newToken("far --role replica --quota 4MiB")
	second.do("disk set data --sender far")
	first.replicate("data", second)
	first.do("replicate now data")
	if tooStrong() {
		t.Error("the doctor objects to a replica token")
	}
	before, err := c.Snapshots(ctx, "data")
	if err != nil || len(before) != 2 {
		t.Fatal(before, err)
	}

	for _, command := range []string{"disk delete data --snapshots --force", "snapshot delete " + before[0].String(), "snapshot rollback " + before[0].String(),
		"replicate takeover data", "replicate yield local", "disk set data --sender other", "disk show local", "disk export data " + t.TempDir() + "/x",
		"snapshot create data", "access set far --keep-for 1s", "target list"} {
		if o := second.withToken(command + " --json"); !strings.Contains(o.stderr, `"forbidden"`) && !strings.Contains(o.stderr, "cannot delete replicas") {
			t.Errorf("petal %s: status %d\n%s%s", command, o.status, o.stdout, o.stderr)
		}
	}
	bad := func(id string, size uint64, created time.Time) io.Reader { // it reuses the name of the latest snapshot
		return streamOf(t, stream.Header{Snapshot: before[1].Name, ID: id, Size: size, Since: before[0].Name, SinceID: before[0].Contents, Created: created,
			Cut: fmt.Sprintf("%032x", id), Access: &grant.Rules{Initiators: []string{"iqn.2026-11.host:b"}}}, bytes.Repeat([]byte{1}, 4096))
	}
	flood := api.Receive{Replica: true, Keep: 1}
	for i, created := range []time.Time{time.Date(9999, 12, 31, 23, 0, 0, 0, time.FixedZone("", -12*3600)), time.Unix(1, 0), time.Now()} {
		if _, err := c.Receive(ctx, "data", flood, bad(fmt.Sprint(i), 4096, created)); err != nil {
			t.Fatal(err)
		}
	}
	receive := func(c *api.Client, name string, ask api.Receive, size uint64, want api.Kind) {
		t.Helper()
		if _, err := c.Receive(ctx, name, ask, bad("x", size, time.Now())); !api.IsKind(err, want) {
			t.Errorf("receive %s with %+v: %v, want %s", name, ask, err, want)
		}
	}
	receive(other, "data", flood, 4096, api.Forbidden)
	receive(c, "local", flood, 4096, api.Forbidden)
	receive(c, "new", api.Receive{}, 4096, api.Forbidden)
	receive(c, "data", api.Receive{Replica: true, Export: true}, 4096, api.Forbidden)
	receive(c, "data", flood, 5<<20, api.NoSpace)
	if disks, err := other.Disks(ctx); err != nil || len(disks) > 0 {
		t.Errorf("another token sees %+v: %v", disks, err)
	}

	var after []api.Snapshot
	if err := json.Unmarshal([]byte(second.do("snapshot list data --json").stdout), &after); err != nil || len(after) != 5 {
		t.Fatal(after, err)
	}
	for i, x := range after[:2] {
		if x.Contents != before[i].Contents || x.Expires == nil || time.Until(*x.Expires) < 6*24*time.Hour || !bytes.Equal(second.exported(x.String()), good) {
			t.Errorf("snapshot %+v was %+v, or its data has changed", x, before[i])
		}
	}
	st, err := second.client().Status(ctx)
	if err != nil || !slices.ContainsFunc(st.Conditions, func(c api.Condition) bool { return c.Code == "replica-rules-differ" }) {
		t.Errorf("%+v, %v", st.Conditions, err)
	}
	second.do("replicate takeover data")
	second.admits("data", "a")
	receive(c, "data", flood, 4096, api.Forbidden)
}

// TestReplicaRetention checks that the second cluster deletes released snapshots, and that a token can follow the access
// rules of its source.
func TestReplicaRetention(t *testing.T) {
	testenv.Long(t)
	first, second := startSite(t), startSite(t)
	first.do("disk create data --size 1MiB --to iqn.2026-11.host:a")
	c := second.newToken("far --role replica --keep-for 1s --follow-rules yes --quota 1MiB")
	first.do("replicate set data --keep 2 --every 0 --to " + second.address + " --to-token-file " + second.token)
	first.do("replicate now data")
	first.do("target acl iqn.2026-11.petal:data --add iqn.2026-11.host:b")
	want := []string{first.do("replicate now data").stdout, first.do("replicate now data").stdout}
	eventually(t, healLimit, "the oldest snapshot is deleted", func() bool {
		list, err := c.Snapshots(t.Context(), "data")
		return err == nil && slices.EqualFunc(list, want, func(x api.Snapshot, line string) bool { return strings.HasPrefix(line, x.String()+" ") })
	})
	second.do("replicate takeover data")
	second.admits("data", "ab")
}
