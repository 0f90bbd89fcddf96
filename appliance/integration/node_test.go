package integration

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
)

// node is a `petal node serve` with two portals.
type node struct {
	dir     string
	portals [2]string
	log     *syncBuffer
	stop    func() // SIGTERM, and wait; more calls do nothing
	kill    func() // SIGKILL, and wait
}

// syncBuffer is a buffer that may be read while it is written.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

func (n *node) client() *api.Client { return api.NewClient(filepath.Join(n.dir, "admin.sock")) }

func (n *node) url(disk string) string {
	return "iscsi://" + n.portals[0] + "/iqn.2026-11.petal:" + disk + "/0"
}

// stopLimit is longer than all of a node's own shutdown timeouts.
const stopLimit = 90 * time.Second

// startNode starts a node and waits until it serves. brick is the text of its
// [[brick]] table; if empty it has the default one.
func startNode(t testing.TB, brick string) *node {
	t.Helper()
	n := &node{dir: t.TempDir(), log: &syncBuffer{}}
	n.writeConfig(t, brick)
	n.start(t)
	return n
}

func (n *node) file() string { return filepath.Join(n.dir, "petal.toml") }

// start starts a configured node that is not running.
func (n *node) start(t testing.TB) {
	t.Helper()
	n.run(t, command(t, binary, "serve", "--config", n.file()))
}

// run starts cmd, which runs the node, and waits until the node serves.
func (n *node) run(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	cmd.Stderr = n.log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { cmd.Wait(); close(ended) }()
	n.kill = func() {
		cmd.Process.Kill()
		<-ended
	}
	n.stop = func() {
		cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-ended:
		case <-time.After(stopLimit):
			cmd.Process.Signal(syscall.SIGQUIT) // dumps all goroutine stacks
			<-ended
			t.Errorf("the node did not stop within %v", stopLimit)
		}
	}
	t.Cleanup(func() {
		n.stop()
		if t.Failed() {
			t.Logf("the node's log:\n%s", ends(n.log.String()))
		}
	})
	eventually(t, healLimit, "the node serves", func() bool {
		_, err := n.client().Status(context.Background())
		return err == nil
	})
}

// writeConfig writes the node's petal.toml, with long leases like a single-node demo.
func (n *node) writeConfig(t testing.TB, brick string) {
	t.Helper()
	for i := range n.portals {
		n.portals[i] = fmt.Sprintf("127.0.0.%d:%d", i+1, freePort(t))
	}
	text := fmt.Sprintf("[node]\ndir = %q\n[time]\nscale = 5\n[[portal]]\nlisten = %q\n[[portal]]\nlisten = %q\ngroup = 2\n[admin]\nsocket = %q\n%s\n",
		n.dir, n.portals[0], n.portals[1], filepath.Join(n.dir, "admin.sock"), brick)
	if err := os.WriteFile(n.file(), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// edit replaces old by new in the node's configuration; without old, new is added.
func (n *node) edit(t testing.TB, old, new string) {
	t.Helper()
	text, err := os.ReadFile(n.file())
	if err == nil && old == "" {
		text = append(text, new...)
	} else if err == nil {
		text = bytes.Replace(text, []byte(old), []byte(new), 1)
	}
	if err == nil {
		err = os.WriteFile(n.file(), text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (n *node) status(t *testing.T) api.Status {
	t.Helper()
	st, err := n.client().Status(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return st
}

// createDisk creates a disk and waits until both portals, which may be on different nodes, serve it.
func (n *node) createDisk(t *testing.T, name string, size uint64) {
	t.Helper()
	if _, err := n.client().CreateDisk(context.Background(), api.NewDisk{Name: name, Size: size, Open: true}); err != nil {
		t.Fatal(err)
	}
	for _, portal := range n.portals {
		awaitLogin(t, "iscsi://"+portal+"/iqn.2026-11.petal:"+name+"/0")
	}
}
