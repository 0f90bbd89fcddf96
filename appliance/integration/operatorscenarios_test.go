package integration

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/operator"
	"petal/appliance/stream"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestOperatorScenarios checks that the conditions which only real processes can have are raised and cleared.
func TestOperatorScenarios(t *testing.T) {
	testenv.Soak(t)
	for _, code := range operator.ProcessCodes {
		t.Run(code, func(t *testing.T) {
			steps, spare := processScenarios[code], freePort(t)
			p := operator.Plan{Nodes: 3, Bricks: 1, Disks: []operator.Disk{{Name: "a", Scheme: "mirror"}},
				Scenario: func(s *operator.Script, w operator.World) { steps(processScript{s, w.(*processWorld), code, spare}) }}
			if !operate(t, p).Codes[code] {
				t.Error("the operator has not seen the condition")
			}
		})
	}
}

// TestOperatorHasScenarios checks in make test that no condition is left without a scenario.
func TestOperatorHasScenarios(t *testing.T) {
	for _, code := range operator.ProcessCodes {
		if processScenarios[code] == nil {
			t.Errorf("no scenario raises the condition %s", code)
		}
	}
}

// processScript is the script of the scenario that raises one condition.
type processScript struct {
	*operator.Script
	w    *processWorld
	code string
	port int // a free one
}

// misconfigure changes the petal.toml of n2 and runs a command there, waits for the condition, and corrects the file.
// The operator is left to reload it.
func (s processScript) misconfigure(right, wrong, command string) {
	s.Do(func() error { return s.w.machines["n2"].edit(right, wrong) })
	s.On("n2", command)
	s.Await(s.code)
	s.Do(func() error { return s.w.machines["n2"].edit(wrong, right) })
}

// startOther starts a standalone node whose API listens at the given address.
func (s processScript) startOther(listen string) *processMachine {
	w := s.w
	other := &processMachine{name: "other", system: w.newDir("system"), address: w.newAddress(), portal: w.newAddress(), drives: []string{w.newDir("drive")}}
	w.t.Cleanup(func() { other.signal(syscall.SIGKILL) })
	s.Do(func() error {
		return errors.Join(w.writeConfig(other), other.edit("[admin]\n", fmt.Sprintf("[admin]\nlisten = %q\n", listen)),
			other.edit(fmt.Sprintf("listen = %q\n", other.address), ""), w.start(other))
	})
	return other
}

// at runs a command that must succeed on a machine, and returns its output.
func (s processScript) at(m *processMachine, args string) (out string) {
	s.Do(func() error {
		result := s.w.petal(m, strings.Fields(args))
		if out = result.Out; result.Status != 0 {
			return fmt.Errorf("petal %s: status %d: %s", args, result.Status, result.Err)
		}
		return nil
	})
	return out
}

// receive makes a new standalone node replicate its disk r to n1, with the token far. It returns that node and the
// command that changes the replication.
func (s processScript) receive() (sender *processMachine, set string) {
	n1, listen := s.w.machines["n1"], fmt.Sprint("127.0.0.1:", s.port)
	token := fileWith(s.w.t, s.at(n1, "access create far --role replica"))
	s.Do(func() error { return n1.edit("[admin]\n", fmt.Sprintf("[admin]\nlisten = %q\n", listen)) })
	s.On("n1", "systemctl restart petal")
	eventually(s.w.t, healLimit, "the cluster is well", func() bool { return s.Err != nil || s.w.petal(n1, []string{"cluster", "status"}).Status == 0 })
	sender, set = s.startOther(fmt.Sprint("127.0.0.2:", s.port)), "replicate set r --to "+listen+" --to-token-file "+token
	s.at(sender, "disk create r --size 1MiB --to iqn.2026-11.host:a")
	s.at(sender, set+" --every 0")
	s.at(sender, "replicate now r")
	return sender, set
}

// replicate replicates disks to a new standalone node, and returns that node.
func (s processScript) replicate(disks string) *processMachine {
	listen := fmt.Sprint("127.0.0.1:", s.port)
	other := s.startOther(listen)
	token := fileWith(s.w.t, s.at(other, "access create replication --role operator"))
	s.Petal("replicate set " + disks + " --every 0 --to " + listen + " --to-token-file " + token)
	s.Petal("replicate now a")
	return other
}

// backUp backs up disk a to a new directory, which it returns.
func (s processScript) backUp(options string) string {
	v := newVault(s.w.t, nil)
	s.Petal(strings.Join(v.add("s"), " "))
	s.Petal("backup set a --to s " + options)
	s.Petal("backup now a")
	return v.store[0]
}

