package integration

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/tools/testenv"
)

// runAt runs a command of the binary against a node.
func runAt(t *testing.T, n *node, args ...string) outcome {
	t.Helper()
	return run(t, runLimit, binary, append(args, "--admin", filepath.Join(n.dir, "admin.sock"))...)
}

// importRandom creates a disk of random data, which is too long for the buffers of a socket, and returns that data.
func importRandom(t *testing.T, n *node, disk string) []byte {
	t.Helper()
	data, path := make([]byte, 6<<20), filepath.Join(t.TempDir(), "random")
	rand.NewChaCha8([32]byte{9}).Read(data)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	if o := runAt(t, n, "disk", "import", "--open", "--format", "raw", path, disk); o.status != 0 {
		t.Fatal(o.stderr)
	}
	return data
}

// TestResumeVerifies interrupts a stream, and then sends one with different data and holes for the same disk.
// The disk must hold only the second contents, whether or not both streams have the same ID, and no partial
// disk may remain.
func TestResumeVerifies(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const size = 44 << 20
	made := func(h stream.Header, changed bool) []byte {
		var b bytes.Buffer
		h.Disk, h.Size, h.BlockSize = "device", size, 512
		w, _ := stream.NewWriter(&b, h)
		for i := range uint64(size >> 20) {
			x := stream.Extent{Offset: i << 20, Length: 1 << 20, Data: bytes.Repeat([]byte{byte(i + 1)}, 1<<20)}
			if changed && i == 1 {
				x.Data[77] = 0
			}
			if changed && i == 2 {
				x.Offset, x.Length, x.Data = x.Offset+512, 8192, x.Data[:8192]
			}
			if !changed || i != 0 && i < 42 {
				w.Add(stream.Pack([]stream.Extent{x}))
			}
		}
		w.End()
		return b.Bytes()
	}
	n, ctx := startNode(t, ""), context.Background()
	for name, h := range map[string][2]stream.Header{
		"same-id":  {{ID: "1"}, {ID: "1"}},
		"other-id": {{ID: "1"}, {ID: "2"}},
		"snapshot": {{ID: "1", Snapshot: "s"}, {ID: "1", Snapshot: "s"}},
	} {
		first, second := made(h[0], false), made(h[1], true)
		if _, err := n.client().Receive(ctx, name, api.Receive{}, bytes.NewReader(first[:len(first)-1])); err == nil {
			t.Fatal("a stream without an end was accepted")
		}
		if _, err := n.client().Receive(ctx, name, api.Receive{}, bytes.NewReader(second)); err != nil {
			t.Fatal(err)
		}
		if o := runAt(t, n, "disk", "export", name, "-"); o.stdout != string(contentsOf(t, second)) {
			t.Errorf("%s: the disk does not have the second contents %s", name, o.stderr)
		}
	}
	if disks, err := n.client().Disks(ctx); err != nil || slices.ContainsFunc(disks, func(d api.Disk) bool { return d.Part }) {
		t.Errorf("a part is left: %v", err)
	}
	if !strings.Contains(n.log.String(), "resuming an import") {
		t.Error("the import started from the beginning")
	}
}

// TestImportLosesItsName checks that an import fails if another disk takes its name while data is arriving.
func TestImportLosesItsName(t *testing.T) {
	testenv.PastLoss(t)
	n, ctx := startNode(t, ""), context.Background()
	r, w := io.Pipe()
	received := make(chan error, 1)
	go func() {
		_, err := n.client().Receive(ctx, "data", api.Receive{}, r)
		received <- err
	}()
	s, err := stream.NewWriter(w, stream.Header{Disk: "image", ID: "1", Size: 1 << 20, BlockSize: 512})
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, runLimit, "the import has begun", func() bool {
		disks, _ := n.client().Disks(ctx)
		return len(disks) > 0
	})
	n.createDisk(t, "data", 1<<20)
	s.End()
	w.Close()
	if err := <-received; err == nil || !strings.Contains(err.Error(), "created by another request") {
		t.Errorf("the import ends with %v", err)
	}
}

// stallingSocket forwards connections to a node. The first response that exceeds 2 MiB stalls there, and
// stalled is closed. The response continues when resume is called.
func stallingSocket(t *testing.T, n *node) (path string, stalled <-chan struct{}, resume func()) {
	path = filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	reached := make(chan struct{})
	resumed, resume := context.WithCancel(t.Context())
	pass := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("unix", filepath.Join(n.dir, "admin.sock"))
		if err != nil {
			return
		}
		go func() { io.Copy(server, client); server.Close() }()
		if _, err := io.CopyN(client, server, 2<<20); err == nil {
			close(reached)
			<-resumed.Done()
			io.Copy(client, server)
		}
	}
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go pass(client)
		}
	}()
	return path, reached, resume
}

