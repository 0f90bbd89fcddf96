package integration

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestLoneNodeRecovers restores the state of a single node from an old backup, and then deletes the state and
// the key. No write may be lost, a new clone must not show another clone's data, and a target with CHAP must
// admit no host until it has a secret again.
func TestLoneNodeRecovers(t *testing.T) {
	testenv.PastLoss(t)
	const prefix = "iqn.2026-11.petal:"
	n, ctx := startNode(t, ""), context.Background()
	write := func(disk, text string) {
		t.Helper()
		if err := openDisk(t, n.portals[0], prefix+disk).Write(ctx, 0, blockOf(text)); err != nil {
			t.Fatal(err)
		}
	}
	want := func(disk, text string) {
		t.Helper()
		got := make([]byte, 4096)
		if err := openDisk(t, n.portals[0], prefix+disk).Read(ctx, 0, got); err != nil || !bytes.Equal(got, blockOf(text)) {
			t.Errorf("disk %s holds %q, error %v; want %q", disk, bytes.TrimRight(got, "\x00"), err, text)
		}
	}
	logsIn := func(o initiator.Options) bool {
		s, err := initiator.Dial(ctx, initiator.URL{Host: n.portals[0], Target: prefix + "locked"}, o)
		if err == nil {
			s.Close()
		}
		return err == nil
	}
	recoverNode := func(says string) {
		t.Helper()
		if o := run(t, runLimit, binary, "serve", "--config", n.file()); o.status == 0 || !strings.Contains(o.stderr, "petal cluster recover") {
			t.Errorf("a plain start: status %d\n%s", o.status, o.stderr)
		}
		o := run(t, runLimit, binary, "cluster", "recover", "--config", n.file(), "--accept-loss")
		if o.status != 0 || !strings.Contains(o.stdout, says) {
			t.Errorf("recover: status %d, and it should say %q\n%s%s", o.status, says, o.stdout, o.stderr)
		}
		n.start(t)
	}
	state, backup, secret := filepath.Join(n.dir, "meta"), filepath.Join(t.TempDir(), "meta"), filepath.Join(t.TempDir(), "secret")
	host := initiator.Options{User: "host", Secret: "a-secret-of-hosts"}
	if err := os.WriteFile(secret, []byte(host.Secret), 0o600); err != nil {
		t.Fatal(err)
	}
	setCHAP := func() { n.ask(t, "target", "chap", prefix+"locked", "--user", host.User, "--secret-file", secret) }

	n.createDisk(t, "data", 1<<20)
	n.createDisk(t, "locked", 1<<20)
	write("data", "first")
	n.ask(t, "snapshot", "create", "data", "--name", "old")
	n.stop()
	must(t, runLimit, "cp", "-a", state, backup)
	n.start(t)
	setCHAP()
	n.ask(t, "snapshot", "clone", "data@old", "other", "--open")
	write("other", "of the other clone")
	n.ask(t, "snapshot", "create", "data", "--name", "new")
	write("data", "second")
	n.kill()
	must(t, runLimit, "rm", "-r", state)
	must(t, runLimit, "cp", "-a", backup, state)
	recoverNode("the copy on brick")
	want("data", "second")
	n.ask(t, "snapshot", "clone", "data@old", "fresh", "--open")
	want("fresh", "first")
	if logsIn(initiator.Options{}) || !logsIn(host) {
		t.Error("the target does not ask for the secret that it got after the backup")
	}

	n.kill()
	must(t, runLimit, "rm", "-r", state, filepath.Join(n.dir, "seal.key"))
	recoverNode("refuse all logins until `petal target chap` sets their secrets again: " + prefix + "locked")
	want("data", "second")
	want("other", "of the other clone")
	if logsIn(initiator.Options{}) || logsIn(host) {
		t.Error("a target whose secret is lost lets somebody in")
	}
	o := n.petal(t, "status")
	if o.status == 0 || !strings.Contains(o.stdout, "again with `petal target chap`") {
		t.Errorf("status does not report the closed target: status %d\n%s", o.status, o.stdout)
	}
	setCHAP()
	if !logsIn(host) {
		t.Error("the target stays closed with a new secret")
	}
}

// TestRecoverNamesAbsentBrick recovers a single node that has lost its state while its second brick is not
// mounted. The command must ask for the brick instead of reporting the disk as complete. With the brick, the
// disk must be complete.
func TestRecoverNamesAbsentBrick(t *testing.T) {
	testenv.Long(t)
	n, second := startNode(t, ""), filepath.Join(t.TempDir(), "second")
	n.ask(t, "brick", "add", second, "--force", "--journal", "256MiB")
	n.createDisk(t, "data", 1<<20)
	n.stop()
	must(t, runLimit, "rm", "-r", filepath.Join(n.dir, "meta"))
	must(t, runLimit, "mv", second, second+".away")
	must(t, runLimit, "mkdir", second)
	o := run(t, runLimit, binary, "cluster", "recover", "--config", n.file())
	if o.status == 0 || !strings.Contains(o.stdout, "% on an absent brick") || !strings.Contains(o.stdout, "that data is lost permanently") ||
		!strings.Contains(o.stderr, "mount brick "+second) {
		t.Errorf("without the brick: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	must(t, runLimit, "mv", "-T", second+".away", second)
	o = run(t, runLimit, binary, "cluster", "recover", "--config", n.file(), "--accept-loss")
	if o.status != 0 || !strings.Contains(o.stdout, "whole") || strings.Contains(o.stdout, " absent") {
		t.Errorf("with the brick: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
}

// TestRestoreNamesLoss checks that a node which is restored without one of its bricks names the disks that need it.
func TestRestoreNamesLoss(t *testing.T) {
	testenv.Long(t)
	n, second := startNode(t, ""), filepath.Join(t.TempDir(), "second")
	n.ask(t, "brick", "add", second, "--force", "--journal", "256MiB")
	n.createDisk(t, "data", 1<<20)
	st, err := n.client().Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	n.stop()
	must(t, runLimit, "rm", "-r", filepath.Join(n.dir, "meta"), second)
	o := run(t, runLimit, binary, "node", "join", "--config", n.file(), "--replace", st.Node, "--accept-loss")
	if o.status != 0 || !strings.Contains(o.stdout, "note: disk data: ") {
		t.Errorf("%+v", o)
	}
}
