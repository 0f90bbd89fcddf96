package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/brick"
	"petal/journal/vfs"
	"petal/tools/testenv"
)

// rack is a cluster of real processes whose machines can lose their system drives and data drives separately.
type rack struct {
	t    *testing.T
	port int
}

// box is a machine of a rack.
type box struct {
	*rack
	name       string
	address    int // last byte of its addresses
	dir, brick string
	witness    bool
	process    *exec.Cmd
	log        *syncBuffer
}

// newRack starts a cluster of data nodes, which are called n1, n2 and so on.
func newRack(t *testing.T, nodes int) (s *rack, all []*box) {
	s = &rack{t, freePort(t)}
	for i := 1; i <= nodes; i++ {
		b := s.newBox(fmt.Sprint("n", i), i)
		if all = append(all, b); i == 1 {
			b.want(b.offline("cluster", "init"), "")
		} else {
			b.want(b.offline("node", "join", "--token", all[0].token()), "")
		}
		b.start()
	}
	return s, all
}

func (s *rack) newBox(name string, address int) *box {
	return &box{rack: s, name: name, address: address, dir: s.t.TempDir(), brick: s.t.TempDir()}
}

// reinstalled returns the same machine with an empty system drive.
func (b *box) reinstalled() *box {
	next := b.newBox(b.name, b.address)
	next.brick = b.brick
	return next
}

// indexOnBrick returns the highest index of the cluster state that the machine's brick has recorded.
func (b *box) indexOnBrick() uint64 {
	b.t.Helper()
	fsys, err := vfs.NewOS(b.brick)
	if err != nil {
		b.t.Fatal(err)
	}
	super, err := brick.Peek(fsys)
	if err != nil {
		b.t.Fatal(err)
	}
	stored, err := brick.ReadState(fsys, super.Brick)
	if err != nil {
		b.t.Fatal(err)
	}
	return stored.Reached
}

func (b *box) client() *api.Client { return api.NewClient(filepath.Join(b.dir, "admin.sock")) }

func (b *box) url(disk string) string {
	return fmt.Sprintf("iscsi://127.0.0.%d:%d/iqn.2026-11.petal:%s/0", b.address, b.port, disk)
}

// configured writes petal.toml, and returns args followed by the flag that names it.
func (b *box) configured(args ...string) []string {
	text := fmt.Sprintf("[node]\nname = %q\ndir = %q\n[admin]\nsocket = %q\n[cluster]\nlisten = \"127.0.1.%d:%d\"\nwitness = %t\n",
		b.name, b.dir, filepath.Join(b.dir, "admin.sock"), b.address, b.port, b.witness)
	if !b.witness {
		text += fmt.Sprintf("[cache]\nsize = \"64MiB\"\n[[portal]]\nlisten = \"127.0.0.%d:%d\"\n[[brick]]\npath = %q\njournal = \"256MiB\"\n",
			b.address, b.port, b.brick)
	}
	file := filepath.Join(b.dir, "petal.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		b.t.Fatal(err)
	}
	return append(args, "--config", file)
}

func (b *box) offline(args ...string) outcome {
	return run(b.t, runLimit, binary, b.configured(args...)...)
}

func (b *box) petal(args ...string) outcome {
	return run(b.t, runLimit, binary, append(args, "--admin", filepath.Join(b.dir, "admin.sock"))...)
}

// want checks that a command has succeeded or, if refusal is not empty, that it has failed with that text.
func (s *rack) want(o outcome, refusal string) string {
	s.t.Helper()
	if (o.status != 0) != (refusal != "") || !strings.Contains(o.stderr, refusal) {
		s.t.Fatalf("status %d, want the refusal %q\n%s%s", o.status, refusal, o.stdout, ends(o.stderr))
	}
	return o.stdout
}

