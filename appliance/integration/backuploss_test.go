package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// backedUpNode is a lone node with two bricks, and a disk "data" of random contents that is backed up to the store "s".
type backedUpNode struct {
	*node
	t        *testing.T
	vault    *vault
	second   string // the directory of the second brick
	contents []byte
}

func startBackedUp(t *testing.T) *backedUpNode {
	const brick = "[[brick]]\npath = %q\njournal = \"256MiB\"\n"
	s := &backedUpNode{t: t, vault: newVault(t, nil), second: t.TempDir(), contents: make([]byte, 8<<20)}
	s.node = startNode(t, fmt.Sprintf(brick+brick, t.TempDir(), s.second))
	rand.NewChaCha8([32]byte{}).Read(s.contents)
	s.want(0, "", "disk", "import", fileWith(t, string(s.contents)), "data", "--format", "raw", "--scheme", "stripe", "--open")
	s.want(0, "", s.vault.add("s")...)
	s.want(0, "", "backup", "set", "data", "--to", "s", "--every", "366d", "--keep", "366d")
	s.want(0, "", "backup", "now", "data")
	return s
}

// wants runs a command, and checks its exit status and that its output contains some words.
func (n *node) wants(t *testing.T, status int, words string, args ...string) string {
	t.Helper()
	if args[0] != "backup" || args[1] != "list" && args[1] != "verify" {
		args = append(args, "--admin", filepath.Join(n.dir, "admin.sock"))
	}
	o := run(t, runLimit, binary, args...)
	if o.status != status || !strings.Contains(o.stdout+o.stderr, words) {
		t.Errorf("petal %s: status %d, want %d and %q\n%s%s", strings.Join(args, " "), o.status, status, words, o.stdout, o.stderr)
	}
	return o.stdout
}

func (s *backedUpNode) want(status int, words string, args ...string) string {
	s.t.Helper()
	return s.wants(s.t, status, words, args...)
}

// export returns the contents of a disk or snapshot, with zeros in place of lost blocks.
func (n *node) export(t *testing.T, what string) []byte {
	t.Helper()
	return []byte(n.wants(t, 0, "", "disk", "export", what, "-", "--zero-lost"))
}

// loseBrick destroys the second brick. With silently, hosts then read zeros in place of its data; otherwise, errors.
func (s *backedUpNode) loseBrick(silently bool) {
	name := s.status(s.t).Node
	s.stop()
	if err := os.RemoveAll(s.second); err != nil {
		s.t.Fatal(err)
	}
	if silently {
		s.run(s.t, command(s.t, binary, "serve", "--config", s.file(), "--accept-loss"))
	} else {
		s.start(s.t)
		eventually(s.t, healLimit, "the loss is accepted", func() bool { return s.petal(s.t, "cluster", "accept-loss", name, "--yes").status == 0 })
	}
	eventually(s.t, healLimit, "the rest of the disk is served", func() bool {
		return s.petal(s.t, "disk", "export", "data", "-", "--zero-lost").status == 0
	})
}