// TestExportEnds checks that an interrupted export or send leaves no file and no temporary snapshot.
func TestExportEnds(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	n := startNode(t, "")
	data := importRandom(t, n, "data")
	if o := runAt(t, n, "snapshot", "create", "data", "--name", "kept"); o.status != 0 {
		t.Fatal(o.stderr)
	}
	dir := t.TempDir()
	begin := func(line string) (*exec.Cmd, func()) {
		socket, stalled, resume := stallingSocket(t, n)
		cmd := command(t, "sh", "-c", line+` --admin "$1"`, binary, socket)
		cmd.Dir = dir
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		<-stalled
		return cmd, resume
	}
	wantNothing := func(what string) {
		t.Helper()
		if names, _ := os.ReadDir(dir); len(names) > 0 {
			t.Fatalf("%s leaves %v", what, names)
		}
		eventually(t, runLimit, what+" leaves no snapshot", func() bool {
			list, err := n.client().Snapshots(context.Background(), "data")
			return err == nil && len(list) == 1
		})
	}
	for _, line := range []string{"disk export data d.img", "disk export data d.qcow2", "snapshot send data@kept -o d.petal"} {
		for _, signal := range []syscall.Signal{syscall.SIGHUP, syscall.SIGTERM, syscall.SIGKILL} {
			cmd, _ := begin(`exec env --default-signal "$0" ` + line)
			cmd.Process.Signal(signal)
			if cmd.Wait() == nil {
				t.Errorf("%s succeeds after %v", line, signal)
			}
			wantNothing(line + " after " + signal.String())
		}
	}

	run(t, runLimit, "sh", "-c", `"$0" disk export data - --admin "$1" | head -c 1`, binary, filepath.Join(n.dir, "admin.sock"))
	wantNothing("a closed pipe")

	cmd, resume := begin(`exec "$0" disk export data d.img`)
	if o := runAt(t, n, "disk", "delete", "data"); !strings.Contains(o.stderr, "is being written to an image") {
		t.Errorf("deleting the disk during its export: %s", o.stderr)
	}
	n.kill()
	resume()
	if cmd.Wait(); cmd.ProcessState.ExitCode() != 4 {
		t.Errorf("the export from a node that dies ends with %v", cmd.ProcessState)
	}
	n.start(t)
	wantNothing("a node that dies")

	cmd, resume = begin(`exec nohup "$0" disk export data d.img`)
	cmd.Process.Signal(syscall.SIGHUP)
	resume()
	err := cmd.Wait()
	if got, _ := os.ReadFile(filepath.Join(dir, "d.img")); err != nil || !bytes.Equal(got, data) {
		t.Errorf("an export under nohup does not survive SIGHUP: %v", err)
	}
}

// TestImageOnDevice exports to a device with 4096-byte blocks, and checks that an import inherits that block
// size. A device that is too small must stay untouched.
func TestImageOnDevice(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Losetup)
	if f, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0); err != nil {
		testenv.Lacks(t, "loop devices need root: %v", err)
	} else {
		f.Close()
	}
	device := func(contents []byte) string {
		path := filepath.Join(t.TempDir(), "backing")
		if err := os.WriteFile(path, contents, 0o600); err != nil {
			t.Fatal(err)
		}
		name := strings.TrimSpace(must(t, runLimit, "losetup", "--find", "--show", "--sector-size", "4096", path))
		t.Cleanup(func() { must(t, runLimit, "losetup", "--detach", name) })
		return name
	}
	n := startNode(t, "")
	data := append(importRandom(t, n, "data"), make([]byte, 1<<20)...)
	runAt(t, n, "disk", "resize", "data", "7MiB")
	old := bytes.Repeat([]byte{1}, len(data))
	small, large := device(old[:2<<20]), device(old)
	o := runAt(t, n, "disk", "export", "data", small)
	if got, _ := os.ReadFile(small); o.status != 5 || !bytes.Equal(got, old[:2<<20]) {
		t.Errorf("a device that is too small: status %d, %s", o.status, o.stderr)
	}
	for _, args := range [][]string{{"disk", "export", "data", large}, {"disk", "import", large, "back"}} {
		if o := runAt(t, n, args...); o.status != 0 {
			t.Fatal(o.stderr)
		}
	}
	if d, err := n.client().Disk(context.Background(), "back"); err != nil || d.BlockSize != 4096 {
		t.Errorf("the block size is %d: %v", d.BlockSize, err)
	}
	if runAt(t, n, "disk", "export", "back", "-").stdout != string(data) {
		t.Error("the disk differs after its way over the device")
	}
}

// TestStreamsWhileNodesFail checks that, with one node down, a copy holds the data as of its command. Without
// a majority, commands that read a disk's contents must exit with status 7.
func TestStreamsWhileNodesFail(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB")
	path := filepath.Join(t.TempDir(), "image")
	data := bytes.Repeat([]byte("data"), 1<<20)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	d.well("disk", "import", "--open", "--format", "raw", path, "a")
	d.well("snapshot", "create", "a", "--name", "s")
	d.play("kill", 3)
	eventually(t, healLimit, "the copy begins", func() bool { return d.petal("disk", "copy", "a", "b", "--no-wait").status == 0 })
	if list := d.well("snapshot", "list", "a"); !strings.Contains(list, "a@copy-") {
		t.Errorf("the moment of the copy is not fixed when the command returns:\n%s", list)
	}
	d.play("kill", 2)
	d.awaitHealth(1, "the majority is gone", func(h api.Health) bool { return h.State == "unknown" })
	var commands []*exec.Cmd
	for _, line := range []string{"snapshot diff a@s", "snapshot send a@s", "disk export a@s -", "disk export a -", "disk copy a c"} {
		cmd := command(t, binary, append(strings.Fields(line), "--admin", filepath.Join(d.dir, "n1", "admin.sock"))...)
		cmd.Stderr = &bytes.Buffer{}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		commands = append(commands, cmd)
	}
	for _, cmd := range commands {
		if cmd.Wait(); cmd.ProcessState.ExitCode() != 7 {
			t.Errorf("%v: %v\n%s", cmd.Args[1:4], cmd.ProcessState, cmd.Stderr)
		}
	}
}
