package integration

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestReplicate replicates two disks, one under load, to a second cluster. The sending node is killed, and
// another continues. The second cluster takes over from the latest snapshots that were taken together, and
// keeps its data when the first cluster returns and sends again. The first cluster then yields and receives
// the changes.
func TestReplicate(t *testing.T) {
	testenv.CI(t)
	ctx, dir := context.Background(), t.TempDir()
	first := startDemo(t, dir, "--nodes", "3", "--scale", "3", "--size", "64MiB")
	second := startNode(t, "")
	toSecond, toFirst := fmt.Sprintf("127.0.0.1:%d", freePort(t)), first.dashboard(2)
	second.edit(t, "", "listen = \""+toSecond+"\"\n") // appended to [admin], the last table
	if err := second.client().Reload(ctx); err != nil {
		t.Fatal(err)
	}
	there, here := filepath.Join(dir, "n2", "admin.sock"), filepath.Join(second.dir, "admin.sock")
	well := func(socket string, args ...string) string {
		t.Helper()
		return must(t, runLimit, binary, append(args, "--admin", socket)...)
	}
	refused := func(why string, args ...string) {
		t.Helper()
		if o := run(t, runLimit, binary, append(args, "--admin", here)...); o.status == 0 || !strings.Contains(o.stderr, why) {
			t.Errorf("petal %v: status %d, want it to say %q\n%s%s", args, o.status, why, o.stdout, o.stderr)
		}
	}
	// access writes a token for a cluster to a file.
	access := func(socket string) string {
		t.Helper()
		file := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(file, []byte(well(socket, "access", "create", "replication", "--role", "operator")), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	// sum returns the checksum of a snapshot's contents.
	sum := func(socket, disk, snapshot string) [32]byte {
		t.Helper()
		var all bytes.Buffer
		if err := api.NewClient(socket).Send(ctx, disk, api.Contents{Snapshot: snapshot}, &all); err != nil {
			t.Fatal(err)
		}
		return sha256.Sum256(contentsOf(t, all.Bytes()))
	}
	arrives := func(snapshot string) {
		t.Helper()
		eventually(t, healLimit, snapshot+" is there", func() bool {
			list, err := api.NewClient(there).Replications(ctx)
			return err == nil && list[0].Snapshot == snapshot
		})
	}

	well(there, "disk", "create", "log", "--open", "--size", "1MiB")
	load := startLoad(t, first.urlAt(3), "--size", "32MiB", scaledLoad())
	well(there, "replicate", "set", "demo,log", "--every", "0", "--to", "https://"+toSecond, "--to-token-file", access(here),
		"--as", "copy,log", "--keep", "2")
	for i := range 3 {
		name := fmt.Sprint("s", i)
		well(there, "snapshot", "create", "demo,log", "--name", name)
		if i == 1 {
			first.play("kill", 1) // the sending node
		}
		arrives(name)
	}
	if out := well(there, "job", "list"); !strings.Contains(out, "no answer from n1 ") {
		t.Errorf("the list of jobs does not name the node that is down:\n%s", out)
	}
	load.finish()
	want := sum(there, "demo", "s1")
	if strings.Contains(first.logOf(2), "petal-access") {
		t.Error("the log holds a token")
	}

	refused("it is a replica", "disk", "resize", "copy", "1GiB")
	refused("it is a replica", "snapshot", "rollback", "copy@s1", "--yes")
	well(here, "target", "create", "iqn.2026-11.petal:none")
	refused("it is a replica", "target", "map", "iqn.2026-11.petal:none", "copy")
	if list, err := second.client().Snapshots(ctx, "copy"); err != nil || len(list) != 2 {
		t.Errorf("%+v, %v: want the 2 latest snapshots", list, err)
	}
	first.stop()
	well(here, "snapshot", "delete", "log@s2") // as if the first cluster had been lost before it was sent
	well(here, "replicate", "takeover", "copy,log", "--open")
	well(here, "snapshot", "create", "copy", "--name", "taken")
	if sum(here, "copy", "taken") != want {
		t.Error("the disk that was taken over is not as the first one was in s1")
	}
	disk := openDisk(t, second.portals[0], "iqn.2026-11.petal:copy")
	if err := disk.Write(ctx, 0, blockOf("new")); err != nil {
		t.Fatal(err)
	}

	startDemo(t, dir, "--nodes", "3", "--scale", "3")
	eventually(t, healLimit, "s3 is taken", func() bool { // a node that is still rejoining may answer too late
		return run(t, runLimit, binary, "snapshot", "create", "demo,log", "--name", "s3", "--admin", there).status == 0
	})
	eventually(t, healLimit, "it is said that s3 is refused", func() bool {
		return strings.Contains(well(there, "replicate", "list"), `disk "copy": it is not a replica, or was taken over`)
	})
	eventually(t, healLimit, "n2 lists the failing job of the node that sends", func() bool {
		list, err := api.NewClient(there).Jobs(ctx)
		return err == nil && len(list.Silent) == 0 && slices.ContainsFunc(list.Jobs, func(j api.Job) bool {
			return j.Name == "replication" && j.Node == "n1" && j.State == "failing" && strings.Contains(j.LastError, `disk "copy"`)
		})
	})
	if block := make([]byte, 4096); disk.Read(ctx, 0, block) != nil || !bytes.Equal(block, blockOf("new")) {
		t.Error("what was written after the takeover is gone")
	}

	token := access(there)
	well(there, "replicate", "yield", "demo")
	well(here, "replicate", "set", "copy", "--every", "0", "--to", toFirst, "--to-token-file", token, "--as", "demo")
	well(here, "replicate", "now", "copy")
	list, err := second.client().Replications(ctx)
	if err != nil || len(list) != 1 {
		t.Fatal(list, err)
	}
	if now := list[0].Snapshot; sum(here, "copy", now) != sum(there, "demo", now) {
		t.Error("the first cluster does not have what the second one has")
	}
	well(here, "replicate", "set", "log", "--every", "0", "--to", toFirst, "--to-token-file", token, "--as", "cold", "--scheme", "parity")
	well(here, "replicate", "now", "log")
	if d, err := api.NewClient(there).Disk(ctx, "cold"); err != nil || d.Scheme != "parity:2+1" {
		t.Errorf("a new replica with parity on three nodes has the scheme %q: %v", d.Scheme, err)
	}
}