// replicate starts to replicate the disk to a new node, which keeps one snapshot, and returns that node.
func (s *backedUpNode) replicate() *node {
	to, address := startNode(s.t, ""), fmt.Sprintf("127.0.0.1:%d", freePort(s.t))
	to.edit(s.t, "", fmt.Sprintf("listen = %q\n", address))
	if err := to.client().Reload(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
	token := fileWith(s.t, to.wants(s.t, 0, "", "access", "create", "r", "--role", "operator"))
	s.want(0, "", "replicate", "set", "data", "--every", "0", "--to", "https://"+address, "--to-token-file", token, "--keep", "1")
	s.want(0, "", "replicate", "now", "data")
	return to
}

// TestBackupOfLostBlocks makes a full backup of a disk that has lost half its blocks. Every command must report the loss.
func TestBackupOfLostBlocks(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	s := startBackedUp(t)
	url, key := s.vault.store[0], s.vault.identity
	s.loseBrick(false)
	s.want(6, "of the disk was already lost", "backup", "now", "data", "--full")
	s.want(0, "DATA LOST", "backup", "show")
	s.want(1, "[backup-incomplete]", "status")
	s.want(0, "full, DATA LOST", "backup", "list", url)
	for _, flags := range [][]string{nil, {"--quick"}, {"--identity", key}} {
		s.want(6, "1 backup of a disk that had lost data", append([]string{"backup", "verify", url}, flags...)...)
	}
	s.want(6, "the earlier backup data@", s.vault.restore("data", "restored")...)
	s.want(0, "restored", "disk", "list")
	s.want(6, "has zeros there", s.vault.restore("data", "--image", filepath.Join(t.TempDir(), "image"))...)
	s.want(0, "", "snapshot", "create", "data", "--name", "lossy")
	s.want(6, "lacks the data that data@lossy has lost", "snapshot", "clone", "data@lossy", "clone")
	s.want(5, "may still return", "disk", "copy", "data", "copy")
	name := s.status(t).Node
	s.want(5, "may still return", "drive", "remove", name, s.second)
	s.want(0, "", "cluster", "accept-loss", "--away-copies", name, "--yes")
	s.want(0, "", "drive", "remove", name, s.second)
	s.want(6, "unreadable blocks", "disk", "copy", "data", "copy")
	eventually(t, healLimit, "the status lists the lost blocks of all three, without a scrub", func() bool {
		return len(slices.DeleteFunc(s.status(t).Lost, func(x api.LostData) bool { return x.Disk == "data" || x.Snapshot != "" })) == 3
	})

	s.want(0, "", "disk", "set", "data", "--clear-loss", "--force")
	s.want(0, "full", "backup", "now", "data")
	if s.want(0, "ok", "backup", "show"); !bytes.Equal(s.vault.image("data"), s.export(t, "data")) {
		t.Error("the backup differs from the disk")
	}
}

// TestClearedLoss checks that a backup, a replica, a stream and a list of changes all follow a disk whose loss is
// cleared, although no host has written to it.
func TestClearedLoss(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, silently := range []bool{false, true} {
		t.Run(fmt.Sprint("silently=", silently), func(t *testing.T) {
			s, dir := startBackedUp(t), t.TempDir()
			s.want(0, "", "snapshot", "create", "data", "--name", "before")
			replica := s.replicate()
			whole := strings.Fields(s.want(0, "", "replicate", "now", "data"))[0]
			s.want(0, "", "snapshot", "send", "data@before", "-o", dir+"/full")
			replica.wants(t, 0, "", "snapshot", "receive", dir+"/full", "received")
			s.loseBrick(silently)
			if !silently {
				s.want(0, "", "cluster", "accept-loss", "--away-copies", s.status(t).Node, "--yes")
			}
			s.want(0, "", "disk", "set", "data", "--clear-loss", fmt.Sprint("--force=", !silently))
			s.want(0, "", "snapshot", "create", "data", "--name", "after")
			now := s.export(t, "data")
			if bytes.Equal(now, s.contents) {
				t.Fatal("the disk has lost nothing")
			}

			s.want(0, "incremental", "backup", "now", "data")
			for range 3 {
				s.want(0, "", "replicate", "now", "data")
			}
			if !bytes.Equal(replica.export(t, whole), s.contents) {
				t.Error("the replica lacks its last whole snapshot")
			}
			s.want(0, "", "snapshot", "send", "data@before", "data@after", "-o", dir+"/changes")
			replica.wants(t, 0, "", "snapshot", "receive", dir+"/changes", "received")
			copies := map[string][]byte{"backup": s.vault.image("data"), "replica": replica.export(t, "data"), "stream": replica.export(t, "received")}
			for _, to := range []string{"data@after", "data"} {
				patched := slices.Clone(s.contents)
				for line := range strings.Lines(s.want(0, "", "snapshot", "diff", "data@before", to)) {
					var r api.Range
					if err := json.Unmarshal([]byte(line), &r); err != nil {
						t.Fatal(err)
					}
					copy(patched[r.Offset:], now[r.Offset:][:r.Length])
				}
				copies["list of changes to "+to] = patched
			}
			for name, data := range copies {
				if !bytes.Equal(data, now) {
					t.Errorf("the %s differs from the disk", name)
				}
			}
		})
	}
}

// TestDataLostTravels takes a disk that is marked DATA LOST across every boundary. The mark must arrive with the data, the
// replica must keep its last whole snapshot, and the replica must follow when the mark is cleared.
func TestDataLostTravels(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const words = "zeros or older data"
	s, dir := startBackedUp(t), t.TempDir()
	replica := s.replicate()
	whole := s.want(0, "", "replicate", "now", "data", "--json")
	s.loseBrick(true)
	s.want(6, words, "backup", "now", "data")
	s.want(6, words, "backup", "verify", s.vault.store[0])
	s.want(6, words, s.vault.restore("data", "--image", dir+"/restored")...)
	replica.wants(t, 6, words, s.vault.restore("data", "restored")...)
	s.want(6, words, "disk", "export", "data", dir+"/exported")
	s.want(0, "", "snapshot", "create", "data", "--name", "lossy")
	s.want(0, "has lost data", "snapshot", "diff", "data@lossy")
	s.want(6, words, "snapshot", "send", "data@lossy", "-o", dir+"/stream")
	replica.wants(t, 6, words, "snapshot", "receive", dir+"/stream", "received")
	s.want(6, "lacks the data", "disk", "copy", "data", "copy")
	s.want(6, "lacks the data", "replicate", "now", "data")
	s.want(6, `"exit_status":6`, "replicate", "now", "data", "--json")
	for _, name := range []string{"restored", "received", "data"} {
		replica.wants(t, 0, `[data-lost] disk "`+name+`" was received from a disk in which an unknown part has permanently lost`, "disk", "show", name)
	}
	replica.wants(t, 0, "loss.received", "events", "--json")
	var last api.Replication
	if err := json.Unmarshal([]byte(whole), &last); err != nil || !bytes.Equal(replica.export(t, "data@"+last.Snapshot), s.contents) {
		t.Errorf("the replica lacks its last whole snapshot: %v", err)
	}

	s.want(0, "", "disk", "set", "data", "--clear-loss")
	s.want(0, "", "replicate", "now", "data")
	if replica.wants(t, 0, "healthy", "disk", "show", "data"); !bytes.Equal(replica.export(t, "data"), s.export(t, "data")) {
		t.Error("the replica differs from the disk")
	}
	s.want(0, "", "backup", "now", "data")
	replica.wants(t, 0, "", s.vault.restore("data", "cleared")...)
	replica.wants(t, 0, "healthy", "disk", "show", "cleared")
}

// TestBackupNamesAndDamage checks that a rename hides neither backups nor damage, that a date includes its own backups, and
// that a broken chain is reported.
func TestBackupNamesAndDamage(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	s := startBackedUp(t)
	url := s.vault.store[0]
	s.want(0, "", "disk", "rename", "data", "new")
	s.want(0, "", "disk", "resize", "new", "9MiB")
	var plan api.BackupPlan
	if err := json.Unmarshal([]byte(s.want(0, "", "backup", "now", "new", "--json")), &plan); err != nil {
		t.Fatal(err)
	}
	s.want(5, "now named new", s.vault.restore("data", "--image", filepath.Join(t.TempDir(), "image"))...)
	for _, what := range []string{"new", "new@" + plan.Made.Local().Format(time.DateOnly), "new@" + plan.Made.Local().Format("2006-01-02T15:04")} {
		file := filepath.Join(t.TempDir(), "image")
		s.want(0, "9MiB", s.vault.restore(what, "--image", file)...)
	}

	s.awaitVerified() // so that the next backup is the first to notice the damage
	files, _ := filepath.Glob(url + "/data/*/*/0000000001-*/*/*.age")
	if len(files) == 0 || os.Remove(files[0]) != nil {
		t.Fatalf("none of the files %q can be deleted", files)
	}
	s.want(6, "builds on a backup that is damaged", "backup", "verify", url, "new")
	s.want(0, "cannot be restored", "backup", "now", "new")
	s.want(0, "DAMAGED", "backup", "show")
	s.want(1, "[backup-damaged]", "status")
	s.want(0, `"condition": "backup-damaged"`, "events", "--json")
	s.want(0, "", "backup", "now", "new")
	s.want(0, "", "status")

	s.awaitVerified()
	if err := os.RemoveAll(url + "/manifests"); err != nil {
		t.Fatal(err)
	}
	s.want(0, "the previous backup has disappeared", "backup", "now", "new")
}
