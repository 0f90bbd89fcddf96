package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/cluster/atomicfile"
	"petal/cluster/credential"
	"petal/cluster/peer/pki"
	"petal/cluster/phrase"
	"petal/journal/vfs"
)

func testCredential(t *testing.T, letter string) *credential.Key {
	t.Helper()
	key, err := credential.New([]byte(strings.Repeat(letter, 32)))
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// filesBelow returns the content of all files in a directory tree.
func filesBelow(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		files[path] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// closeAndSearch closes a node, and checks that no file below dir holds a CHAP secret, a private key or a cluster key.
func closeAndSearch(t *testing.T, n *Node, dir string, more ...string) {
	t.Helper()
	secrets := append(more, "secret of the host", "PRIVATE KEY")
	for _, key := range n.Trust.ring.now.Load().list {
		secrets = append(secrets, string(key[:]), fmt.Sprintf("%x", key))
	}
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for name, content := range filesBelow(t, dir) {
		for _, secret := range secrets {
			if strings.Contains(content, secret) {
				t.Errorf("%s contains %q", name, secret)
			}
		}
	}
}

// TestKeysAreWrapped checks that a node wraps its existing keys when it gets a credential, that a node which joins
// never stores its keys in clear, and that neither the raft log, its snapshots nor the node's log reveal a secret.
func TestKeysAreWrapped(t *testing.T) {
	c := newTestCluster(t, 1)
	revoke(t, c.nodes[0])
	if err := c.nodes[0].Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	first := &c.opts[0]
	log, err := os.Create(filepath.Join(first.Dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	first.Credential, first.Listener = testCredential(t, "a"), listen(t, 0)
	first.Log = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	c.start(0)
	wantSecrets(t, c.nodes[0])
	revoke(t, c.nodes[0]) // this renews the certificate
	token, _, err := c.nodes[0].Trust.CreateToken(t.Context(), time.Hour, 1)
	if err != nil {
		t.Fatal(err)
	}
	second := Options{Dir: t.TempDir(), Name: "w", Witness: true, Listener: listen(t, 1), Times: longTimes(), Credential: testCredential(t, "b")}
	if err := Join(t.Context(), second, token); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{keyFile, "tls/" + pki.KeyFile} {
		if stored, err := os.ReadFile(filepath.Join(second.Dir, name)); !credential.IsWrapped(stored) {
			t.Errorf("the join has not wrapped %s (%v)", name, err)
		}
	}
	c.opts, c.nodes = append(c.opts, second), append(c.nodes, nil)
	c.start(1)
	wantSecrets(t, c.nodes[1])
	closeAndSearch(t, c.nodes[1], second.Dir, token)
	closeAndSearch(t, c.nodes[0], first.Dir, token)
	c.nodes = nil
}

// TestCredentialIsMissing checks that no operation runs or changes a file without the right credential, and that a
// standalone node keeps its new key wrapped after a revocation.
func TestCredentialIsMissing(t *testing.T) {
	opt := testOptions(t.TempDir())
	opt.Credential = testCredential(t, "a")
	n, err := Open(opt)
	if err != nil {
		t.Fatal(err)
	}
	revoke(t, n)
	closeAndSearch(t, n, opt.Dir)
	before := filesBelow(t, opt.Dir)
	for want, key := range map[error]*credential.Key{credential.ErrMissing: nil, credential.ErrWrong: testCredential(t, "b")} {
		o := opt
		o.Credential = key
		_, opening := Open(o)
		_, recovering := OpenRecovery(t.Context(), o, nil)
		for i, err := range []error{opening, recovering, Init(t.Context(), o, ""), DiscardUnused(t.Context(), o)} {
			if err == nil || !strings.Contains(err.Error(), want.Error()) || phrase.HintOf(err) != adviceCredential {
				t.Errorf("operation %d: got %v, want %v", i, err, want)
			}
		}
	}
	if !maps.Equal(before, filesBelow(t, opt.Dir)) {
		t.Error("the node's directory has changed")
	}
	if n, err = Open(opt); err != nil {
		t.Fatal(err)
	}
	defer n.Close(t.Context())
	wantSecrets(t, n)
}

// TestWrappingIsInterrupted checks that a power failure at any step of the wrapping loses no key.
func TestWrappingIsInterrupted(t *testing.T) {
	opt := &Options{Dir: t.TempDir(), Credential: testCredential(t, "a"), Log: slog.New(slog.DiscardHandler)}
	dir := vfs.NewMemory(1 << 20)
	err := dir.MkdirAll("tls")
	for _, name := range keyFiles {
		err = errors.Join(err, atomicfile.WriteFS(dir, name, []byte("key in "+name)))
	}
	var crashed []*vfs.Memory
	dir.OnOp(func(vfs.Op) {
		for seed := range uint64(16) {
			crashed = append(crashed, dir.Crash(seed))
		}
	})
	if err := errors.Join(err, wrapKeyFiles(opt, dir)); err != nil || len(crashed) == 0 {
		t.Fatal(err, len(crashed))
	}
	for i, dir := range crashed {
		if err := wrapKeyFiles(opt, dir); err != nil {
			t.Fatalf("crash %d: %v", i, err)
		}
		for _, name := range keyFiles {
			stored, _ := readFile(dir, name, maxKeyFile)
			if key, err := opt.Credential.Unwrap(stored); !credential.IsWrapped(stored) || string(key) != "key in "+name {
				t.Fatalf("crash %d: %s holds %q, %v", i, name, key, err)
			}
		}
	}
}

// TestClearKeyIsOverwritten checks that wrapping erases the clear key, unless a hard link still refers to it.
func TestClearKeyIsOverwritten(t *testing.T) {
	opt := &Options{Dir: t.TempDir(), Credential: testCredential(t, "a"), Log: slog.New(slog.DiscardHandler)}
	dir, err := vfs.NewOS(opt.Dir)
	if err != nil {
		t.Fatal(err)
	}
	key, backup := []byte("key"), filepath.Join(opt.Dir, "backup")
	err = errors.Join(atomicfile.WriteFS(dir, keyFile, key), atomicfile.WriteFS(dir, nextKeyFile, key), os.Link(filepath.Join(opt.Dir, nextKeyFile), backup))
	old, opening := dir.Open(keyFile, 0)
	if err := errors.Join(err, opening, wrapKeyFiles(opt, dir)); err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	left := make([]byte, len(key))
	if _, err := old.ReadAt(left, 0); err != nil || bytes.Equal(left, key) {
		t.Errorf("the old file holds %q, %v", left, err)
	}
	if kept, err := os.ReadFile(backup); !bytes.Equal(kept, key) {
		t.Errorf("the hard link holds %q, %v", kept, err)
	}
}

// TestClearKeyIsNotInherited checks that a node which is set up with a credential does not keep the clear key of the
// empty node that the service has created.
func TestClearKeyIsNotInherited(t *testing.T) {
	dir := t.TempDir()
	n, opt := testNode(t, dir), testOptions(dir)
	opt.Credential = testCredential(t, "a")
	if err := errors.Join(n.Close(t.Context()), DiscardUnused(t.Context(), opt)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(opt.Dir, keyFile)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the key file is left: %v", err)
	}
}