var processScenarios = map[string]func(processScript){
	"reload-refused": func(s processScript) { s.misconfigure("[cache]", "[cash]", "systemctl reload petal") },
	"config-ignored": func(s processScript) { s.misconfigure(`name = "n2"`, `name = "n1"`, "systemctl reload petal") },
	"certificate-invalid": func(s processScript) {
		wrong := fmt.Sprintf("[admin]\nlisten = \"127.0.0.1:%d\"\ncertificate = \"%s/no.crt\"\nkey = \"%[2]s/no.key\"\n", s.port, s.w.dir)
		s.misconfigure("[admin]\n", wrong, "systemctl restart petal")
	},
	"keys-not-encrypted": func(s processScript) {
		s.Petal("cluster set --encrypted")
		s.Await(s.code)
		s.Petal("cluster set --encrypted=false")
	},
	"initiator-duplicate": func(s processScript) {
		var clones []*initiator.Session
		s.Petal("disk create cloned --open --size 1MiB")
		for _, source := range []string{"127.0.0.77", "127.0.0.78"} {
			s.Do(func() error {
				url := initiator.URL{Host: relayFrom(s.w.t, source, s.w.machines["n2"].portal), Target: "iqn.2026-11.petal:cloned"}
				session, err := initiator.Dial(s.w.ctx, url, initiator.Options{ISID: [6]byte{0x80, 5: 1}, Reconnect: time.Minute})
				clones = append(clones, session)
				return err
			})
		}
		s.Await(s.code)
		s.Do(func() error {
			clones[0].Close()
			clones[1].Close()
			return nil
		})
	},
	"sessions-near-limit": func(s processScript) { // n2 has its usual limit again after the restart
		const files = 600
		n2 := s.w.machines["n2"]
		s.Do(func() error {
			return unix.Prlimit(n2.process.Pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: files, Max: files}, nil)
		})
		for range files / 4 {
			s.Do(func() error {
				session, err := initiator.Dial(s.w.ctx, initiator.URL{Host: n2.portal}, initiator.Options{})
				if err == nil {
					s.w.t.Cleanup(session.Close)
				}
				return err
			})
		}
		s.Await(s.code)
	},
	"memory-near-limit": func(s processScript) {
		s.misconfigure(`size = "64MiB"`, fmt.Sprintf(`size = "%dMiB"`, config.Memory()>>20), "systemctl restart petal")
	},
	"notify-failing": func(s processScript) {
		var works atomic.Bool
		receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if !works.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		s.w.t.Cleanup(receiver.Close)
		s.Do(func() error {
			return s.w.machines["n1"].edit("[cache]", fmt.Sprintf("[notify]\nwebhook = %q\ngather = \"1s\"\n[cache]", receiver.URL))
		})
		s.On("n1", "systemctl reload petal")
		s.Inject(operator.PowerOff, "n3")
		s.Await(s.code)
		works.Store(true)
	},
	"not-served": func(s processScript) { // n2 starts with a damaged key, and cannot decrypt a CHAP secret
		key := func(node string) string { return filepath.Join(s.w.machines[node].system, "node", "seal.key") }
		secret := filepath.Join(s.w.dir, "secret")
		s.Do(func() error { return os.WriteFile(secret, []byte("a-secret-of-16-b"), 0o600) })
		s.Petal("disk create guarded --open --size 1MiB")
		s.Petal("target chap iqn.2026-11.petal:guarded --user host --secret-file " + secret)
		s.Do(func() error { return os.WriteFile(key("n2"), make([]byte, 32), 0o600) })
		s.On("n2", "systemctl restart petal")
		s.Await(s.code)
		s.Do(func() error { return copyUsed(key("n1"), key("n2")) })
	},
	"node-duplicate": func(s processScript) { // the original is superseded by a clone of its machine
		w, original := s.w, s.w.machines["n3"]
		clone := &processMachine{name: "n3", system: w.newDir("system"), address: w.newAddress(), portal: w.newAddress(), drives: []string{w.newDir("drive")}}
		w.t.Cleanup(func() { clone.signal(syscall.SIGKILL) })
		resume := original.suspend()
		s.Do(func() error {
			err := copyDir(filepath.Join(original.system, "node"), filepath.Join(clone.system, "node"))
			return errors.Join(err, copyDir(original.drives[0], clone.drives[0]))
		})
		s.Do(func() error { return errors.Join(w.writeConfig(clone), w.start(clone)) })
		eventually(w.t, healLimit, "the clone serves", func() bool {
			st, err := api.NewClient(clone.socket()).Status(w.ctx)
			return s.Err != nil || err == nil && st.Cluster.Lease
		})
		resume()
		s.Await(s.code)
		s.On("n3", "systemctl stop petal")
		w.mu.Lock()
		defer w.mu.Unlock()
		w.machines["n3"] = clone
	},
	"node-removed": func(s processScript) {
		s.Petal("node drain n3 --wait")
		s.Petal("node remove n3")
		s.Await(s.code)
	},
	"backup-failing": func(s processScript) { // the share is unmounted
		dir := s.backUp("--every 366d")
		s.Do(func() error { return os.Rename(dir, dir+".share") })
		s.Petal("backup now a --no-wait")
		s.Await(s.code)
		s.Do(func() error { return os.Rename(dir+".share", dir) })
	},
	"backup-late": func(s processScript) { // the limit is too low for the data
		s.backUp("--every 1m")
		s.Petal("disk create log --open --size 32MiB")
		s.Petal("bench iscsi://" + s.w.machines["n1"].portal + "/iqn.2026-11.petal:log/0 --fill --read 100 --time 10ms")
		s.Petal("backup set a,log --to s --every 1m")
		s.Petal("backup now a")
		s.Petal("backup store set s --limit 64KiB")
		s.Petal("backup now a --full --no-wait")
		s.Await(s.code)
		s.Petal("backup store set s --limit 0")
	},
	"backup-damaged": func(s processScript) {
		dir := s.backUp("--every 366d")
		s.Petal("backup store set s --verify=false")
		s.Do(func() error { return os.RemoveAll(filepath.Join(dir, "data")) })
		s.Petal("backup store set s --verify") // this checks all backups again
		s.Await(s.code)
		s.Petal("backup now a")
	},
	"backup-incomplete": func(s processScript) { // the disk comes from one that had lost writes
		var file strings.Builder
		s.Do(func() error {
			loss := &stream.Loss{Since: time.Now()}
			w, _ := stream.NewWriter(&file, stream.Header{Disk: "b", Snapshot: "s", ID: "1", Size: 1 << 20, BlockSize: 512, Loss: loss})
			return w.End()
		})
		s.backUp("--every 366d")
		s.On("n1", "petal snapshot receive "+fileWith(s.w.t, file.String())+" b") // it exits with 6
		s.Petal("backup set b --to s --every 366d")
		s.Await(s.code)
		s.Petal("disk set b --clear-loss")
		s.Petal("backup now b")
		s.Petal("disk delete b --snapshots")
	},
	"restore-stalled": func(s processScript) { // all nodes restart during a slow restore, and so lose the key
		v := newVault(s.w.t, nil)
		s.Petal(strings.Join(v.add("s"), " ") + " --lend-key")
		s.Petal("disk create log --open --size 32MiB")
		s.Petal("bench iscsi://" + s.w.machines["n1"].portal + "/iqn.2026-11.petal:log/0 --fill --read 100 --time 10ms")
		s.Petal("backup set log --to s --every 366d")
		s.Petal("backup now log")
		s.Petal("backup store set s --limit 64KiB")
		s.Petal("backup restore s log new --lend-key --no-wait --identity " + v.identity)
		for _, command := range []string{"systemctl stop petal", "systemctl start petal"} {
			for _, node := range []string{"n1", "n2", "n3"} {
				s.On(node, command)
			}
		}
		s.Await(s.code)
		s.Petal("backup store set s --limit 0")
		s.Petal("backup restore s log new --lend-key --identity " + v.identity)
	},
	"replica-rules-differ": func(s processScript) {
		sender, _ := s.receive()
		s.at(sender, "target acl iqn.2026-11.petal:r --add iqn.2026-11.host:b")
		s.at(sender, "replicate now r")
		s.Await(s.code)
		s.Petal("access set far --follow-rules yes")
		s.at(sender, "replicate now r")
	},
	"replica-history-expiring": func(s processScript) { // the sender releases at once what it has sent over minutes
		sender, set := s.receive()
		s.at(sender, set+" --every 1m")
		eventually(s.w.t, runLimit, "four more snapshots arrive", func() bool {
			arrived, _ := api.NewClient(s.w.machines["n1"].socket()).Snapshots(s.w.ctx, "r")
			return s.Err != nil || len(arrived) > 4
		})
		s.at(sender, set+" --every 0 --keep 1 --delete-now")
		s.at(sender, "replicate now r")
		s.Await(s.code)
		s.Petal("access remove far")
	},
	"replication-failing": func(s processScript) {
		other := s.replicate("a")
		other.signal(syscall.SIGKILL)
		s.Petal("snapshot create a --name third")
		s.Await(s.code)
		s.Do(func() error { return s.w.start(other) })
	},
	"replication-late": func(s processScript) { // the schedule has only one of the two disks, so its snapshots cannot be sent
		s.Petal("disk create log --open --size 1MiB")
		s.replicate("a,log")
		s.Petal("snapshot schedule set minutely a --every 1m --keep-last 2")
		s.Await(s.code)
		s.Petal("snapshot schedule set minutely a,log --every 1m --keep-last 2")
	},
}
