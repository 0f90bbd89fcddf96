package integration

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"petal/target/initiator"
	"petal/tools/testenv"
)

// serve runs `petal backup serve`, and returns its output up to the line that begins with last. The function stop interrupts it,
// and returns its exit status and standard error.
func (v *vault) serve(what, last string, flags ...string) (output string, stop func() (int, string)) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(v.t.Context(), guestLimit)
	v.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, binary, slices.Concat([]string{"backup", "serve"}, v.store, []string{what, "--identity", v.identity}, flags)...)
	var stderr bytes.Buffer
	cmd.Stderr, cmd.SysProcAttr = &stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		v.t.Fatal(err)
	}
	stop = func() (int, string) {
		cmd.Process.Signal(os.Interrupt)
		cmd.Wait()
		return cmd.ProcessState.ExitCode(), stderr.String()
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if output += lines.Text() + "\n"; strings.HasPrefix(lines.Text(), last) {
			return output, stop
		}
	}
	status, text := stop()
	v.t.Fatalf("the command has ended with status %d: %s", status, text)
	return "", nil
}

// TestServedBackup checks that a served backup has the data of the disk, and that damage gives a medium error and exit status 6.
func TestServedBackup(t *testing.T) {
	testenv.Long(t)
	n, v := startNode(t, ""), newVault(t, nil)
	want := bytes.Repeat([]byte("contents"), 8192)
	n.wants(t, 0, "", "disk", "import", "--open", "--format", "raw", fileWith(t, string(want)), "data")
	n.wants(t, 0, "", v.add("nas")...)
	n.wants(t, 0, "", "backup", "set", "data", "--to", "nas", "--every", "366d")
	n.wants(t, 0, "", "backup", "now", "data")
	n.stop()
	for _, damaged := range []bool{false, true} {
		output, stop := v.serve("data", "}", "--json")
		var a struct{ Portal, Target, User, Secret string }
		if err := json.Unmarshal([]byte(output), &a); err != nil || !strings.HasPrefix(a.Portal, "127.0.0.1:") {
			t.Fatalf("%v: %s", err, output)
		}
		objects, _ := filepath.Glob(v.store[0] + "/data/*/*/*/*/*.age")
		for i := 0; damaged && i < len(objects); i++ {
			os.Truncate(objects[i], 1)
		}
		s, err := initiator.Dial(t.Context(), initiator.URL{Host: a.Portal, Target: a.Target, User: a.User, Secret: a.Secret}, initiator.Options{})
		if err != nil {
			t.Fatal(err)
		}
		d, err := initiator.OpenDisk(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, len(want))
		if err := d.Read(t.Context(), 0, got); damaged != (err != nil) || !damaged && !bytes.Equal(got, want) ||
			damaged && !strings.Contains(strings.ToLower(err.Error()), "medium") {
			t.Errorf("damaged %t: the read gives other data, or %v", damaged, err)
		}
		if d.Write(t.Context(), 0, got) == nil {
			t.Error("a write is accepted without --scratch")
		}
		status, text := stop()
		if s.Close(); damaged != (status == 6) || !damaged && status != 0 || damaged != strings.Contains(text, "is damaged") {
			t.Errorf("damaged %t: the exit status is %d: %s", damaged, status, text)
		}
	}
}

// TestKernelServedBackup backs up an ext4 and an XFS file system while they are mounted. The same host then copies files out of
// the served backups with the printed commands, while the originals are still mounted.
func TestKernelServedBackup(t *testing.T) {
	testenv.Long(t)
	root, v := needGuests(t), newVault(t, nil)
	d := startDemo(t, t.TempDir())
	g := startGuest(t, root, 1)
	for _, name := range []string{"ext4", "xfs"} {
		d.well("disk", "create", name, "--open", "--size", "512MiB")
	}
	// The first file is flushed from the journal, so that a mount without a replay finds it. The second is only in the journal.
	g.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(1)+" && login ext4 "+d.portal(1)+" && login xfs "+d.portal(1)+` &&
		mkfs.ext4 -q -E nodiscard /dev/ext4 && mkfs.xfs -q -K /dev/xfs && head -c 12M /dev/urandom >/tmp/first && head -c 1M /dev/urandom >/tmp/second &&
		for fs in ext4 xfs; do mkdir /run/$fs && mount /dev/$fs /run/$fs && cp /tmp/first /run/$fs && mount -o remount,ro /run/$fs &&
			mount -o remount,rw /run/$fs || return; done`)
	d.well(v.add("nas")...)
	d.well("backup", "set", "ext4,xfs", "--to", "nas", "--every", "366d")
	d.backUp("ext4")
	g.must(t, "cp /tmp/second /run/ext4 && cp /tmp/second /run/xfs && sync /run/ext4/second /run/xfs/second")
	if d.backUp("ext4").Full {
		t.Error("the last backup is not an increment")
	}
	g.must(t, "mkdir /run/mnt && rm /run/ext4/first /run/ext4/second /run/xfs/first /run/xfs/second && sync")
	for _, fs := range []string{"ext4", "xfs"} {
		for _, x := range []struct {
			check string
			flags []string
		}{
			{"cp first /tmp/copy && cmp /tmp/copy /tmp/first && ! touch new", nil},
			{"cp second /tmp/copy && cmp /tmp/copy /tmp/second && cmp first /tmp/first && cp second new", []string{"--scratch", t.TempDir()}},
		} {
			output, stop := v.serve(fs, "Other hosts", x.flags...)
			output = strings.ReplaceAll(output, " /mnt", " /run/mnt") // the guest has no /mnt
			steps := regexp.MustCompile(`(?m)(^ .*\n)+`).FindAllString(output, -1)
			commands := func(step int) string {
				return strings.ReplaceAll(strings.TrimSpace(strings.ReplaceAll(steps[step], "\\\n", "")), "\n", " && ")
			}
			mount := regexp.MustCompile(`mount -t ` + fs + ` .*?(/dev/\S+) /run/mnt`).FindStringSubmatch(output)
			g.must(t, strings.Join([]string{commands(0), "await test -b " + mount[1], mount[0], "cd /run/mnt", x.check, "cd /", commands(2)}, " && "))
			if status, text := stop(); status != 0 || strings.Contains(text, "has failed") {
				t.Errorf("the exit status is %d: %s", status, text)
			}
		}
	}
}
