package integration

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/tools/testenv"
)

// randomImage returns a file of random data, and its contents.
func randomImage(t *testing.T, size int) (file string, data []byte) {
	file, data = filepath.Join(t.TempDir(), "random.img"), make([]byte, size)
	rand.Read(data)
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return file, data
}

// wantContents exports the disk "data" with the given function, which runs petal, and compares it.
func wantContents(t *testing.T, petal func(args ...string) string, want []byte) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "exported.img")
	petal("disk", "export", "data", file)
	if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the disk has other contents (%v)", err)
	}
}

// TestClasses follows a tiered disk on five nodes: it seals by itself, survives a dead node, and moves to the fast class.
func TestClasses(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "5", "--size", "1MiB", "--scale", "3", "--set", `cluster.cold_after="3s"`)
	d.well("class", "rename", "default", "ssd")
	for _, node := range []string{"n3", "n4", "n5"} { // the disk demo has to leave these bricks
		d.well("brick", "set", node, "0", "--class", "hdd")
	}
	for id := uint32(3); id <= 5; id++ {
		d.await(id, "has given up its data", func(n api.Node) bool { return n.Bricks[0].Links == 0 })
	}
	d.refuses(1, 5, []string{"needs 2 nodes of class ssd"}, "brick", "set", "n2", "0", "--class", "hdd")

	const size = 64 << 20
	file, data := randomImage(t, size)
	d.well("disk", "import", "--open", "--format", "raw", file, "data", "--scheme", "parity:2+1", "--class", "ssd", "--sealed-class", "hdd")
	awaitUsed := func(what string, ok func(ssd, hdd uint64) bool) {
		t.Helper()
		used := map[string]uint64{}
		defer func() { t.Logf("%s: %v", what, used) }()
		eventually(t, healLimit, what, func() bool {
			space, err := d.client().Space(t.Context())
			for _, c := range space.Classes {
				if used[c.Class] = c.Provision.Used; len(c.Provision.Silent) > 0 {
					return false
				}
			}
			return err == nil && ok(used["ssd"], used["hdd"])
		})
	}
	awaitUsed("95% is on the slow class, at the scheme's factor", func(ssd, hdd uint64) bool { return ssd*19 <= hdd && hdd/(size/2) == 3 })
	d.play("kill", 4)
	d.await(4, "is down", func(n api.Node) bool { return n.State == api.NodeDown })
	wantContents(t, d.well, data)
	d.play("start", 4)
	d.awaitHealthy()

	d.well("disk", "set", "data", "--scheme", "mirror")
	awaitUsed("the mirror is on the fast class", func(ssd, hdd uint64) bool { return ssd >= 2*size && hdd == 0 })
	wantContents(t, d.well, data)
}