func (b *box) token() (token string) {
	eventually(b.t, healLimit, b.name+" creates a token", func() bool {
		o := b.petal("cluster", "token")
		token = strings.TrimSpace(o.stdout)
		return o.status == 0
	})
	return token
}

func (b *box) start() {
	b.t.Helper()
	b.process, b.log = command(b.t, binary, b.configured("serve")...), new(syncBuffer)
	b.process.Stderr = b.log
	if err := b.process.Start(); err != nil {
		b.t.Fatal(err)
	}
	log := b.log
	b.t.Cleanup(func() {
		if b.kill(); b.t.Failed() {
			b.t.Logf("the log of %s:\n%s", b.name, ends(log.String()))
		}
	})
	b.await("serves", func(st api.Status) bool { return st.Cluster.Lease })
}

func (b *box) kill() {
	b.process.Process.Kill()
	b.process.Wait()
}

func (b *box) await(what string, ok func(api.Status) bool) {
	b.t.Helper()
	eventually(b.t, healLimit, b.name+" "+what, func() bool {
		st, err := b.client().Status(b.t.Context())
		return err == nil && ok(st)
	})
}

// awaitHealthy waits until all nodes are up, all disks are healthy, and the given number of nodes vote.
func (b *box) awaitHealthy(voters int) {
	b.t.Helper()
	b.await("reports a healthy cluster", func(st api.Status) bool {
		return st.Cluster.Up == st.Cluster.Nodes && len(st.Cluster.Voters) == voters && len(st.Unhealthy) == 0
	})
}

// awaitFix waits until the status of the cluster offers a command that contains text.
func (b *box) awaitFix(text string) {
	b.t.Helper()
	eventually(b.t, healLimit, b.name+" offers "+text, func() bool { return strings.Contains(b.petal("cluster", "status", "--json").stdout, text) })
}

// fill creates a disk and fills it. The result verifies the contents through a node.
func (b *box) fill(disk, scheme, size string) (check func(at *box)) {
	b.t.Helper()
	b.want(b.petal("disk", "create", disk, "--open", "--size", size, "--scheme", scheme), "")
	bench := func(at *box, args ...string) {
		b.t.Helper()
		awaitLogin(b.t, at.url(disk))
		b.want(run(b.t, runLimit, binary, append([]string{"bench", at.url(disk), "--quiet"}, args...)...), "")
	}
	state := filepath.Join(b.t.TempDir(), "state")
	bench(b, "--state", state, "--fill", "--read", "100", "--time", "100ms")
	return func(at *box) { b.t.Helper(); bench(at, "--state", state, "--check") }
}

// load starts a verified load on a new disk of 1 MiB.
func (b *box) load(scheme string) *background {
	b.want(b.petal("disk", "create", "busy", "--open", "--size", "1MiB", "--scheme", scheme), "")
	return startLoad(b.t, b.url("busy"), "--depth", "1", scaledLoad())
}

// copied returns the bytes that a node has copied from others since its start.
func (b *box) copied() uint64 {
	_, rest, _ := strings.Cut(fetch(b.t, overSocket(b.dir), "http://petal/metrics"), "\npetal_resynced_bytes ")
	var bytes float64
	if _, err := fmt.Sscan(rest, &bytes); err != nil {
		b.t.Fatal(err)
	}
	return uint64(bytes)
}