// TestReplicaClass chooses the class of replicas with a token of the role replica, and then drains a brick of that class.
func TestReplicaClass(t *testing.T) {
	testenv.Long(t)
	bricks := ""
	for _, class := range []string{"ssd", "hdd", "hdd"} {
		bricks += fmt.Sprintf("[[brick]]\npath = %q\nclass = %q\ncapacity = \"1GiB\"\njournal = \"256MiB\"\n", t.TempDir(), class)
	}
	first, second, ctx := startSite(t), startSiteWith(t, bricks), t.Context()
	c := second.newToken("far --role replica")
	set := func(flags, warning string) {
		t.Helper()
		o := first.do("replicate set data --every 0 --to " + second.address + " --to-token-file " + second.token + " " + flags)
		if !strings.Contains(o.stderr, warning) || warning == "" && o.stderr != "" {
			t.Errorf("with %s, the warning is %q, want %q", flags, o.stderr, warning)
		}
	}
	arrivesIn := func(name, class string) {
		t.Helper()
		first.do("replicate now data")
		if d, err := c.Disk(ctx, name); err != nil || d.Class != class {
			t.Fatalf("replica %s is in class %q, want %s: %v", name, d.Class, class, err)
		}
	}
	first.do("disk create data --open --size 1MiB")
	for _, bad := range []api.NewReplication{{Class: "a b"}, {SealedClass: "hdd"}} {
		bad.Disks, bad.To, bad.Keep = []string{"data"}, []string{second.address}, 1
		bad.Token = second.do("access create other" + bad.SealedClass + " --role replica").stdout
		if _, err := first.client().SetReplication(ctx, bad); !api.IsKind(err, api.Invalid) || !strings.Contains(err.Error(), "class") {
			t.Errorf("class %q and sealed class %q: %v", bad.Class, bad.SealedClass, err)
		}
	}
	set("--class tape", `the other cluster: class "tape": not found`)
	set("--class HDD", "")
	arrivesIn("data", "hdd")
	second.do("class rename hdd slow")
	arrivesIn("data", "slow")
	set("--class ssd", "stays in class slow")
	arrivesIn("data", "slow")
	set("--class ssd --as fast", "no longer updates replica data")
	arrivesIn("fast", "ssd")

	// An interrupted first transfer resumes only in the requested class.
	const size = 48 << 20
	_, data := randomImage(t, size)
	clear(data[:1<<20]) // a stream resumes only at the beginning of a range of data
	whole := func() io.Reader { return streamOf(t, stream.Header{Snapshot: "one", ID: "one", Size: size}, data) }
	if _, err := c.Receive(ctx, "cut", api.Receive{Replica: true}, io.LimitReader(whole(), size-1<<20)); err == nil {
		t.Fatal("an incomplete stream was accepted")
	}
	for class, resumes := range map[string]bool{"": true, "ssd": true, "slow": false} {
		if at, err := c.Reached(ctx, "cut", api.Reached{ID: "one", Class: class}); err != nil || (at.Offset > 0) != resumes {
			t.Errorf("in class %q the stream resumes at %d: %v", class, at.Offset, err)
		}
	}
	if d, err := c.Receive(ctx, "cut", api.Receive{Replica: true, Class: "slow"}, whole()); err != nil || d.Class != "slow" {
		t.Errorf("the replica is in class %q: %v", d.Class, err)
	}

	room := func() api.Capacity {
		space, err := second.client().Space(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return space.CapacityIn("slow", "")[0]
	}
	before := room()
	second.do("brick drain 1 2")
	if after := room(); after.Total != before.Total/2 || after.Available > after.Total {
		t.Errorf("the room was %+v, and is %+v with one of two bricks drained", before, after)
	}
}

// TestJournalPath moves the journal of a node that was killed to another directory, and back.
func TestJournalPath(t *testing.T) {
	testenv.Long(t)
	n, fast := startNode(t, fmt.Sprintf("[[brick]]\npath = %q\n", t.TempDir())), t.TempDir()
	petal := func(args ...string) string { return n.ask(t, args...) }
	file, data := randomImage(t, 1<<20)
	petal("disk", "import", "--open", "--format", "raw", file, "data")
	restart := func(old, key string) api.Status {
		t.Helper()
		n.kill()
		n.edit(t, old, key)
		n.start(t)
		wantContents(t, petal, data)
		return n.status(t)
	}
	key := fmt.Sprintf("journal_path = %q\n", fast)
	if dir := restart("[[brick]]\n", "[[brick]]\n"+key).Bricks[0].JournalDir; filepath.Dir(dir) != fast {
		t.Fatalf("the journal is in %q", dir)
	}
	missing := fmt.Sprintf("journal_path = %q\n", filepath.Join(fast, "missing"))
	if st := restart(key, missing); filepath.Dir(st.Bricks[0].JournalDir) != fast || !strings.Contains(fmt.Sprint(st.Problems), "could not be moved") {
		t.Errorf("the journal is in %q, and the problems are %q", st.Bricks[0].JournalDir, st.Problems)
	}
	st := restart(missing, "")
	if left, err := os.ReadDir(fast); st.Bricks[0].JournalDir != "" || len(left) > 0 || err != nil {
		t.Errorf("the journal is in %q, and %v is left (%v)", st.Bricks[0].JournalDir, left, err)
	}
}