// TestReplaceDestroyedNode destroys one of three nodes whose disks need all three, under load. Every refusal must
// name the way out, and a new machine with the same name and address must take its place. The old machine must be
// refused, and the new one must then stand in for another node.
func TestReplaceDestroyedNode(t *testing.T) {
	testenv.Long(t)
	s, n := newRack(t, 3)
	n[1].awaitHealthy(3)
	mirrored, coded := n[1].fill("mirrored", "mirror3", "8MiB"), n[1].fill("coded", "parity:2+1", "8MiB")
	s.want(n[1].petal("disk", "seal", "coded"), "")
	l := n[1].load("mirror3")
	n[0].kill()
	const wayOut = "petal setup --token - --replace n1"
	n[1].awaitFix(wayOut)
	next, token := s.newBox("n1", 1), n[1].token()
	s.want(next.offline("node", "join", "--token", token), wayOut)
	s.want(s.newBox("n4", 1).offline("node", "join", "--token", token), wayOut)
	s.want(n[1].petal("node", "remove", "n1"), wayOut)
	s.want(n[1].petal("node", "drain", "n1"), wayOut)
	for range 2 { // the first attempt counts as interrupted
		s.want(next.offline("node", "join", "--token", token, "--replace", "n1"), "")
	}
	next.start()
	n[1].awaitHealthy(3)
	t.Logf("the new machine has copied %d bytes", next.copied())

	n[0].address = 5
	index := n[0].indexOnBrick()
	s.want(n[0].offline("serve"), "no longer a member of the cluster")
	if now := n[0].indexOnBrick(); now != index {
		t.Fatalf("the refused start has changed the brick: its index was %d and is %d", index, now)
	}
	n[2].kill()
	n[1].awaitFix("--replace n3")
	mirrored(next)
	coded(next)
	l.flows()
	l.finish()
}

// TestReplaceReinstalledNode reinstalls a node under load, and gives it a new name and address. Its bricks must be
// adopted, so that a disk with one copy is available again and only the missed writes are copied.
func TestReplaceReinstalledNode(t *testing.T) {
	testenv.Long(t)
	s, n := newRack(t, 3)
	n[0].awaitHealthy(3)
	mirrored, striped := n[0].fill("mirrored", "mirror3", "32MiB"), n[0].fill("striped", "stripe", "8MiB")
	l := n[0].load("mirror3")
	n[2].kill()
	n[0].awaitFix("--replace n3")
	l.flows()
	next, token := n[2].reinstalled(), n[0].token()
	s.want(next.offline("serve"), "--replace NAME")
	s.want(next.offline("node", "join", "--token", token), "--replace NAME")
	s.want(next.offline("node", "join", "--replace", "n3"), "add --token")
	s.want(s.newBox("n3", 3).offline("node", "join", "--token", token, "--replace", "n3"), "only current copy")
	next.name, next.address = "n4", 4
	s.want(next.offline("node", "join", "--token", token, "--replace", "n3"), "")
	next.start()
	n[0].awaitHealthy(3)
	if copied := next.copied(); copied == 0 || copied > 4<<20 {
		t.Errorf("%d bytes were copied, but only a disk of 1 MiB was written to", copied)
	} else {
		t.Logf("%d bytes were copied", copied)
	}
	mirrored(next)
	striped(n[0])
	l.flows()
	l.finish()
}

// TestReplaceInPair replaces each machine of a mirrored pair: the only voter with the sequence that the status
// prints, and then, with a witness, a data node and the witness under load.
func TestReplaceInPair(t *testing.T) {
	testenv.Long(t)
	s, n := newRack(t, 2)
	mirrored, striped := n[1].fill("mirrored", "mirror", "8MiB"), n[1].fill("striped", "stripe", "8MiB")
	// The only voter commits a change before the other node has it. If the kill falls in between, the brick of n1 is ahead
	// of the recovered state and cannot be adopted, so the test kills the node again.
	eventually(t, healLimit, "n1 dies with no change that n2 lacks", func() bool {
		n[0].kill()
		n[1].awaitFix("petal cluster recover --accept-loss --replace n1")
		ahead := n[0].indexOnBrick() > n[1].indexOnBrick()
		if ahead {
			n[0].start()
			n[1].awaitHealthy(1)
		}
		return !ahead
	})
	n[1].kill()
	s.want(n[1].offline("cluster", "recover", "--accept-loss", "--replace", "n1"), "")
	n[1].start()
	s.want(n[0].offline("serve"), "no longer a member of the cluster")
	replace := func(b *box) *box {
		if b.witness {
			n[1].awaitFix("petal node witness --token TOKEN --replace " + b.name)
		} else {
			n[1].awaitFix("petal setup --token - --replace " + b.name)
		}
		s.want(b.offline("node", "join", "--token", n[1].token(), "--replace", b.name), "")
		b.start()
		return b
	}
	n[0] = replace(n[0].reinstalled())
	if list := s.want(n[1].petal("disk", "list"), ""); strings.Count(list, health.WordLastWrites) != 2 {
		t.Errorf("both disks must be marked:\n%s", list)
	}
	s.want(n[1].petal("disk", "set", "mirrored", "--clear-loss"), "")
	s.want(n[1].petal("disk", "set", "striped", "--clear-loss"), "")
	n[1].awaitHealthy(1)
	striped(n[0])
	if !testenv.Full() {
		mirrored(n[0])
		return
	}
	s.want(n[1].petal("disk", "delete", "striped", "--permanently"), "")
	newWitness := func() *box { return &box{rack: s, name: "w", address: 3, dir: t.TempDir(), witness: true} }
	w := newWitness()
	s.want(w.offline("node", "join", "--token", n[1].token()), "")
	w.start()
	n[1].awaitHealthy(3)
	l := n[1].load("mirror")
	for _, pair := range [][2]*box{{w, newWitness()}, {n[0], s.newBox("n1", 1)}} {
		pair[0].kill()
		replace(pair[1])
		n[1].awaitHealthy(3)
		l.flows()
	}
	l.finish()
	mirrored(n[1])
}

// TestSetupRestoresNode checks that one command restores a lone node whose system drive was lost, with its
// petal.toml, and that the command can be repeated.
func TestSetupRestoresNode(t *testing.T) {
	testenv.Long(t)
	if os.Getenv(ownNetwork) == "" {
		testenv.Lacks(t, "machines of their own need root, and CAP_SYS_ADMIN")
	}
	packaged, err := filepath.Abs("../../packaging/petal.toml")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-xc", freshMachine+`
setup() { petal setup --yes --portal 127.7.0.3 --dir /var/lib/data "$@" >said 2>&1; }
load() { petal debug bench iscsi://127.7.0.3/iqn.2026-11.petal:data/0 --quiet --state state "$@"; }
setup --single --name one
serve
petal disk create data --open --size 4MiB
load --time 100ms
kill -KILL $(cat /proc/$!/task/*/children); wait $! || true

rm -r /var/lib/petal /etc/petal/*
chown -R 12345:12345 /var/lib/data
install -D -g petal -m 640 "$PACKAGED" /etc/petal/petal.toml
if setup --replace two; then exit 1; fi
grep 'use --replace one' said
setup --replace one
setup --replace one --nodes 127.7.0.3
serve
load --check
petal node list | grep one
petal cluster token`)
	cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "PETAL="+binary, "PACKAGED="+packaged)
	if out, err := cmd.CombinedOutput(); err != nil {
		said, _ := os.ReadFile(filepath.Join(cmd.Dir, "said"))
		t.Errorf("%v\n%s\n%s", err, ends(string(out)), said)
	}
}

// TestReplaceNamesLoss checks that a replacement with --accept-loss names the disks that lose data, and no others.
func TestReplaceNamesLoss(t *testing.T) {
	testenv.Long(t)
	s, n := newRack(t, 3)
	n[0].awaitHealthy(3)
	n[0].fill("mirrored", "mirror3", "4MiB")
	n[0].fill("striped", "stripe", "8MiB")
	n[2].kill()
	n[0].awaitFix("--replace n3")
	o := s.newBox("n3", 3).offline("node", "join", "--token", n[0].token(), "--replace", "n3", "--accept-loss")
	if o.status != 0 || !strings.Contains(o.stdout, "of disk striped") || strings.Contains(o.stdout, "mirrored") {
		t.Errorf("%+v", o)
	}
}
